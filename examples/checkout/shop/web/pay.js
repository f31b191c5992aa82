// Generate one idempotency key per order, save it before sending, and retry with it until the outcome is known.
import { customer } from './session.js';

// Store the order per account, because keys are scoped to an account. If the same key were resent after another
// customer logged in, it would create a new payment.
export const slot = `order of ${customer}`;

// The current order survives a reload and is shared by all tabs. The key belongs to the order, never to a click.
export function currentOrder() {
  return JSON.parse(localStorage.getItem(slot)) ?? newOrder();
}

// Call newOrder only when the outcome of the last order is known. A real shop does so once it has shown the receipt.
export function newOrder() {
  return save({ key: crypto.randomUUID() });
}

// pay may be called any number of times. It calls show with each status until the payment reaches a final state.
// If it throws, the payment may still have been made, so keep the order.
export async function pay(details, show) {
  // Saved values take precedence, because a retry must send the same body as the first attempt.
  const order = save({ details, createdAt: new Date().toISOString(), ...currentOrder() });
  show({ status: 'pending' });
  let payment = await request('/payments', show, {
    method: 'POST',
    headers: {
      'Content-Type': 'application/json',
      'Idempotency-Key': order.key,
      'Operation-Created-At': order.createdAt,
    },
    body: JSON.stringify(order.details),
  });
  while (!['paid', 'failed', 'terminated'].includes(payment.status)) {
    await sleep(500);
    payment = await request(`/payments/${order.key}`, show);
    show(payment);
  }
}

async function request(url, show, options) {
  for (let attempt = 0; attempt < 40; attempt++) {
    const response = await send(url, options).catch(() => null); // Retry after a network error or a timeout.
    if (response?.status < 300) return JSON.parse(response.body);
    if (response && ![408, 409, 425, 429, 500, 502, 503, 504].includes(response.status)) throw new Error(response.body);
    if (response?.status !== 409) show({ status: 'retrying' }); // 409 means that an earlier request is in progress.
    await sleep(1000 * (response?.retryAfter || 0) + Math.random() * Math.min(250 * 2 ** attempt, 5000));
  }
  throw new Error('The server is not responding.');
}

async function send(url, options) {
  const response = await fetch(url, { ...options, redirect: 'error', signal: AbortSignal.timeout(10_000) });
  const retryAfter = Number(response.headers.get('Retry-After'));
  return { status: response.status, retryAfter, body: await response.text() };
}

function save(order) {
  localStorage.setItem(slot, JSON.stringify(order));
  return order;
}

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
