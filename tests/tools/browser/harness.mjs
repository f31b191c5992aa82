// Helpers shared by the browser tests. Anything that they start is stopped when the test t finishes.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { on, once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, delimiter, join } from 'node:path';
import { createInterface } from 'node:readline';
import { chromium } from 'playwright-core';

export const root = join(import.meta.dirname, '..', '..', '..');
const patience = 120_000; // milliseconds; only a failing test waits this long

// start builds and runs a Go program, waits until its standard output matches ready, and returns the match. Its
// interrupt method presses Ctrl-C and returns everything that the program has printed.
export async function start(t, folder, args, ready) {
  const dir = mkdtempSync(join(tmpdir(), 'claimonce-browser-'));
  process.once('exit', () => rmSync(dir, { recursive: true }));
  const program = join(dir, basename(folder));
  execFileSync('go', ['build', '-o', program, folder], { cwd: root });

  const child = spawn(program, args, { cwd: root, stdio: ['ignore', 'pipe', 'inherit'] });
  const exited = once(child, 'close');
  let printed = '';
  child.stdout.on('data', (data) => (printed += data));
  const interrupt = async () => {
    child.kill('SIGINT');
    await exited;
    return printed;
  };
  t.after(async () => {
    child.kill();
    await exited;
  });
  let output = '';
  for await (const [line] of on(createInterface(child.stdout), 'line', { close: ['close'] })) {
    output += `${line}\n`;
    const match = output.match(ready);
    if (match) return Object.assign(match, { interrupt });
  }
  assert.fail(`${folder} exited before printing ${ready}`);
}

// launch starts the browser at $CHROMIUM or, if that is unset, the first one found on PATH.
export async function launch(t) {
  const executablePath = process.env.CHROMIUM ?? ['chromium', 'chromium-browser', 'google-chrome']
    .flatMap((name) => process.env.PATH.split(delimiter).map((dir) => join(dir, name)))
    .find(existsSync);
  assert.ok(executablePath, 'install Chromium, or set CHROMIUM to its path');
  const args = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking',
    '--disable-component-update', '--disable-sync'];
  const browser = await chromium.launch({ executablePath, args });
  t.after(() => browser.close());
  return browser;
}

// open visits url with empty cookies and storage. A script error or a Content Security Policy violation fails the test.
// For the options, see https://playwright.dev/docs/api/class-browser#browser-new-context.
export async function open(t, browser, url, options = {}) {
  const context = await browser.newContext(options);
  context.setDefaultTimeout(patience);
  const errors = [];
  context.on('weberror', (event) => errors.push(event.error().stack));
  context.on('console', (message) => {
    if (message.text().includes('Content Security Policy')) errors.push(message.text());
  });
  t.after(async () => {
    await context.close();
    assert.deepEqual(errors, []);
  });
  const page = await context.newPage();
  await page.goto(url);
  return page;
}

// screenshot saves name.png in the $SCREENSHOTS directory. It does nothing if that variable is unset.
export async function screenshot(page, name) {
  const dir = process.env.SCREENSHOTS;
  if (dir) await page.screenshot({ path: join(dir, `${name}.png`), fullPage: true, animations: 'disabled' });
}
