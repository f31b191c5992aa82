// Tests the Activity page and an operation's timeline, using the day of traffic that examples/oncall simulates.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { launch, open, screenshot, start } from './harness.mjs';

const link = (page, name) => page.getByRole('link', { name }).first();

// see waits for a page, checks that it fits the window's width, and takes a screenshot in each theme.
async function see(page, title, name) {
  await page.getByRole('heading', { name: title, level: 1 }).waitFor();
  await page.waitForLoadState();
  const { width } = page.viewportSize();
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
  for (const colorScheme of ['dark', 'light']) {
    await page.emulateMedia({ colorScheme });
    await screenshot(page, `work-${name}-${width}-${colorScheme}`);
  }
}

test('activity', async (t) => {
  const browser = await launch(t);

  for (const [name, options] of Object.entries({
    'with JavaScript': { viewport: { width: 1120, height: 720 } },
    'on a phone without JavaScript': { viewport: { width: 375, height: 720 }, javaScriptEnabled: false },
  })) {
    await t.test(`a user can find a retried operation and view its timeline ${name}`, async (t) => {
      const [url] = await start(t, './examples/oncall', [], /http:\S+/);
      const page = await open(t, browser, url, options);
      await link(page, 'Activity').click();
      await see(page, 'Activity', 'day');
      assert.ok((await page.locator('.bars .good').count()) > 40);

      await link(page, /^Retryable/).click();
      await page.getByText('These had the outcome “retryable”').waitFor();
      await page.getByLabel('Key, label or error').fill('429 too many');
      await Promise.all([page.waitForEvent('load'), page.getByRole('button', { name: 'Filter' }).click()]);
      await page.locator('.activity .open').first().click();
      await see(page, 'order-', 'history');
      assert.match(await page.locator('.timeline').innerText(), /Attempt 1 took \d+ ms.*429 Too Many.*Attempt 2 took/s);

      await page.locator('.timeline .exact').first().click();
      assert.match(await page.evaluate(() => getSelection().toString()), /^\d{4}-\d\d-\d\dT[\d:]{8}\.\d{3}Z$/);

      await page.goto(new URL('activity?q=order-16', page.url()).href);
      // The trail lags behind the worker, and the console reads it every ten seconds.
      while (!(await link(page, 'order-16').isVisible())) await page.reload();
      await link(page, 'order-16').click();
      await see(page, 'order-16', 'operation');
      assert.ok(await page.getByText('12.00 EUR').isVisible());
      assert.match(await page.locator('.timeline').innerText(),
        /“credit-note” \(outcome: completed\).*“pay-back” \(outcome: completed\)/s);
    });
  }
});
