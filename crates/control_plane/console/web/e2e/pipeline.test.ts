// A nightly pipeline in Chromium: backfill it, find the night that failed, and repair it. Containers are simulated.
import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import { activate, launch, openPage, settled, signIn, tabTo, violations } from './browser.ts';
import { Cluster, eventually, job, jobSpec } from './cluster.ts';

const DAY = 86_400_000;
const STEPS = ['extract', 'transform', 'load'];
const CRON_JOBS = '/apis/batch/v1/namespaces/default/cronjobs';
/** About 12 hours ago, so that no run becomes due during the test. */
const LAST = Math.floor(Date.now() / 3_600_000 - 12) * 3_600_000;
const NIGHTS = Array.from({ length: 30 }, (_, night) => LAST - (29 - night) * DAY);
const BAD = LAST - 12 * DAY;
const FAILED = `transform-${BAD / 60_000}`;

const cluster = new Cluster();
const problems: string[] = [];
let browser: Browser;
let page: Page;
let origin: string;

const iso = (time = 0) => new Date(time).toISOString();
const dialog = () => page.getByRole('dialog');
const selected = () => page.getByRole('region', { name: 'Selected run' });
const button = (name: string) => page.getByRole('button', { name, exact: true });
const legend = (text: RegExp) =>
  eventually(`the legend ${text}`, async () =>
    text.test((await page.getByRole('list', { name: 'Legend' }).innerText()).replace(/\s+/g, ' ').trim()),
  );
const requireAccessible = async () => assert.deepEqual(await violations(page), []);

/** Indexes 7 and 31 need 3 GiB, and have 2. */
function transform(completions: number) {
  const spec = {
    completionMode: 'Indexed',
    completions,
    parallelism: 25,
    backoffLimit: undefined,
    backoffLimitPerIndex: 0,
  };
  const env = [{ name: 'TOKEN', valueFrom: { secretKeyRef: { name: 'api', key: 'token' } } }];
  const resources = { requests: { memory: '1Mi' }, limits: { memory: '2Gi' } };
  const { template, ...rest } = jobSpec('true', { spec, container: { env, resources } });
  const metadata = { annotations: { 'raftsman.io/simulate': 'needs=3Gi,indexes=7+31' } };
  return { ...rest, template: { ...template, metadata } };
}

before(async () => {
  await cluster.start();
  await cluster.addNode('node-1', '--runtime=simulated');
  await cluster.api('POST', '/api/v1/namespaces/default/secrets', {
    metadata: { name: 'api' },
    stringData: { token: 'hunter2' },
  });
  for (const [position, name] of STEPS.entries()) {
    const dependsOn = STEPS.slice(0, position)
      .slice(-1)
      .map((cronJob) => ({ cronJob }));
    const spec = { ...(name === 'transform' ? transform(50) : jobSpec('true')), dependsOn };
    const jobTemplate = { metadata: { labels: { step: name } }, spec };
    const schedule = `0 ${new Date(LAST).getUTCHours()} * * *`;
    await cluster.api('POST', CRON_JOBS, {
      metadata: { name },
      spec: { schedule, successfulJobsHistoryLimit: name === 'transform' ? 40 : 3, jobTemplate },
    });
  }
  cluster.raftsman('cron', 'backfill', ...STEPS, `--from=${iso(BAD)}`, `--to=${iso(BAD)}`);
  // The other nights have less data, which keeps the test short.
  await cluster.api('PATCH', `${CRON_JOBS}/transform`, { spec: { jobTemplate: { spec: { completions: 1 } } } });
  origin = new URL(await cluster.ui()).origin;
  browser = await launch();
  page = await openPage(browser, problems, 'Asia/Tokyo');
  await signIn(page, `${origin}/ui/crons`, cluster.adminToken);
});

afterEach(() => assert.deepEqual(problems.splice(0), [], 'script errors and policy violations'));

after(async () => {
  await browser?.close();
  await cluster.stop();
});

test('the switch to UTC applies at once, and is remembered', async () => {
  await activate(page, page.getByRole('link', { name: 'load', exact: true }));
  await selected()
    .getByText(`${iso(BAD + 9 * 3_600_000).slice(11, 16)} GMT+9`)
    .waitFor();
  await page.keyboard.press('z');
  await selected()
    .getByText(`${iso(BAD).slice(11, 16)} UTC`)
    .waitFor();
  await page.reload();
  await selected()
    .getByText(`${iso(BAD).slice(11, 16)} UTC`)
    .waitFor();
});

test('a backfill creates nothing before its preview is confirmed', async () => {
  await activate(page, button('Backfill…'));
  await dialog().getByLabel('From').fill('1990-01-01T00:00');
  await activate(page, button('Preview'));
  await dialog()
    .getByRole('alert')
    .getByText(/1,?000/)
    .waitFor();
  await dialog().getByLabel('From').fill(iso(NIGHTS[0]).slice(0, 16));
  await dialog().getByLabel('In parallel').fill('15');
  await activate(page, button('Preview'));
  await button('Create 87 Jobs').waitFor();
  await requireAccessible();
  assert.equal((await cluster.api<{ items: [] }>('GET', '/apis/batch/v1/jobs')).items.length, 3);
  // The next request has five minutes less, as on a slow server. An abort would cut the backfill short.
  await page.evaluate(() => {
    const timeout = AbortSignal.timeout.bind(AbortSignal);
    AbortSignal.timeout = (milliseconds) => {
      AbortSignal.timeout = timeout;
      return timeout(Math.max(1000, milliseconds - 300_000));
    };
  });
  await activate(page, button('Create 87 Jobs'));
  await legend(/^Failed 1 Blocked 1 Succeeded 88$/);

  // The status of `load` holds only 20 runs, and most of its Jobs have been deleted.
  await activate(page, button('Backfill…'));
  await dialog().getByLabel('From').fill(iso(NIGHTS[0]).slice(0, 16));
  await activate(page, button('Preview'));
  await dialog().getByText('There is nothing to create').waitFor();
  await page.keyboard.press('Escape');
});

test('the history finds the failed night by cause, label and scheduled time', async () => {
  const day = iso(BAD).slice(0, 10);
  const filters = {
    'cause=OOMKilled&state=failed': FAILED,
    [`label=step%3Dload&by=scheduled&start=${day}&end=${day}`]: `load-${BAD / 60_000}`,
  };
  for (const [query, name] of Object.entries(filters)) {
    await page.goto(`${origin}/ui/history?${query}`);
    await page.getByRole('link', { name, exact: true }).waitFor();
    assert.equal(await page.getByRole('row').count(), 2, query);
  }
  await page.getByRole('cell', { name: 'Blocked', exact: true }).waitFor();
  await requireAccessible();
});

test('by keyboard: find the OOM kill in the grid, retry from the root cause with more memory, and see the night succeed', async () => {
  await page.goto(`${origin}/ui/cronjobs/default/extract?at=${LAST}`);
  await selected().getByText('Succeeded').waitFor();
  await tabTo(page, page.getByRole('grid'));
  await page.keyboard.press('p');
  await selected().getByText(/OOM/).waitFor();
  await selected().getByText('48 of 50 succeeded').waitFor();
  await tabTo(page, page.getByRole('grid'));
  await page.keyboard.press('ArrowDown');
  await selected().getByRole('link', { name: FAILED }).waitFor();
  await requireAccessible();

  await activate(page, button('Retry root cause'));
  await dialog()
    .getByRole('heading', { name: `Retry Job ${FAILED}?` })
    .waitFor();
  await dialog().getByText('Now: 2Gi').waitFor();
  await button('Retry with 4Gi').waitFor();
  await dialog().getByLabel('Memory').fill('plenty');
  await page.keyboard.press('Enter');
  await dialog()
    .getByRole('alert')
    .getByText(/plenty/)
    .waitFor();
  await requireAccessible();
  await dialog().getByLabel('Memory').fill('4Gi');
  await page.keyboard.press('Enter');
  await legend(/^Succeeded 90 Retried$/);

  type Pods = { items: { metadata: { labels: Record<string, string> } }[] };
  const pods = await cluster.api<Pods>('GET', `/api/v1/pods?labelSelector=job-name%3D${FAILED}-r1`);
  const indexes = pods.items.map(({ metadata }) => metadata.labels['batch.kubernetes.io/job-completion-index']);
  assert.deepEqual(indexes.sort(), ['31', '7']);
});

test('the retry shows its changes, its usage and its spec, but no Secret', async () => {
  await tabTo(page, page.getByRole('grid'));
  await page.keyboard.press('ArrowUp');
  await selected().getByText('with memory=4Gi').waitFor();
  await page.keyboard.press('Enter');
  await page.getByRole('region', { name: 'Summary' }).getByText('memory=4Gi').waitFor();
  await page.getByRole('region', { name: 'Usage' }).getByText('3 GiB at its peak').waitFor();
  await requireAccessible();
  await page.keyboard.press('d');
  await page.getByText('TOKEN from Secret api, key token').waitFor();
  await activate(page, page.getByText('YAML', { exact: true }));
  await page.getByText('kind: Job').waitFor();
  await settled(page);
  await requireAccessible();
  assert.doesNotMatch(await page.content(), /hunter2/);
});

test('a bulk retry of blocked Jobs retries their root cause once, and reports all of them', async () => {
  await cluster.createNamespace('chain');
  const root = job('a', 'true');
  const template = { ...root.spec.template, metadata: { annotations: { 'raftsman.io/simulate': 'exit=1' } } };
  await cluster.createJob('chain', { ...root, spec: { ...root.spec, template } });
  for (const [name, after] of ['ba', 'cb', 'da']) {
    await cluster.createJob('chain', job(name ?? '', 'true', { spec: { dependsOn: [{ name: after }] } }));
  }
  await page.goto(`${origin}/ui/jobs?ns=chain&state=blocked`);
  await page.getByRole('link', { name: /^Blocked\s+3$/ }).waitFor();
  await activate(page, button('Retry their root causes…'));
  await dialog().getByRole('heading', { name: 'Retry Job a?' }).waitFor();
  await page.keyboard.press('Enter');
  await page.getByText('Job a is retried as a-r1, with 3 Jobs that depend on it.').waitFor();
});
