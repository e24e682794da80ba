// The console in Chromium against a real cluster. The tests share the cluster and run in order.
// RAFTSMAN_CONSOLE_JOBS is the number of Jobs among which the failed one is hidden.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { after, afterEach, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { gzipSync } from 'node:zlib';
import type { Browser, Page } from 'playwright-core';
import type { JobsWindow, UsageFiles } from '../src/api/types.ts';
import type { UsageReport } from '../src/api/usage.ts';
import { jobHref } from '../src/lib/routes.ts';
import { activate, launch, openPage, settled, signIn, tabTo, violations } from './browser.ts';
import { Cluster, eventually, job, jobPath, jobSpec } from './cluster.ts';

const JOBS = Number(process.env.RAFTSMAN_CONSOLE_JOBS ?? 300);
const NEEDLE = `import-${Math.floor(JOBS * 0.618)}`;
const MARKUP = '<img src=x onerror=alert(1)><script>alert(2)</script>';

const cluster = new Cluster();
const problems: string[] = [];
let browser: Browser;
let page: Page;
let origin: string;

const link = (name: string | RegExp) => page.getByRole('link', { name, exact: true });
const button = (name: string) => page.getByRole('main').getByRole('button', { name, exact: true });
const confirm = (name: string) => page.getByRole('dialog').getByRole('button', { name, exact: true });
const heading = (name: string) => page.getByRole('heading', { level: 1, name });
const text = (content: string | RegExp) => page.getByRole('main').getByText(content).first();

async function visit(path: string): Promise<void> {
  await page.goto(origin + path);
  await settled(page);
}

before(async () => {
  await cluster.start();
  await cluster.addNode('node-1');
  await Promise.all(['team-a', 'team-b'].map((name) => cluster.createNamespace(name)));
  const failsOnce = 'case $POD in *-r1-*) echo imported ;; *) echo "connection refused" >&2; exit 3 ;; esac';
  const collecting = {
    pod: { volumes: [{ name: 'work', files: { collect: ['out'] } }] },
    container: { volumeMounts: [{ name: 'work', mountPath: '/mnt' }] },
  };
  // A Job without completions succeeds without a Pod.
  const jobs = Array.from({ length: JOBS }, (_, n) => `import-${n}`).map((name) =>
    name === NEEDLE
      ? job(name, `echo "rows of $POD" >/mnt/out; ${failsOnce}`, collecting)
      : job(name, 'true', { spec: { completions: 0 } }),
  );
  await Promise.all(jobs.map((one) => cluster.createJob('team-a', one)));
  await eventually('all Jobs to end', async () => {
    const { counts } = await cluster.api<JobsWindow>('GET', '/ui/rows/jobs?rows=0&follow=false');
    return counts.succeeded === JOBS - 1 && counts.failed === 1;
  });
  origin = new URL(await cluster.ui()).origin;
  browser = await launch();
  page = await openPage(browser, problems);
});

afterEach(() => assert.deepEqual(problems.splice(0), [], 'script errors and policy violations'));

after(async () => {
  await browser?.close();
  await cluster.stop();
});

test('by keyboard alone: sign in, find the failed Job, read its logs, retry it and see it succeed', async (t) => {
  const files: Promise<Buffer>[] = [];
  page.on('response', (response) => /\/ui\/(auth|api|rows)\//.test(response.url()) || files.push(response.body()));
  await signIn(page, `${origin}/ui/`, cluster.adminToken);
  await link(/^Failed\s+1$/).waitFor();
  page.removeAllListeners('response');
  const bytes = (await Promise.all(files)).reduce((sum, file) => sum + gzipSync(file).length, 0);
  t.diagnostic(`first load: ${bytes} bytes gzipped`);
  assert.ok(bytes > 10_000 && bytes <= 100_000, `the first load has ${bytes} bytes gzipped`);
  assert.ok((await page.getByRole('row').count()) <= 201, 'only a window of rows is on the page');

  await page.reload();
  await page.getByRole('row').nth(1).waitFor();
  t.diagnostic(`rows of ${JOBS} Jobs: ${await page.evaluate('Math.round(performance.now())')} ms after a reload`);

  await activate(page, link(/^Failed\s+1$/));
  await eventually('one row', async () => (await page.getByRole('row').count()) === 2);
  await activate(page, link(NEEDLE));
  await heading(NEEDLE).waitFor();
  await text(/exit 3/).waitFor();
  await activate(page, link('Logs'));
  await page.getByRole('log').getByText('connection refused').waitFor();
  await activate(page, button('Retry'));
  await page.getByRole('dialog').getByText('1 Job will run again').waitFor();
  await activate(page, confirm('Retry'));
  await heading(`${NEEDLE}-r1`).waitFor();
  await text('Succeeded').waitFor();
  await cluster.waitForJob('team-a', `${NEEDLE}-r1`, 'Complete');
});

test('a deleted Job keeps its page, and the downloads of its results and logs', async () => {
  await cluster.api('DELETE', `${jobPath('team-a', NEEDLE)}?propagationPolicy=Background`);
  const pods = `/api/v1/namespaces/team-a/pods?labelSelector=job-name%3D${NEEDLE}`;
  await eventually('its Pod to go', async () => (await cluster.api<{ items: [] }>('GET', pods)).items.length === 0);
  await visit('/ui/history?state=failed');
  await activate(page, link(NEEDLE));
  await text(/exit 3/).waitFor();
  // It shares its results with its retry.
  const [result] = await Promise.all([page.waitForEvent('download'), activate(page, button(`Download ${NEEDLE}.tar`))]);
  assert.equal(result.suggestedFilename(), `${NEEDLE}.tar`);
  assert.match(await readFile(await result.path(), 'latin1'), /rows of import-\d+-r1-/);
  await text(`raftsman job download ${NEEDLE} -n team-a`).waitFor();
  await activate(page, link('Logs'));
  // The archive may still be fetching the log from the node.
  await eventually('the archived log', async () => {
    if (await button('Try again').first().isVisible()) await button('Try again').first().click();
    return page.getByRole('log').getByText('connection refused').isVisible();
  });
  const [download] = await Promise.all([page.waitForEvent('download'), activate(page, button('Download'))]);
  assert.match(await readFile(await download.path(), 'utf8'), /^connection refused$/m);
});

test('markup and control characters in logs, names and messages stay text', async () => {
  const script = String.raw`printf '%s\n\033]0;title\007\033[2J\033[31mred\033[0m\n' '${MARKUP}'; exit 1`;
  await cluster.createJob('team-b', job('markup', script));
  const spec = { dependsOn: [{ name: 'markup', condition: 'Failed' }] };
  await cluster.createJob('team-b', job('waits', 'true', { spec, pod: { nodeSelector: { zone: 'none' } } }));
  await cluster.waitForJob('team-b', 'markup', 'Failed');
  const { uid } = (await cluster.api('GET', jobPath('team-b', 'markup'))).metadata;
  const involvedObject = { kind: 'Job', namespace: 'team-b', name: 'markup', uid };
  const event = {
    metadata: { name: 'markup.1' },
    involvedObject,
    reason: '<b>bold</b>',
    message: `event\x1b[2J\u202e${MARKUP}`,
  };
  await cluster.api('POST', '/api/v1/namespaces/team-b/events', event);

  const requireText = async () => {
    assert.equal(await page.locator('main img, main script, main b:text-is("bold")').count(), 0);
    const shown = await page.getByRole('main').innerText();
    assert.deepEqual(
      ['\x1b', '\x07', '\u202e'].filter((control) => shown.includes(control)),
      [],
    );
  };
  // On a busy machine, the explanation may give up on the log.
  await eventually('the log line in the explanation', async () => {
    await visit('/ui/jobs/team-b/markup');
    return text(MARKUP)
      .waitFor({ timeout: 20_000 })
      .then(
        () => true,
        () => false,
      );
  });
  await requireText();
  await activate(page, link('Details'));
  await text(/^event.*<img src=x/).waitFor();
  await requireText();
  await activate(page, link('Logs'));
  await page.getByRole('log').getByText(MARKUP).waitFor();
  await page.getByRole('log').getByText('red', { exact: true }).waitFor();
  await requireText();
  await visit(`/ui/jobs/team-b/${encodeURIComponent(MARKUP)}`);
  await text(/invalid name/).waitFor();
  await requireText();
});

test('axe-core finds nothing in any view, in either theme', async () => {
  const cron = { schedule: '0 0 1 1 *', jobTemplate: { spec: jobSpec('true') } };
  await cluster.api('POST', '/apis/batch/v1/namespaces/team-b/cronjobs', { metadata: { name: 'yearly' }, spec: cron });
  const found: string[] = [];
  const check = async (ready: string | RegExp) => {
    await text(ready).waitFor();
    await settled(page);
    found.push(...(await violations(page)));
  };
  await visit('/ui/crons');
  await activate(page, button('Run now'));
  await confirm('Run now').waitFor();
  await check('yearly');
  await activate(page, confirm('Run now'));
  await link('Open the Job').waitFor();
  await check('yearly');
  await activate(page, link('Nodes').first());
  await check('node-1');
  await visit('/ui/history?ns=team-b');
  await check('markup');
  await activate(page, link('Jobs').first());
  await check('waits');
  await activate(page, link('markup'));
  await check(/exit 1/);
  await activate(page, link('Details'));
  await check(/^event/);
  await activate(page, link('Logs'));
  await check(MARKUP);
  await activate(page, link('Graph'));
  await check('waits');
  assert.deepEqual(found, []);
});

test('a viewer of one namespace sees nothing of another', async () => {
  const viewer = await openPage(browser, problems);
  await viewer.goto(`${origin}/ui/`);
  await viewer.getByLabel('Token').waitFor();
  assert.deepEqual(await violations(viewer), []);
  await signIn(viewer, `${origin}/ui/`, cluster.addUser('viewer', '--namespace=team-b', '--role=view'));
  await viewer.getByRole('link', { name: 'markup', exact: true }).waitFor();
  await viewer.getByRole('link', { name: /^All\s+3$/ }).waitFor();
  assert.equal(await viewer.getByRole('link', { name: 'Nodes' }).count(), 0);
  assert.doesNotMatch(await viewer.content(), /team-a|import-/);
  await activate(viewer, viewer.getByRole('link', { name: 'History', exact: true }));
  await viewer.getByRole('heading', { name: 'History' }).waitFor();
  await viewer.getByRole('link', { name: 'markup', exact: true }).waitFor();
  assert.doesNotMatch(await viewer.content(), /team-a|import-/);
  await viewer.goto(`${origin}/ui/jobs/team-b/markup`);
  assert.ok(await viewer.getByRole('button', { name: 'Retry' }).first().isDisabled());
  await viewer.goto(`${origin}/ui/jobs/team-a/import-0`);
  await viewer.getByRole('alert').getByText('cannot get resource "jobs"').waitFor();
  await viewer.close();
});

test('a queue shows its Jobs in order, and can be held and resumed', async () => {
  await visit('/ui/queues');
  await text('raftsman queue create').waitFor();
  cluster.raftsman('queue', 'create', 'nightly', '--jobs=1', '--namespace=team-a');
  const metadata = { labels: { 'kueue.x-k8s.io/queue-name': 'nightly' } };
  // Its Pod is never scheduled, so it holds the quota without a container.
  const pod = { schedulingGates: [{ name: 'example.com/never' }] };
  const container = { resources: { requests: { cpu: '100m' } } };
  const spec = { activeDeadlineSeconds: 36_000 };
  await cluster.createJob('team-a', job('holder', 'true', { metadata, pod, container, spec }));
  await cluster.createJob('team-a', job('next', 'true', { metadata }));
  await text(/1 admitted,\s+1 waiting/).waitFor();
  await text('Used without quota: CPU 100m').waitFor();
  const found = await violations(page);
  await activate(page, link('nightly'));
  await page.getByRole('table', { name: 'Admitted Jobs' }).getByRole('link', { name: 'holder' }).waitFor();
  await page
    .getByRole('table', { name: 'Waiting Jobs' })
    .getByText(/^in (9h|10h)/)
    .waitFor();
  assert.deepEqual([...found, ...(await violations(page))], []);
  await activate(page, button('Hold'));
  await activate(page, confirm('Hold'));
  await page.getByRole('status').getByText('Held', { exact: true }).waitFor();
  await activate(page, button('Resume'));
  await activate(page, confirm('Resume'));
  await button('Hold').waitFor();
  await activate(page, link('next'));
  await text('1 of 1').waitFor();
  await text('(based on deadlines)').waitFor();
});

test('usage is grouped, limited to days, and downloaded as CSV and JSON', async () => {
  await eventually('recorded usage', async () =>
    (await cluster.api<UsageFiles>('GET', '/ui/api/usage')).csv.includes('team-a'),
  );
  await visit('/ui/usage?ns=team-a');
  await page.getByRole('row', { name: /^team-a <none> alice/ }).waitFor();
  assert.deepEqual(await violations(page), []);
  await page.getByLabel('Group by').selectOption('user');
  await page.getByRole('row', { name: /^alice/ }).waitFor();
  const saved = async (format: string) => {
    const [file] = await Promise.all([page.waitForEvent('download'), button(`Download ${format}`).click()]);
    return readFile(await file.path(), 'utf8');
  };
  assert.match(await saved('CSV'), /^user,podHours,cpuHours,memoryGiBHours,gpuHours\nalice,0\.\d+,/);
  assert.equal((JSON.parse(await saved('JSON')) as UsageReport).items[0]?.user, 'alice');
  await page.getByLabel('to', { exact: true }).fill('2020-01-01');
  await text('No usage on these days').waitFor();
  await page.getByLabel('From').fill('2021-01-01');
  await text('is after the last').waitFor();
});

test('the page says when its server has died, and recovers without a reload', async () => {
  await visit('/ui/jobs?ns=team-b');
  await tabTo(page, page.getByRole('searchbox', { name: 'Filter' }));
  await page.keyboard.type('after');
  await page.waitForURL(/q=after/);
  await page.evaluate('window.wasNotReloaded = true');
  await cluster.kill('server');
  const notice = page.getByRole('status').getByText('Reconnecting');
  await notice.waitFor();
  await cluster.start();
  await cluster.createJob('team-b', job('after-the-restart', 'true', { spec: { suspend: true } }));
  await link('after-the-restart').waitFor();
  await notice.waitFor({ state: 'hidden' });
  assert.equal(await page.evaluate('window.wasNotReloaded'), true);
});

test('50 open consoles all see the last of a series of changes', async (t) => {
  await page.close();
  let changes = 0;
  /** Changes a Job five times a second, and returns the server's load in percent of a core. */
  const load = async () => {
    const [cpu, begun] = [cluster.serverCpu, performance.now()];
    for (let step = 0; step < JOBS / 100; step++) {
      await cluster.api('PATCH', jobPath('team-b', 'after-the-restart'), {
        metadata: { labels: { change: String(++changes) } },
      });
      await sleep(200);
    }
    return Math.round(((cluster.serverCpu - cpu) / (performance.now() - begun)) * 100_000);
  };
  const without = await load();
  for (const summaries of ['new', 'existing']) {
    const begun = performance.now();
    await cluster.api('GET', '/ui/rows/jobs?sort=state&follow=false');
    t.diagnostic(`a window of ${JOBS} Jobs with ${summaries} summaries: ${Math.round(performance.now() - begun)} ms`);
  }
  const consoles = Array.from({ length: 50 }, () => ({ text: '', closer: new AbortController() }));
  t.after(() => consoles.forEach(({ closer }) => closer.abort()));
  // One at a time, so that no TLS handshake waits for the others until the server's timeout.
  for (const one of consoles) {
    await cluster.watch('/ui/rows/jobs?sort=state', one.closer.signal, (text) => (one.text += text));
  }
  await eventually('the first rows', () => consoles.every((one) => one.text.includes('after-the-restart')));
  t.diagnostic(`server load: ${without} % of a core without consoles, ${await load()} % with 50`);
  await cluster.createJob('team-b', job('the-last-change', 'true', { spec: { suspend: true } }));
  await eventually('the last change', () => consoles.every((one) => one.text.includes('the-last-change')));
});

test('a sweep shows the parameters of its tasks as text, to those who may read files', async () => {
  await cluster.createNamespace('sweeps');
  const flags = '-d -n sweeps --name sweep --image debian:12 --collect out --each SEED=007 --each'.split(' ');
  cluster.raftsman('job', 'run', ...flags, `X=-1,${MARKUP}\x1b`, '--', 'sh', '-c', 'echo hi | tee out; [ "$X" = -1 ]');
  await cluster.waitForJob('sweeps', 'sweep', 'Failed');
  const path = jobHref({ ns: 'sweeps', name: 'sweep' });
  page = await openPage(browser, problems);
  await signIn(page, origin + path, cluster.adminToken);
  await page.getByRole('table', { name: 'Tasks' }).getByText(MARKUP).waitFor();
  await link('Show Pods').click();
  for (const name of ['Why', 'Results', 'Pods']) {
    await page.getByRole('region', { name }).getByText(`SEED=007 X=`).filter({ hasText: MARKUP }).waitFor();
  }
  assert.deepEqual(await violations(page), []);
  await link('Logs').click();
  await page.getByRole('log').getByText('SEED=007 X=-1').waitFor();

  const viewer = await openPage(browser, problems);
  await signIn(viewer, `${origin}${path}?view=pods`, cluster.addUser('vera', '--namespace=sweeps', '--role=view'));
  await viewer.getByText(/Cannot read the parameters.*forbidden/).waitFor();
  await viewer.getByRole('link', { name: /^sweep-0-/ }).waitFor();
  assert.equal(await viewer.getByText('SEED=').count(), 0);

  await cluster.api('DELETE', `${jobPath('sweeps', 'sweep')}?propagationPolicy=Background`);
  await visit(path);
  await text('This Job was deleted').waitFor();
  await page.getByRole('row', { name: /Succeeded 007 -1 node-1/ }).waitFor();
  const tooMany = cluster.api('GET', '/ui/api/parameters?ns=sweeps&name=sweep&indexes=0-40');
  await assert.rejects(tooMany, /at most 40 indexes/);
});
