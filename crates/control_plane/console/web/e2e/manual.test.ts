// The manual's website in Chromium. `scripts/site.sh test` builds it into RAFTSMAN_SITE. It is here to share the console's browser tools.
import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';
import type { Browser, Page } from 'playwright-core';
import { launch, openPage, violations } from './browser.ts';

const SITE = process.env.RAFTSMAN_SITE ?? assert.fail('run this through `scripts/site.sh test`');
/** What a new user types, and the page that must be among the first three results. */
const SEARCHES = {
  'out of memory': 'guides/recovery',
  'exit code 121': 'guides/debugging',
  backup: 'operations/backup',
  gpu: 'guides/gpus',
  'cron timezone': 'guides/cronjobs',
  'retry failed tasks': 'guides/dependencies',
  'job stuck pending': 'guides/debugging',
  upgrade: 'operations/upgrade',
  'add a node': 'operations/nodes',
  '--collect': 'guides/files',
  ImagePullBackOff: 'guides/images',
  sbatch: 'guides/from-slurm',
  OOMKilled: 'guides/recovery',
  uninstall: 'operations/install',
  logs: 'guides/logs',
  'environment variables': 'guides/commands',
  'how to log in': 'operations/sso',
  'How do I cancel a job?': 'guides/commands',
  Unauthorized: 'operations/troubleshooting',
  'connection refused': 'operations/troubleshooting',
  'Insufficient cpu': 'guides/debugging',
  'every 5 minutes': 'guides/cronjobs',
  autoscaling: 'guides/from-kubernetes',
  'set up a cluster': 'tutorials/team-cluster',
  // Only a synonym, a completion and a correction find these.
  downgrade: 'operations/upgrade',
  troublesh: 'operations/troubleshooting',
  chekpoint: 'guides/checkpoints',
  // The manual has neither this interval nor these two words apart.
  'every 10 minutes': 'guides/cronjobs',
  'quick start': 'quickstart',
};

const problems: string[] = [];
let browser: Browser;
let page: Page;
let base = `${pathToFileURL(SITE).href}/`;

/** Types the query, and returns the pages of the results. */
async function search(query: string): Promise<string[]> {
  await page.getByRole('searchbox').clear();
  await page.keyboard.type(query);
  await page.getByRole('status').getByText(`“${query}”`).waitFor();
  const links = page.locator('[aria-label="Search results"] a');
  const urls = await links.evaluateAll((found: HTMLAnchorElement[]) => found.map((link) => link.href));
  return urls.map((url) => url.replace(base, '').replace(/\.html.*/, ''));
}

before(async () => {
  browser = await launch();
  page = await openPage(browser, problems);
  page.on('request', (request) => {
    if (!request.url().startsWith(base)) problems.push(`a request left the site: ${request.url()}`);
  });
});
afterEach(() => assert.deepEqual(problems.splice(0), []));
after(() => browser.close());

test('searches find their page from file://', async () => {
  await page.goto(`${base}index.html`);
  const misses = [];
  for (const [query, wanted] of Object.entries(SEARCHES)) {
    const first = (await search(query)).slice(0, 3);
    if (!first.includes(wanted)) misses.push(`"${query}" finds ${first.join(', ')} instead of ${wanted}`);
  }
  assert.deepEqual(misses, []);
});

test('a search without a match finds nothing, and markup stays text', async () => {
  await page.goto(`${base}index.html`);
  for (const query of ['zzzqqq', 'the', '(*[\\', '--']) assert.deepEqual(await search(query), [], query);
  await search('<img src=x onerror=alert(1)>');
  assert.equal(await page.locator('header img').count(), 0);
});

test('the keyboard reaches a result, which opens at its section', async () => {
  await page.goto(`${base}guides/logs.html`);
  await page.keyboard.press('/');
  await page.keyboard.type('uninstall');
  await page.getByRole('link', { name: 'Install › Uninstall' }).waitFor();
  assert.deepEqual(await violations(page), []);
  await page.keyboard.press('ArrowDown');
  await page.keyboard.press('Enter');
  await page.waitForURL(`${base}operations/install.html#uninstall`);
  assert.equal(await page.locator('[aria-current=page]').innerText(), 'Install');
});

test('a phone has a menu, and no page that is wider than its screen', async () => {
  await page.setViewportSize({ width: 390, height: 800 });
  await page.goto(`${base}quickstart.html`);
  await page.getByRole('button', { name: 'Menu' }).click();
  await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name: 'Concepts' }).click();
  await page.waitForURL(`${base}concepts.html`);
  assert.equal(await page.evaluate('document.documentElement.scrollWidth'), 390);
  await page.setViewportSize({ width: 1280, height: 800 });
});

test('every link, script and image of every page is in the site', () => {
  const names = readdirSync(SITE, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.html'));
  assert.ok(names.includes('repository/deploy/examples/pi.yaml.html'));
  const dead = [];
  for (const name of names) {
    for (const [, attribute, link = ''] of readFileSync(join(SITE, name), 'utf8').matchAll(/ (href|src)="([^"]*)"/g)) {
      const url = new URL(link, base + name);
      const isAlive =
        url.protocol === 'file:' ? url.href.startsWith(base) && existsSync(fileURLToPath(url)) : attribute === 'href';
      if (!isAlive) dead.push(`${name}: ${link}`);
    }
  }
  assert.deepEqual(dead, []);
});

test('the search works below a path of a web server, as on GitHub Pages', async (context) => {
  const server = createServer((request, response) => {
    const file = join(SITE, request.url?.match(/^\/manual\/(.*)/)?.[1] ?? 'missing');
    if (existsSync(file)) response.end(readFileSync(file));
    else response.writeHead(404).end();
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  context.after(() => server.close().closeAllConnections());
  base = `http://127.0.0.1:${(server.address() as AddressInfo).port}/manual/`;
  await page.goto(`${base}guides/logs.html`);
  assert.equal((await search('backup'))[0], 'operations/backup');
});
