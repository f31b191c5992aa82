import { currentOrder, newOrder, pay, slot } from './pay.js';

const $ = (selector) => document.querySelector(selector);
const messages = {
  pending: 'Processing your payment…',
  retrying: 'The connection was lost. Trying again…',
  confirming: 'The bank did not respond. We are asking whether it charged you…',
  unknown: 'We cannot confirm your payment yet. Press Pay to check again.',
  failed: 'The payment failed. You were not charged.',
  terminated: 'We have stopped this payment. Please contact support before you order again.',
  paid: 'Paid. Thank you!',
};

function show({ status, receipt }) {
  if (!$('#again').hidden) return; // A late response to another click must not overwrite the final outcome.
  $('#status').className = status;
  $('#status').textContent = messages[status];
  $('#again').hidden = status !== 'paid' && status !== 'failed';
  if (!receipt) return;
  $('#receipt').textContent = receipt;
}

// The button stays enabled to show that a second click is harmless.
function submit(event) {
  event?.preventDefault();
  $('fieldset').disabled = true;
  pay({ item: 'coffee', card: $('form').card.value }, show).catch((error) => {
    console.error(error);
    show({ status: 'unknown' });
  });
}

$('form').addEventListener('submit', submit);
$('#again').addEventListener('click', () => {
  newOrder();
  location.reload();
});
addEventListener('storage', ({ key }) => key === slot && location.reload()); // Stay in sync with other tabs.

const order = currentOrder();
$('#key').textContent = order.key;
if (order.details) {
  $('form').card.value = order.details.card;
  submit();
}
