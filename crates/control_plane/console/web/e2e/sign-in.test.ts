// Signing in, in Chromium: what another web server on the same host, and a page of another site, can do with a session.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { after, before, test } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import { launch, settled } from './browser.ts';
import { Cluster, TIMEOUT } from './cluster.ts';

const NAMESPACES = '/api/v1/namespaces';

const cluster = new Cluster();
const received: IncomingHttpHeaders[] = [];
/** Stands for a web server in a Pod on the host network. */
const neighbor = createServer((request, response) => {
  received.push(request.headers);
  response.setHeader('content-type', 'text/html').end('<!doctype html><title>Neighbor</title><body>');
});
let browser: Browser;
let page: Page;
let link: string;
let origin: string;
let port: number;

/** A tab of the signed-in browser. */
async function tab(url: string): Promise<Page> {
  const opened = await page.context().newPage();
  await opened.goto(url);
  return opened;
}

before(async () => {
  await cluster.start();
  link = await cluster.ui();
  origin = new URL(link).origin;
  await once(neighbor.listen(0, '127.0.0.1'), 'listening');
  port = (neighbor.address() as AddressInfo).port;
  browser = await launch();
  const context = await browser.newContext();
  context.setDefaultTimeout(TIMEOUT);
  page = await context.newPage();
  await page.goto(link);
  await settled(page);
});

after(async () => {
  await browser?.close();
  neighbor.close();
  await cluster.stop();
});

test('the link signs in once, and its code leaves the address bar', async () => {
  assert.ok(!page.url().includes('code='), page.url());
  assert.equal(await page.evaluate('document.cookie'), '');
  const other = await browser.newPage();
  await other.goto(link, { timeout: TIMEOUT });
  await other.getByText('already used').waitFor({ timeout: TIMEOUT });
  await other.close();
});

test('a web server on the same host is sent the cookie, which is of no use alone', async () => {
  const foreign = await tab(`http://127.0.0.1:${port}/`);
  assert.equal(await foreign.evaluate('localStorage.length'), 0);
  await foreign.close();
  const cookie = received.find((headers) => headers.cookie)?.cookie ?? '';
  assert.match(cookie, /^raftsman-session-/);
  assert.equal((await fetch(origin + NAMESPACES, { headers: { cookie } })).status, 403);
  assert.equal((await fetch(`${origin}/ui/api/me`, { headers: { cookie } })).status, 401);
});

test('a foreign page can link to the console, but cannot read, write or frame it', async () => {
  for (const host of ['127.0.0.1', 'localhost']) {
    const foreign = await tab(`http://${host}:${port}/`);
    // Even with the key: the browser asks first, and is refused.
    const key = await page.evaluate(() => localStorage.getItem('raftsman.sessionKey') ?? '');
    const outcomes = await foreign.evaluate(
      async ({ url, key }) => {
        const body = JSON.stringify({ metadata: { name: 'forged' } });
        const attempts = await Promise.allSettled([
          fetch(url, { credentials: 'include' }),
          fetch(url, { credentials: 'include', method: 'POST', body, mode: 'no-cors' }),
          fetch(url, { credentials: 'include', method: 'POST', body, headers: { 'Raftsman-Session-Key': key } }),
        ]);
        return attempts.map((attempt) => attempt.status);
      },
      { url: origin + NAMESPACES, key },
    );
    assert.deepEqual(outcomes, ['rejected', 'rejected', 'rejected']);

    const blocked = foreign.waitForEvent('requestfailed', (request) => request.url() === `${origin}/ui/`);
    await foreign.evaluate(
      (src) => document.body.append(Object.assign(document.createElement('iframe'), { src })),
      `${origin}/ui/`,
    );
    assert.match((await blocked).failure()?.errorText ?? '', /BLOCKED_BY_RESPONSE/);

    await foreign.evaluate((url) => location.assign(url), `${origin}/ui/crons`);
    await settled(foreign);
    await foreign.close();
  }
  await assert.rejects(cluster.api('GET', `${NAMESPACES}/forged`), /NotFound/);
});
