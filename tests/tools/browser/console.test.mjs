// Tests the console on the incident that examples/oncall simulates. "Rule N" refers to ops/console/console_test.go.
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { launch, open, screenshot, start } from './harness.mjs';

const payout = 'w52/ann+shop@example.com';
const link = (page, name) => page.getByRole('link', { name }).first();
const button = (page, name) => page.getByRole('button', { name });
const heading = (page, name) => page.getByRole('heading', { name, level: 1 });

async function night(t, browser, options) {
  const [url] = await start(t, './examples/oncall', [], /http:\S+/);
  return open(t, browser, url, options);
}

// see waits for a page, and checks that it fits the window's width without breaking a word.
async function see(page, title, name) {
  await heading(page, title).waitFor();
  await page.waitForLoadState();
  const { width } = page.viewportSize();
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
  assert.deepEqual(await page.evaluate(brokenWords), [], `${name}, ${width} px wide`);
  await screenshot(page, `console-${name}-${width}`);
}

// resolve looks up an order at the provider and records the result in the console. It returns the provider's URL.
async function resolve(page, order) {
  await link(page, order).click();
  await see(page, order, order);
  const provider = await link(page, "provider's dashboard").getAttribute('href');
  const key = await page.locator('.copy code').textContent();
  const paid = (await (await fetch(provider)).text()).split('\n').find((line) => line.includes(key));
  const choice = paid ? '“pay-back” took effect' : 'should run again';
  await link(page, choice).click();
  await see(page, choice, 'preview');
  assert.ok(await page.getByText('12.00 EUR').isVisible());
  if (paid) await page.getByLabel("The provider's id").fill(paid.split(' ')[0]);
  await page.getByLabel('Reason').fill('checked on the dashboard');
  await button(page, paid ? 'Resolve' : 'Allow retry').click();
  await see(page, 'Done', 'report');
  await link(page, 'Back to the overview').click();
  return provider;
}

// poll polls until both dead letters are shown and returns the number of extra polls. On a busy machine, one poll can
// finish before both have arrived.
async function poll(page, operation) {
  const review = page.locator(`button[value=${operation}]`);
  await Promise.all([page.waitForEvent('load'), review.click()]);
  let again = 0;
  for (; (await page.locator('.row').count()) < 2; again++) {
    await Promise.all([page.waitForEvent('load'), page.locator(`form:has([value=${operation}])`)
      .getByRole('button', { name: /^Poll/ }).click()]);
  }
  return again;
}

// redrive redrives both refunds and returns the number of clicks that it took.
async function redrive(page) {
  let clicks = 0;
  const locator = Object.getPrototypeOf(page.locator('main'));
  const spies = ['click', 'check', 'press', 'focus'].map((action) => mock.method(locator, action));
  clicks -= await poll(page, 'refund');
  await see(page, 'Dead letters', 'letters');
  await button(page, 'Preview the redrive').click();
  await see(page, 'Send back', 'bulk');
  await page.locator('[name=reason]:focus').waitFor();
  await page.keyboard.type('the provider is back');
  await button(page, 'Redrive all 2').click();
  await see(page, '2 done', 'redriven');
  for (const spy of spies) clicks += spy.mock.callCount();
  mock.restoreAll();
  await link(page, 'Back to the overview').click();
  return clicks;
}

async function confirmRedrive(page) {
  await page.getByLabel('Reason').fill('the bank is open');
  await button(page, 'Redrive').click();
  await link(page, 'Back to the overview').click();
}

// finishPayouts reads the dead letter without a key, then redrives the partially completed payout from its own page.
async function finishPayouts(page) {
  await poll(page, 'payout');
  await link(page, 'No key').click();
  await see(page, 'No key', 'letter');
  assert.equal(await page.getByText('FR14').count(), 0);
  await button(page, 'Show the body').click();
  await page.getByText('"account": "FR14').waitFor();
  await see(page, 'No key', 'body');
  await button(page, 'Preview the redrive').click();
  await page.getByText('Nothing has been changed yet').waitFor();
  assert.equal(await page.getByText('can take effect twice').count(), 0); // The payout never ran.
  await confirmRedrive(page);

  await page.getByRole('searchbox').fill(payout);
  await page.keyboard.press('Enter');
  await page.waitForURL(/search/);
  await link(page, payout).click();
  await page.waitForURL(/operation\?/);
  await see(page, payout, 'payout');
  await button(page, 'If its message is a dead letter').click();
  await see(page, 'Send back', 'own-letter');
  for (const text of ['1250.00 EUR', 'DE89 3704', 'partially completed']) {
    assert.ok(await page.getByText(text).isVisible());
  }
  await confirmRedrive(page);
}

// brokenWords runs in the page. It returns the words of the navigation and the headings that span several lines.
function brokenWords() {
  const broken = [];
  for (const element of document.querySelectorAll('nav, .banner, .list > header, .figures, .change')) {
    const texts = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) {
      for (const { 0: word, index } of texts.currentNode.data.matchAll(/\w+/g)) {
        const range = new Range();
        range.setStart(texts.currentNode, index);
        range.setEnd(texts.currentNode, index + word.length);
        if (range.getClientRects().length > 1) broken.push(word);
      }
    }
  }
  return broken;
}

test('console', async (t) => {
  const browser = await launch(t);

  for (const [name, options] of Object.entries({
    'with JavaScript': { viewport: { width: 1120, height: 720 } },
    'on a phone without JavaScript': {
      viewport: { width: 375, height: 720 }, javaScriptEnabled: false, colorScheme: 'dark',
    },
  })) {
    await t.test(`a newcomer gets everybody paid once, ${name}`, async (t) => {
      const page = await night(t, browser, options);
      await see(page, '5 operations need you', 'overview');
      await resolve(page, 'order-17');
      const provider = await resolve(page, 'order-19');
      assert.equal(await redrive(page), 3, 'clicks for two dead letters');
      await finishPayouts(page);
      while (!(await page.getByText('No operation needs attention').isVisible())) await page.reload();
      await screenshot(page, `console-clear-${options.viewport.width}`);
      await link(page, 'Decisions').click();
      await see(page, 'Decisions', 'decisions');
      const paid = (await (await fetch(provider)).text()).match(/order-\d+|w52\S+/g);
      assert.deepEqual(paid.sort(),
        ['order-16', 'order-17', 'order-18', 'order-19', 'order-20', payout, 'w52/bob@example.com']);
    });
  }

  const page = await night(t, browser, { permissions: ['clipboard-read', 'clipboard-write'] });
  const home = page.url();
  await page.clock.install({ time: 0 });
  await page.clock.pauseAt(3_600_000);
  await page.addInitScript(() => {
    const { fetch } = window;
    window.refreshes = 0;
    // Drop the timeout to allow for slow machines.
    window.fetch = (url, options) => (window.refreshes++, fetch(url, { ...options, signal: null }));
  });
  const refreshesAfterTenSeconds = async () => {
    await page.clock.runFor(10_000);
    return page.evaluate(() => window.refreshes);
  };

  await t.test('rule 8: no refresh while a row is selected, a field is in use or the tab is hidden', async () => {
    await page.goto(home);
    await page.getByLabel('Select order-17').check();
    assert.equal(await refreshesAfterTenSeconds(), 0);
    assert.ok(await page.getByText('Refresh paused').isVisible());
    await page.getByLabel('Select order-17').uncheck();
    await page.getByRole('searchbox').focus();
    assert.equal(await refreshesAfterTenSeconds(), 0);
    await page.getByRole('searchbox').blur();
    await page.evaluate(() => Object.defineProperty(document, 'hidden', { value: true, configurable: true }));
    assert.equal(await refreshesAfterTenSeconds(), 0);
    await page.evaluate(() => delete document.hidden);
    assert.equal(await refreshesAfterTenSeconds(), 1);
  });

  await t.test('rules 8 to 10: a failed refresh shows a warning, and a late response keeps the selection', async () => {
    await page.goto(home);
    await page.route(home, (route) => route.abort(), { times: 1 });
    await refreshesAfterTenSeconds();
    await page.getByText('This page is out of date').waitFor();
    assert.ok(await page.getByText('Page loaded 10 s ago').isVisible());
    const box = page.getByLabel('Select order-17');
    await page.route(home, (route) => box.check().then(() => route.continue()), { times: 1 });
    await refreshesAfterTenSeconds();
    await page.getByText('This page is out of date').waitFor({ state: 'hidden' });
    assert.ok(await box.isChecked());
  });

  await t.test('a refresh loads new rows and highlights the title', async () => {
    await page.goto(home);
    await link(page, 'order-17').evaluate((element) => element.remove());
    await refreshesAfterTenSeconds();
    await link(page, 'order-17').waitFor();
    assert.ok(await page.locator('.news h1').isVisible());
  });

  await t.test('a refresh keeps the focus on a checkbox, a button or a link', async () => {
    await page.goto(home);
    for (const control of [page.getByLabel('Select order-19'), page.locator('button[value=payout]'),
      link(page, 'order-17')]) {
      await control.focus();
      await page.locator('main').evaluate((main) => main.classList.add('old'));
      await refreshesAfterTenSeconds();
      await page.locator('main.old').waitFor({ state: 'detached' });
      assert.ok(await control.evaluate((element) => element === document.activeElement));
    }
  });

  await t.test('no word is broken on a narrow screen or with large text', async (t) => {
    const { width, height } = page.viewportSize();
    t.after(() => page.setViewportSize({ width, height }));
    const devtools = await page.context().newCDPSession(page);
    for (const [width, fontSize] of [[320, 16], [375, 16], [375, 24], [320, 32], [1120, 32], [1120, 16]]) {
      await page.setViewportSize({ width, height });
      await page.goto(home);
      await devtools.send('Page.setFontSizes', { fontSizes: { standard: fontSize } });
      assert.equal(await page.evaluate(() => getComputedStyle(document.documentElement).fontSize), `${fontSize}px`);
      await see(page, 'need you', `text-${fontSize}`);
    }
  });

  await t.test('keyboard shortcuts navigate, select and open rows, and can be turned off', async () => {
    await page.goto(home);
    await page.keyboard.type('jjkx');
    assert.ok(await page.getByRole('checkbox').first().isChecked());
    await page.keyboard.press('Enter');
    await page.waitForURL(/operation/);
    await page.keyboard.type('gd');
    await page.waitForURL(/deadletters/);
    await page.keyboard.type('?');
    await page.getByLabel('Use shortcuts').uncheck();
    await page.goto(home);
    await page.keyboard.type('jx');
    assert.equal(await page.locator('main :checked').count(), 0);
  });

  await t.test('the theme is remembered, and a key can be found and copied', async () => {
    await page.goto(home);
    await Promise.all([page.waitForResponse(/theme$/), button(page, 'Dark').click()]);
    await page.getByRole('searchbox').fill('order-17');
    await page.keyboard.press('Enter');
    await page.waitForURL(/search/);
    await link(page, 'order-17').click();
    await page.waitForURL(/operation\?/);
    await see(page, 'order-17', 'dark');
    assert.equal(await page.evaluate(() => getComputedStyle(document.body).colorScheme), 'dark');
    await button(page, 'Copy').click();
    await button(page, 'Copied').waitFor();
    assert.match(await page.evaluate(() => navigator.clipboard.readText()), /^[0-9a-f-]{36}$/);
  });

  await t.test("a scan finds a paid refund by the provider's id", async () => {
    await page.goto(home);
    await page.getByRole('searchbox').fill('re_16');
    await page.keyboard.press('Enter');
    await button(page, 'Start the scan').click();
    await page.waitForURL(/scan\?q=re_16/);
    while (await heading(page, 'Scanning').isVisible()) await page.reload();
    await see(page, 'Found', 'scan');
    await link(page, 'order-16').click();
    await see(page, 'order-16', 'paid');
    assert.equal(await page.locator('.heading .badge').first().textContent(), 'Completed');
  });

  await t.test('a page on another port cannot post to the console', async () => {
    await page.goto(`${home}search?q=order-17&operation=refund`);
    await page.goto(await link(page, "provider's dashboard").getAttribute('href'));
    await page.setContent(`<form method="post" action="${home}poll?queue=refund"><button>Win</button></form>`);
    await button(page, 'Win').click();
    await page.getByText('came from another site').waitFor();
  });

  await t.test('terminating a refund with an unknown outcome requires checking the box', async () => {
    await page.goto(home);
    await page.getByLabel('Select order-19').check();
    await see(page, 'need you', 'selected');
    await button(page, /^Terminate.*must never run/).click();
    await see(page, 'must never run', 'terminate');
    await page.getByLabel('Reason').fill('paid by cheque');
    assert.equal(await page.locator('[name=verified]:invalid').count(), 1);
    await page.getByLabel('The provider shows no effect').check();
    await button(page, 'Terminate').click();
    await heading(page, 'Done').waitFor();
    await link(page, 'order-19').click();
    await see(page, 'order-19', 'terminated');
    assert.equal(await page.locator('.heading .badge').first().textContent(), 'Partial, terminated');
    await page.goBack();
    await page.goBack();
    await see(page, 'Already decided', 'already-decided');
  });

  await t.test('Enter, Back and the theme lose no work during a redrive', async () => {
    await page.setViewportSize({ width: 320, height: 720 });
    await page.goto(home);
    await poll(page, 'refund');
    await button(page, 'Toggle all').click();
    await page.getByLabel('Select order-18').press('Enter');
    assert.equal(await page.locator('[name=item]:invalid').evaluate((box) => box.validationMessage),
      'Select at least one row.');
    await button(page, 'Toggle all').click();
    await see(page, 'Dead letters', 'letters');
    await page.getByLabel('Select order-18').press('Enter');
    await link(page, 'Open the dead letter').click();
    await button(page, 'Show the body').click();
    await page.getByText('Attributes or headers').waitFor();
    await page.waitForURL(/deadletter\?/);
    await button(page, 'Preview the redrive').click();
    await heading(page, 'Send back').waitFor();
    for (const title of ['order-', 'order-', 'Send back']) {
      await page.goBack();
      await heading(page, title).waitFor();
    }
    await page.getByLabel('Reason').fill('the provider is back');
    await Promise.all([page.waitForResponse(/theme$/), button(page, 'Light').click()]);
    assert.equal(await page.getByLabel('Reason').inputValue(), 'the provider is back');
    await see(page, 'Send back', 'bulk');
    await page.getByLabel('Reason').press('Enter');
    await heading(page, '2 done').waitFor();
    await page.goBack();
    await see(page, 'Dead letters', 'back-to-letters');
  });

  await t.test('typing the number of rows and pressing Enter decides them all', async (t) => {
    const page = await night(t, browser, { viewport: { width: 320, height: 720 } });
    await page.getByLabel('Select order-17').check();
    await page.getByLabel('Select order-19').check();
    await button(page, /^Resolve/).click();
    await page.getByLabel('Reason').fill('booked by hand');
    await page.getByLabel('Or type 2').fill('2');
    await see(page, 'Confirm', 'bulk-decision');
    await page.keyboard.press('Enter');
    await page.waitForURL(/report/);
    await see(page, '2 done', 'bulk-decided');
  });
});
