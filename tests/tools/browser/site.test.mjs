// Tests the documentation site: search, diagrams, and the layout of every page on a phone.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, readdirSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { extname, join } from 'node:path';
import { test } from 'node:test';
import { launch, open, root, screenshot } from './harness.mjs';

const desktop = { width: 1440, height: 900 };
const laptop = { width: 1280, height: 800 };
const phone = { width: 375, height: 720 };

// Each query must find its page among the first three results.
const searches = {
  'quick start': '',
  'background job': 'jobs',
  'refund': 'refunds',
  'LocalStack': 'testing',
  'idempotency key': 'keys',
  'exponential backoff': 'retries',
  'dead-letter queue': 'dead-letters',
  'DLQ': 'dead-letters',
  'concurrency': 'workers',
  'rate limit': 'workers',
  'graceful shutdown': 'workers',
  'testing': 'testing',
  'logging': 'observability',
  'metrics': 'telemetry',
  'configuration': 'configuration',
  'troubleshooting': 'runbooks',
  'transactional outbox': 'outbox',
};

// serve serves a directory under a path prefix, as GitHub Pages does, and returns its URL.
async function serve(t, dir) {
  const prefix = '/claimonce/';
  const types = { '.html': 'text/html', '.css': 'text/css', '.js': 'text/javascript', '.svg': 'image/svg+xml' };
  const server = createServer((request, response) => {
    const path = new URL(request.url, 'http://127.0.0.1').pathname.replace(/\/$/, '/index.html');
    const file = join(dir, path.slice(prefix.length));
    if (!path.startsWith(prefix) || !existsSync(file)) return response.writeHead(404).end();
    response.writeHead(200, { 'Content-Type': types[extname(file)] ?? 'application/octet-stream' });
    response.end(readFileSync(file));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  return `http://127.0.0.1:${server.address().port}${prefix}`;
}

// visit opens a page of the site. A missing file or a request to another host fails the test.
async function visit(t, browser, url, options) {
  const page = await open(t, browser, 'about:blank', options);
  const badRequests = [];
  page.on('request', (request) => {
    if (new URL(request.url()).origin !== new URL(url).origin) badRequests.push(request.url());
  });
  page.on('response', (response) => {
    if (!response.ok()) badRequests.push(response.url());
  });
  t.after(() => assert.deepEqual(badRequests, []));
  await page.goto(url);
  return page;
}

function markdownOf(name) {
  return readFileSync(join(root, name ? `docs/${name}.md` : 'README.md'), 'utf8');
}

// checkDiagrams waits for each diagram. The theme replaces a pre with a div only after Mermaid has drawn it.
async function checkDiagrams(page, markdown) {
  for (const [i, [, source]] of [...markdown.matchAll(/```mermaid\n(.*?)```/gs)].entries()) {
    await page.evaluate((text) => mermaid.parse(text), source); // Fail fast on a syntax error instead of timing out.
    const { height } = await page.locator('div.mermaid').nth(i).boundingBox();
    assert.ok(height > 0, `diagram ${i + 1} is empty`);
  }
}

const withoutCode = (markdown) => markdown.replace(/```.*?```/gs, '');

// Zensical is stricter about lists than GitHub, and silently merges an item into the paragraph before it.
async function checkLists(page, markdown) {
  const want = withoutCode(markdown).match(/^ *(-|\d{1,2}\.) /gm)?.length ?? 0;
  const got = await page.locator('article li').count();
  assert.equal(got, want, `got ${got} list items, want ${want}: see "Documentation" in CONTRIBUTING.md`);
}

async function checkAnchors(page, markdown) {
  const want = [...withoutCode(markdown).matchAll(/^#+ (.+)$/gm)]
    .map(([, title]) => title.toLowerCase().replace(/[^\p{L}\p{N}_ -]/gu, '').replaceAll(' ', '-'));
  const got = await page.locator('article :is(h1, h2, h3, h4, h5, h6)').evaluateAll((all) => all.map((h) => h.id));
  assert.deepEqual(got, want); // A repeated heading fails too, because GitHub numbers it differently.
}

test('documentation site', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'claimonce-site-'));
  t.after(() => rmSync(dir, { recursive: true }));
  execFileSync('bash', ['.ci/site.sh', 'build', dir], { cwd: root });
  const browser = await launch(t);
  const site = await serve(t, dir);
  const urlOf = (name) => (name ? `${site}${name}/` : site);

  for (const [query, name] of Object.entries(searches)) {
    await t.test(`a search for "${query}" finds /${name}`, async (t) => {
      const page = await visit(t, browser, site, { viewport: desktop });
      const input = page.getByRole('combobox', { name: 'Search', includeHidden: true });
      await input.waitFor({ state: 'attached' });
      await page.locator('.md-search__button').click();
      await input.fill(query);
      await page.getByRole('option').first().waitFor();
      const top = await page.getByRole('option').evaluateAll((links) => links.slice(0, 3).map((a) => a.href));
      assert.ok(top.some((url) => url.split(/[?#]/)[0] === urlOf(name)), `got ${top.join(', ')}, want ${name}`);
    });
  }

  for (const name of ['', ...readdirSync(dir).filter((name) => existsSync(join(dir, name, 'index.html')))]) {
    await t.test(`/${name} draws its diagrams, has GitHub's anchors and lists, and fits a phone`, async (t) => {
      const markdown = markdownOf(name);
      const page = await visit(t, browser, urlOf(name), { viewport: phone, isMobile: true });
      await checkDiagrams(page, markdown);
      await checkAnchors(page, markdown);
      await checkLists(page, markdown);
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), phone.width);
    });
  }

  await t.test('no code block scrolls sideways on a laptop', async (t) => {
    const page = await visit(t, browser, site, { viewport: laptop });
    for (const name of ['', 'kafka', 'postgres']) {
      await page.goto(urlOf(name));
      const cutOff = await page.locator('article pre > code')
        .evaluateAll((all) => all.filter((code) => code.scrollWidth > code.clientWidth).map((code) => code.innerText));
      assert.deepEqual(cutOff, []);
    }
  });

  for (const [viewport, colorScheme] of [[desktop, 'light'], [desktop, 'dark'], [phone, 'light']]) {
    await t.test(`the home page has code and guides at ${viewport.width} pixels, ${colorScheme}`, async (t) => {
      const page = await visit(t, browser, site, { viewport, colorScheme, isMobile: viewport === phone });
      const [enqueue, run] = await page.locator('article pre').allInnerTexts();
      assert.match(enqueue, /producer\.Enqueue/);
      assert.match(run, /consumer\.Run/);
      await screenshot(page, `site-home-${viewport.width}-${colorScheme}`);
      for (const name of ['jobs', 'refunds', 'guarantees']) {
        await page.locator(`article a[href^="${name}/"]`).first().click();
        await page.waitForURL((url) => url.href.startsWith(urlOf(name)));
        await checkDiagrams(page, markdownOf(name));
        await screenshot(page, `site-${name}-${viewport.width}-${colorScheme}`);
        await page.goto(site);
      }
    });
  }
});
