// screenshots.ts DIRECTORY   takes a picture of each view, in both themes and at two widths
// screenshots.ts --serve     prints a sign-in link and a token, and keeps the filled cluster running until Ctrl-C
import { once } from 'node:events';
import { join } from 'node:path';
import { launch, openPage, settled } from './browser.ts';
import { Cluster } from './cluster.ts';
import { empty, fill } from './fill.ts';

const PIPELINE = '/ui/cronjobs/analytics/load-sales';
/** Each is a path, and the links or buttons to press there. */
const VIEWS = {
  jobs: '/ui/jobs',
  history: '/ui/history',
  job: '/ui/jobs/analytics/reindex-products',
  'job-running': '/ui/jobs/analytics/backfill-sessions',
  'job-waiting': '/ui/jobs/ml/train-ranker-large',
  details: '/ui/jobs/analytics/reindex-products/details',
  logs: '/ui/jobs/analytics/reindex-products/logs',
  graph: '/ui/jobs/analytics/join-customers/graph',
  schedules: '/ui/crons',
  pipeline: PIPELINE,
  'pipeline-retry': [PIPELINE, 'Retry'],
  'pipeline-backfill': [PIPELINE, 'Backfill…', 'Preview'],
  'run-now': ['/ui/crons?q=extract-sales', 'Run now'],
  'job-oom': [PIPELINE, 'Open the Job'],
  'job-spec': [PIPELINE, 'Open the Job', 'Details'],
  'job-blocked': [`${PIPELINE}?at=${Date.now()}`, 'Open the Job'],
  'history-filtered': '/ui/history?label=team%3Dsales',
  nodes: '/ui/nodes',
  queues: '/ui/queues',
  queue: '/ui/queues/experiments',
  'job-queued': '/ui/jobs/ml/sweep-4',
};
const SCREENS = [
  { width: 1280, height: 800 },
  { width: 390, height: 844 },
];

async function photograph(link: string, directory: string): Promise<void> {
  const [browser, problems] = [await launch(), [] as string[]];
  try {
    const page = await openPage(browser, problems);
    const capture = async (name: string) => {
      for (const screen of SCREENS) {
        await page.setViewportSize(screen);
        for (const colorScheme of ['light', 'dark'] as const) {
          await page.emulateMedia({ colorScheme });
          // Long enough for the requests that follow a view's first data.
          await page.waitForTimeout(700);
          await page.screenshot({ path: join(directory, `${name}-${colorScheme}-${screen.width}.png`) });
        }
      }
    };
    await page.goto(new URL('/ui/', link).href);
    await page.getByLabel('Token').waitFor();
    await capture('sign-in');
    await page.goto(link);
    await settled(page);
    for (const [name, view] of Object.entries(VIEWS)) {
      const [path = '', ...controls] = [view].flat();
      await page.goto(new URL(path, link).href);
      for (const name of controls) {
        await page
          .getByRole('button', { name, exact: true })
          .or(page.getByRole('link', { name, exact: true }))
          .click();
      }
      await settled(page);
      await capture(name);
    }
  } finally {
    await browser.close();
  }
  if (problems.length > 0) throw new Error(problems.join('\n'));
  console.log(`wrote the screenshots to ${directory}`);
}

const target = process.argv[2];
if (!target) throw new Error('usage: screenshots.ts DIRECTORY | --serve');
const cluster = new Cluster();
try {
  await cluster.start();
  await fill(cluster);
  const link = await cluster.ui();
  if (target === '--serve') {
    console.log(`${link}\nadmin token: ${cluster.adminToken}\ndirectory: ${cluster.directory}`);
    await Promise.race([once(process, 'SIGINT'), once(process, 'SIGTERM')]);
  } else {
    await photograph(link, target);
  }
} finally {
  await empty(cluster).catch((error) => console.error(`containers may still be running: ${error}`));
  await cluster.stop();
}
