// Tests the examples/checkout page against the example's real processes. Charges are counted at the provider.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { launch, open, screenshot, start } from './harness.mjs';

const status = (page, name) => page.locator(`#status.${name}`).waitFor();
const panel = (page, selector) => page.frameLocator('iframe').locator(selector);
const shows = (page, selector, hasText) => panel(page, selector).filter({ hasText }).waitFor();

async function stop(page, part) {
  await panel(page, `#${part} button`).click();
  await panel(page, `#${part}.down`).waitFor();
}
const restart = (page, part) => panel(page, `#${part}.down button`).click();

test('checkout', async (t) => {
  const [url] = await start(t, './examples/checkout', [], /http:\S+/);
  const browser = await launch(t);
  const get = async (path) => (await fetch(url + path)).json();

  // scenario runs play and expects exactly one new charge across all keys, with its receipt shown on the page.
  const scenario = (name, card, play, options) => t.test(name, async (t) => {
    const before = (await get('/provider/payments')).length;
    const page = await open(t, browser, url, options);
    await page.check(`[value=${card}]`);
    await play(page, t);
    await status(page, 'paid');
    while ((await get('/panel/state/any')).queued > 0) await setTimeout(100, null, { signal: t.signal });
    const charges = (await get('/provider/payments')).slice(before).map((c) => [c.id, c.payment.operation]);
    assert.deepEqual(charges, [[await page.textContent('#receipt'), await page.textContent('#key')]]);
    await screenshot(page, `checkout-${name.replace(/\W+/g, '-')}`);
  });

  for (const [width, colorScheme] of [[1120, 'light'], [375, 'dark']]) {
    await scenario(`the page explains a timeout, ${width}`, 'tok_timeout', async (page) => {
      await page.click('#pay');
      await shows(page, '#story', 'The reconciler found the charge');
      assert.deepEqual([...new Set(await panel(page, '#story strong').allTextContents())],
        ['In progress', 'No response from the bank', 'Unknown', 'Unknown, reconciling', 'Completed']);
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
    }, { viewport: { width, height: 720 }, colorScheme });
  }

  await scenario('a double click', 'tok_ok', async (page) => {
    await page.dblclick('#pay');
    await shows(page, '#log', 'replayed');
  });

  await scenario('a reload before the response, and after the receipt', 'tok_ok', async (page) => {
    await stop(page, 'network');
    await page.click('#pay');
    await shows(page, '#charges', '1');
    await page.reload();
    await restart(page, 'network');
    await status(page, 'paid');
    const receipt = await page.textContent('dl');
    await page.reload();
    await status(page, 'paid');
    assert.equal(await page.textContent('dl'), receipt);
  });

  await scenario('a lost connection', 'tok_ok', async (page) => {
    await stop(page, 'network');
    await page.context().setOffline(true);
    await page.click('#pay');
    await status(page, 'retrying');
    await page.context().setOffline(false);
    await shows(page, '#log', 'replayed, dropped');
    await restart(page, 'network');
  }, { viewport: { width: 375, height: 1500 }, colorScheme: 'dark' });

  await scenario('every server is killed after a charge that times out', 'tok_timeout', async (page) => {
    await stop(page, 'network');
    await page.click('#pay');
    await shows(page, '#charges', '1');
    for (const part of ['worker', 'api', 'provider']) await stop(page, part);
    await page.reload();
    await status(page, 'retrying');
    for (const part of ['provider', 'api', 'worker', 'network']) await restart(page, part);
  });

  await scenario('a second tab', 'tok_ok', async (page) => {
    const tab = await page.context().newPage();
    await tab.goto(url);
    await page.click('#pay');
    await status(tab, 'paid');
  });

  await scenario('a declined card, then a new order', 'tok_declined', async (page) => {
    await page.click('#pay');
    await status(page, 'failed');
    await Promise.all([page.waitForEvent('load'), page.click('#again')]);
    await page.check('[value=tok_ok]');
    await page.click('#pay');
  });

  await scenario('the next customer in this browser gets a new order', 'tok_ok', async (page) => {
    const key = await page.textContent('#key');
    await page.context().clearCookies();
    await page.reload();
    assert.notEqual(await page.textContent('#key'), key);
    await page.check('[value=tok_ok]');
    await page.click('#pay');
  });

  await scenario('a stolen key does not reveal the receipt', 'tok_ok', async (page, t) => {
    await page.click('#pay');
    await status(page, 'paid');
    const thief = await open(t, browser, url);
    const response = await thief.goto(`${url}/payments/${await page.textContent('#key')}`);
    assert.deepEqual(await response.json(), { status: 'pending' });
  });
});
