// Tests an operator who works through the drill on a phone with a poor connection, without JavaScript.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { launch, open, screenshot, start } from './harness.mjs';

const viewport = { width: 360, height: 640 };
const link = (page, name) => page.getByRole('link', { name }).first();
const button = (page, name) => page.getByRole('button', { name });
const heading = (page, name) => page.getByRole('heading', { name, level: 1 });

test('phone', async (t) => {
  const browser = await launch(t);
  const drill = await start(t, './examples/oncall', [], /http:\S+/);
  const page = await open(t, browser, drill[0], { viewport, javaScriptEnabled: false });

  await t.test('the cause and the next action fit the first screen', async () => {
    await link(page, 'order-17').click();
    await heading(page, 'order-17').waitFor();
    await page.waitForLoadState();
    await screenshot(page, 'phone-first-screen');
    const advice = page.locator('.heading p');
    assert.match(await advice.textContent(), /Nobody knows whether.*look up the step at the provider/s);
    const { y, height } = await advice.boundingBox();
    assert.ok(y + height <= viewport.height, `the advice ends at ${y + height} px`);
  });

  await t.test("Back after a network cut keeps the reason and the provider's id, but no checkbox", async () => {
    await link(page, '“pay-back” took effect').click();
    await page.getByLabel("The provider's id").fill('re_17');
    await page.getByLabel('Reason').fill('the dashboard shows it');
    await page.getByLabel('Continue without an id').check();
    await page.context().setOffline(true);
    await Promise.all([page.waitForEvent('load'), button(page, 'Resolve').click()]);
    await page.context().setOffline(false);
    await page.goBack();
    await heading(page, 'Confirm').waitFor();
    assert.equal(await page.getByLabel("The provider's id").inputValue(), 're_17');
    assert.equal(await page.getByLabel('Reason').inputValue(), 'the dashboard shows it');
    assert.equal(await page.getByLabel('Continue without an id').isChecked(), false);
  });

  await t.test('the drill counts a payment that was allowed just before Ctrl-C', async () => {
    await link(page, 'Overview').click();
    await link(page, 'order-19').click();
    await link(page, 'should run again').click();
    await page.getByLabel('Reason').fill('the dashboard does not show it');
    await button(page, 'Allow retry').click();
    await heading(page, 'Done').waitFor();
    assert.match(await drill.interrupt(), /order-19: paid once/);
  });
});
