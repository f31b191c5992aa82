// Tests two operators who share a console with RequireApproval, on a narrow screen.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { launch, open, screenshot, start } from './harness.mjs';

const viewport = { width: 320, height: 720 };
const link = (page, name) => page.getByRole('link', { name }).first();
const button = (page, name) => page.getByRole('button', { name });

// overflowingTimes runs in the page, and returns the timestamps whose text crosses their card's right padding.
function overflowingTimes() {
  return [...document.querySelectorAll('.card time')].filter((time) => {
    const card = time.closest('.card');
    const text = new Range();
    text.selectNodeContents(time);
    const edge = card.getBoundingClientRect().right - parseFloat(getComputedStyle(card).paddingRight);
    return text.getBoundingClientRect().right > edge + 1;
  }).map((time) => time.textContent);
}

// see waits for a page that shows the text, and checks that it fits the window's width.
async function see(page, text, name) {
  await page.getByText(text).first().waitFor();
  await page.waitForLoadState();
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), viewport.width);
  assert.deepEqual(await page.evaluate(overflowingTimes), []);
  await screenshot(page, `approval-${name}`);
}

async function confirm(page, action, reason) {
  await page.getByLabel('Reason').fill(reason);
  await button(page, action).click();
  await page.waitForURL(/report/);
}

// poll polls from the overview until the list shows a dead letter. On a busy machine, one poll can miss it.
async function poll(page, operation, name) {
  do {
    await link(page, 'Overview').click();
    await page.locator(`button[value=${operation}]`).click();
    await page.waitForURL(/deadletters/);
  } while (!(await link(page, name).isVisible()));
}

async function previewKeyless(page) {
  await link(page, 'Dead letters').click();
  await link(page, 'No key').click();
  await page.waitForURL(/deadletter\?/);
  await button(page, 'Preview the redrive').click();
}

const topsOf = (locator) => locator.evaluateAll((all) => all.map((element) => element.getBoundingClientRect().top));

test('approval', async (t) => {
  const browser = await launch(t);
  const [, ...urls] = await start(t, './examples/oncall', ['-approval'], /(http:\S+)\s+(http:\S+)/);
  const kim = await open(t, browser, urls[0], { viewport });
  const lee = await open(t, browser, urls[1], { viewport });

  await t.test('the navigation fits one line, and a checkbox stays beside its text', async () => {
    assert.equal(new Set(await topsOf(kim.locator('.top nav a'))).size, 1);
    await link(kim, 'order-17').click();
    await link(kim, '“pay-back” took effect').click();
    await see(kim, 'Continue without an id', 'checkbox');
    const offset = await kim.locator('[name=no-provider-id]').evaluate((box) => {
      const text = new Range();
      text.selectNode(box.nextSibling);
      return text.getBoundingClientRect().left - box.getBoundingClientRect().right;
    });
    assert.ok(offset > 0, `the text starts ${offset} px to the right of its checkbox`);
  });

  await t.test('Back after proposing shows the proposal', async () => {
    await kim.getByLabel("The provider's id").fill('re_71');
    await confirm(kim, 'Propose', 'the dashboard shows it');
    await kim.goBack();
    await see(kim, 'You have already made a proposal', 'back');
    assert.equal(await kim.getByText(/Nothing has been changed|conflict/).count(), 0);
  });

  await t.test('a rejection needs a confirmation and a reason, and Enter there does not approve', async () => {
    await link(lee, 'order-17').click();
    await see(lee, 'kim proposes', 'decision');
    assert.ok(await button(lee, 'Reject').isHidden(), 'a rejection must take a second click');
    await lee.getByText('Reject…').click();
    await button(lee, 'Reject').click();
    assert.ok(await lee.getByLabel('What is wrong').evaluate((input) => input.validity.valueMissing));
    await see(lee, 'kim proposes', 'reject');
    await lee.getByLabel('What is wrong').fill('the id is re_17');
    await lee.keyboard.press('Enter');
    await lee.getByRole('heading', { name: 'Rejected' }).waitFor();
    await link(lee, 'order-17').click();
    await see(lee, 'Rejected a proposal', 'rejected');
    assert.equal(await lee.locator('.heading .badge').first().textContent(), 'Unknown');
  });

  await t.test('the redrive of a dead letter without a key is withdrawn, proposed again and approved', async () => {
    await poll(kim, 'payout', 'No key');
    await previewKeyless(kim);
    await confirm(kim, 'Propose', 'the worker may be fixed');
    await link(kim, 'Back to the overview').click();
    await see(kim, 'the worker may be fixed', 'overview');
    await link(kim, 'Dead letter without a key').click();
    await see(kim, 'A second operator must approve', 'keyless');
    await kim.getByText('Withdraw…').click();
    await button(kim, 'Withdraw').click();
    await kim.getByRole('heading', { name: 'Withdrawn' }).waitFor();
    await see(kim, 'The proposal is closed', 'withdrawn');

    await previewKeyless(kim);
    await confirm(kim, 'Propose', 'the worker is fixed');
    await previewKeyless(lee);
    await see(lee, 'the worker is fixed', 'approve-redrive');
    await confirm(lee, 'Approve and redrive', 'I read its body');
    await link(lee, 'Decisions').click();
    await see(lee, 'Withdrew a proposal', 'decisions');
    assert.ok(await lee.getByText('Redrove the message').isVisible());
  });

  await t.test("a poll adds to a colleague's dead letters instead of releasing them", async () => {
    await link(kim, 'Overview').click();
    await link(kim, 'order-18').click();
    await button(kim, 'If its message is a dead letter').click();
    await kim.getByLabel('Reason').waitFor();
    await link(lee, 'Dead letters').click();
    await see(lee, 'shows 1 of about 2', 'one-of-two');
    await poll(lee, 'refund', 'order-20');
    await see(lee, 'cancels any redrive', 'shared');
    await confirm(kim, 'Redrive', 'the provider is back');
    await kim.getByRole('heading', { name: 'Done' }).waitFor();
  });

  await t.test("a terminated refund's dead letter shows how to discard it", async () => {
    await link(lee, 'Overview').click();
    await link(lee, 'order-20').click();
    await link(lee, 'no longer needed').click();
    await confirm(lee, 'Terminate', 'canceled');
    await link(lee, 'Dead letters').click();
    await link(lee, 'order-20').click();
    await see(lee, 'claimonce discard -o refund --queue refunds --message-id', 'discard');
  });
});

test('proposals', async (t) => {
  const browser = await launch(t);
  const [, ...urls] = await start(t, './examples/oncall', ['-approval'], /(http:\S+)\s+(http:\S+)/);
  const kim = await open(t, browser, urls[0], { viewport });
  const lee = await open(t, browser, urls[1], { viewport });

  await t.test('a button says which dead letters it redrives and which it proposes', async () => {
    await link(kim, 'order-20').click();
    await link(kim, 'new downstream key').click();
    await confirm(kim, 'Propose', 'the provider replays its error');
    await poll(lee, 'refund', 'order-20');
    if (!(await link(lee, 'order-18').isVisible())) await poll(lee, 'refund', 'order-18');
    for (const id of ['order-18', 'order-20']) await lee.getByLabel(`Select ${id}`).check();
    await button(lee, 'Preview the redrive').click();
    await see(lee, 'Redrive 1, propose 1', 'mixed');
    assert.equal(await button(lee, 'Propose all').count(), 0);
    await confirm(lee, 'Redrive 1, propose 1', 'the provider is back');
    await see(lee, '1 done, 1 proposed', 'mixed-report');
  });

  // The drill's bank did pay order-17, so these two operators are wrong, and the drill reports a second payment.
  await t.test('withdrawing a proposal that was just approved says that the payment is going ahead', async () => {
    await link(kim, 'Overview').click();
    await link(kim, 'order-17').click();
    await link(kim, 'had no effect and should run again').click();
    await confirm(kim, 'Propose', 'the dashboard does not show it');
    await link(kim, 'order-17').click();
    await see(kim, 'A second operator must approve', 'waiting');
    await link(lee, 'Overview').click();
    await link(lee, 'order-17').click();
    await button(lee, 'Approve').click();
    await lee.getByRole('heading', { name: 'Done' }).waitFor();
    await kim.getByText('Withdraw…').click();
    await button(kim, 'Withdraw').click();
    await see(kim, /approved by lee.*is going ahead/, 'too-late');
    await link(kim, 'Open the operation').click();
    await kim.getByRole('heading', { name: 'order-17' }).waitFor();
  });
});
