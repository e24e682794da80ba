// A nightly pipeline in Chromium: backfill it, find the night that failed, and repair it. Containers are simulated.
import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import { activate, launch, openPage, settled, signIn, tabTo, violations } from './browser.ts';
import { Cluster, eventually, job, jobPath, jobSpec } from './cluster.ts';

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
/** Ignores the number of results of other code, which every edit of a template changes. */
const legend = (text: RegExp) =>
  eventually(`the legend ${text}`, async () => {
    const shown = await page.getByRole('list', { name: 'Legend' }).innerText();
    return text.test(
      shown
        .replace(/\s+/g, ' ')
        .replace(/ Other code \d+/, '')
        .trim(),
    );
  });
const plan = () => dialog().getByRole('region', { name: 'Plan' });
const plannedJobs = () => plan().locator('td:first-child').allInnerTexts();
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
    const schedule = `0 ${new Date(LAST - 5 * 3_600_000).getUTCHours()} * * *`;
    await cluster.api('POST', CRON_JOBS, {
      metadata: { name },
      spec: {
        schedule,
        timeZone: 'America/Lima',
        successfulJobsHistoryLimit: name === 'transform' ? 40 : 3,
        jobTemplate,
      },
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

test('a run has the time zone of its schedule; the switch to UTC applies at once, and is remembered', async () => {
  await activate(page, page.getByRole('link', { name: 'load', exact: true }));
  await selected()
    .getByText(`${iso(BAD + 9 * 3_600_000).slice(11, 16)} GMT+9`)
    .waitFor();
  await selected()
    .getByRole('heading', { name: `${iso(BAD - 5 * 3_600_000).slice(11, 16)} GMT-5` })
    .waitFor();
  await page.getByText(/America\/Lima\s+· Next run/).waitFor();
  await legend(/No run$/);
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
  await selected()
    .getByText(/all steps took/)
    .waitFor();
  await selected()
    .getByText(new RegExp(`^Last log lines of ${FAILED}-(7|31)-`))
    .waitFor();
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
  await dialog().getByText('2 Jobs will run again').waitFor();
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
  await page.getByRole('region', { name: 'Summary' }).getByText('memory=4Gi', { exact: true }).waitFor();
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

test('a rerun of several nights lists its Jobs, warns of old code first, and can use the current templates', async () => {
  const template = jobSpec('echo fixed').template;
  await cluster.api('PATCH', `${CRON_JOBS}/load`, { spec: { jobTemplate: { spec: { template } } } });
  await page.goto(`${origin}/ui/cronjobs/default/transform?at=${LAST}`);
  await selected().getByText('Succeeded').waitFor();
  await page.getByRole('grid').press('Shift+ArrowLeft');
  let release = () => {};
  const held = new Promise<void>((resolve) => (release = resolve));
  await page.route(/actions\/rerun/, (route) => held.then(() => route.continue()));
  await button('Rerun from transform…').click();
  // This confirmation comes before the warning, so it must not count.
  await button('Rerun 2 Jobs').click();
  release();
  const warning = dialog()
    .getByRole('status')
    .getByText(/--latest/)
    .first();
  await warning.waitFor();
  const names = NIGHTS.slice(-2).flatMap((at) => STEPS.slice(1).map((step) => `${step}-${at / 60_000}-r1`));
  assert.deepEqual(await plannedJobs(), names);
  await dialog().getByLabel('current template').check();
  await dialog().getByText('4 Jobs will run again').waitFor();
  assert.equal(await warning.count(), 0);
  await button('Rerun 2 Jobs').click();
  await page.getByText('Retried 4 Jobs').waitFor();
  await page.unrouteAll();
  assert.match(JSON.stringify(await cluster.api('GET', jobPath('default', `load-${LAST / 60_000}-r1`))), /echo fixed/);
  await cluster.waitForJob('default', `load-${LAST / 60_000}-r1`, 'Complete');
});

test('a night whose input was replaced is outdated until it is renewed', async () => {
  cluster.raftsman('cron', 'backfill', 'extract', `--from=${iso(NIGHTS[1])}`, `--to=${iso(NIGHTS[1])}`);
  await legend(/^Outdated 2 Succeeded 88/);
  await page.keyboard.press('p');
  await button('Renew…').click();
  await dialog().getByText('2 Jobs will run again').waitFor();
  await dialog().getByRole('button', { name: 'Rerun', exact: true }).click();
  await legend(/^Succeeded 90 Retried$/);
});

test('the whole pipeline is paused, run and resumed', async () => {
  for (const verb of ['Pause', 'Run', 'Resume']) {
    await button(`${verb} pipeline`).click();
    await button(`${verb} 3 CronJobs`).click();
    if (verb === 'Pause') await button('Pause pipeline').waitFor({ state: 'hidden' });
  }
  await button('Resume pipeline').waitFor({ state: 'hidden' });
  await page.getByRole('grid').press('End');
  await selected().getByText('manual run').waitFor();
  // One full column has replaced the oldest.
  await legend(/^Succeeded 90 Retried$/);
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
  await dialog().getByText('4 Jobs will run again').waitFor();
  await page.keyboard.press('Enter');
  await page.getByText('Job a is retried as a-r1, with 3 Jobs that depend on it.').waitFor();
});

test('a failed step is accepted after its plan is shown, and a cancelled rerun leaves the result standing', async () => {
  await cluster.createNamespace('repair');
  const cronJobs = '/apis/batch/v1/namespaces/repair/cronjobs';
  const schedule = `0 ${new Date(LAST).getUTCHours()} * * *`;
  const failing = jobSpec('true');
  const metadata = { annotations: { 'raftsman.io/simulate': 'exit=1' } };
  const specs = {
    fetch: { ...failing, template: { ...failing.template, metadata } },
    report: { ...jobSpec('true'), dependsOn: [{ cronJob: 'fetch' }] },
  };
  for (const [name, spec] of Object.entries(specs)) {
    await cluster.api('POST', cronJobs, {
      metadata: { name },
      spec: { schedule, timeZone: 'UTC', jobTemplate: { spec } },
    });
  }
  const night = ['--namespace=repair', `--from=${iso(LAST)}`, `--to=${iso(LAST)}`];
  cluster.raftsman('cron', 'backfill', 'fetch', 'report', ...night);
  await page.goto(`${origin}/ui/cronjobs/repair/fetch?at=${LAST}`);
  await legend(/^Failed 1 Blocked 1/);

  await button('Accept…').click();
  await plan().getByText('none (accepted)').waitFor();
  assert.deepEqual(await plannedJobs(), [`fetch-${LAST / 60_000}-r1`, `report-${LAST / 60_000}-r1`]);
  await dialog().getByLabel('Reason').fill('loaded <b>by hand</b>');
  await requireAccessible();
  await button('Accept').click();
  await legend(/^Succeeded 2 .*Accepted 1$/);
  await page.getByRole('gridcell', { name: /^fetch, .*, accepted/ }).waitFor();
  await selected()
    .getByText(/Accepted by .*: loaded <b>by hand<\/b>/)
    .waitFor();

  // No node matches, so the rerun is still running when it is cancelled.
  const template = { spec: { nodeSelector: { pool: 'none' } } };
  await cluster.api('PATCH', `${cronJobs}/report`, { spec: { jobTemplate: { spec: { template } } } });
  await page.getByRole('list', { name: 'Legend' }).getByText('Other code').waitFor();
  cluster.raftsman('cron', 'backfill', 'report', '--rerun', ...night);
  const running = page.getByRole('list', { name: 'Running backfills' });
  await running.getByText('0 of 1 done').waitFor();
  await requireAccessible();
  await running.getByRole('button', { name: /^Cancel report-rerun-/ }).click();
  await button('Cancel backfill').click();
  await legend(/^Succeeded 2 .*Later attempt cancelled 1$/);
  await running.waitFor({ state: 'hidden' });
});
