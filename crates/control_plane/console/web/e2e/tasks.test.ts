// The task table of a sweep in Chromium. RAFTSMAN_CONSOLE_SHOTS names a directory for screenshots.
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import { launch, openPage, settled, signIn, violations } from './browser.ts';
import { Cluster, eventually } from './cluster.ts';

const PATH = '/ui/jobs/default/tune';
const MARKUP = '<img src=x onerror=alert(1)><script>alert(2)</script>';
/** Indexes 5 to 9 fail, 12 diverges, and the output of 13 is not JSON. */
const SCRIPT = `
  case $JOB_COMPLETION_INDEX in [5-9]) echo 'loss is NaN'; exit 1 ;; esac
  loss=$((30 - JOB_COMPLETION_INDEX)).$SEED
  [ $JOB_COMPLETION_INDEX != 12 ] || loss=NaN
  echo "{\\"loss\\": $loss}" >/dev/termination-log
  [ $JOB_COMPLETION_INDEX != 13 ] || echo '${MARKUP}' >/dev/termination-log
  mkdir out; cp samples/* out; echo '${MARKUP}' >out/page.html
  [ $JOB_COMPLETION_INDEX != 0 ] || { seq 300000 >out/large.txt; echo far >out/${'long'.repeat(30)}; }`;

const cluster = new Cluster();
const problems: string[] = [];
let browser: Browser;
let page: Page;
let origin: string;

const table = () => page.getByRole('table', { name: 'Tasks' });
const dialog = () => page.getByRole('dialog');
const preview = () => dialog().getByRole('region', { name: 'Preview' });
const showsFirst = (...indexes: number[]) =>
  eventually(`the rows ${indexes}`, async () => {
    const shown = await table()
      .getByRole('button', { name: /^Task / })
      .allInnerTexts();
    return shown.slice(0, indexes.length).map(Number).join() === indexes.join();
  });

async function screenshot(name: string, fullPage = true): Promise<void> {
  const directory = process.env.RAFTSMAN_CONSOLE_SHOTS;
  if (directory) await page.screenshot({ path: join(directory, `${name}.png`), fullPage });
}

before(async () => {
  await cluster.start();
  await cluster.addNode('node-1');
  origin = new URL(await cluster.ui()).origin;
  browser = await launch();
  page = await openPage(browser, problems);
  const project = join(cluster.directory, 'project');
  mkdirSync(join(project, 'samples'), { recursive: true });
  await page.setContent('<body style="background: rgb(255, 0, 0)"><h1>A plot</h1>');
  const clip = { x: 0, y: 0, width: 320, height: 160 };
  // The names must not decide the type.
  writeFileSync(join(project, 'samples/plot.dat'), await page.screenshot({ type: 'png', clip }));
  writeFileSync(join(project, 'samples/photo.jpg'), await page.screenshot({ type: 'jpeg', clip }));
  process.chdir(project);
  const flags = '-d --name tune --image debian:12 --upload samples --collect out --parallel 8'.split(' ');
  const grid = ['LR=0.1,0.01,0.001', 'BATCH=32,128', 'SEED=1..5'].map((values) => `--each=${values}`);
  cluster.raftsman('job', 'run', ...flags, ...grid, '--', 'sh', '-c', SCRIPT);
  await cluster.waitForJob('default', 'tune', 'Failed');
  await signIn(page, origin + PATH, cluster.adminToken);
});

afterEach(() => assert.deepEqual(problems.splice(0), []));

after(async () => {
  await browser?.close();
  await cluster.stop();
});

test('the table sorts and filters, and shows outputs as text', async () => {
  await showsFirst(0, 1, 2);
  await page.getByText(/such as index 13, is not a flat JSON object/).waitFor();
  const loaded = await page.evaluate(() => performance.getEntriesByType('resource').map((entry) => entry.name));
  assert.doesNotMatch(loaded.join(), /TaskPlot|TaskDialog/);
  await table().getByRole('button', { name: 'Memory' }).waitFor();
  await screenshot('30-tasks');

  await table().getByRole('button', { name: 'loss' }).click();
  await showsFirst(29, 28, 27);
  await table().getByRole('button', { name: 'loss' }).click();
  await showsFirst(0, 1, 2, 3, 4, 10, 11, 14);
  await page.getByLabel('Filter tasks').fill('LR=1e-2 seed=4');
  await showsFirst(18, 13);
  await table().getByText(MARKUP).waitFor();
  await page.getByLabel('Filter tasks').fill('seed=4');
  await page.getByRole('link', { name: 'Failed 1' }).click();
  await showsFirst(8);
  await table().getByText('exit 1').waitFor();
});

test('an output is plotted against a parameter', async () => {
  await page.goto(origin + PATH);
  await settled(page);
  await page.getByRole('button', { name: 'Plot' }).click();
  const points = page.getByRole('img', { name: 'Scatter plot of loss against LR' }).locator('circle');
  await page.getByText(/23 tasks with both values.\s+LR is on a log scale/).waitFor();
  assert.equal(await points.count(), 23);
  assert.deepEqual(await violations(page), []);
  await screenshot('30-tasks-plot');
  await page.getByLabel('Horizontal axis').selectOption('SEED');
  await page.locator('circle', { hasText: 'Task 0: SEED=1, loss=30.1' }).click();
  await dialog().getByRole('heading', { name: 'Task 0' }).waitFor();
});

test('text and images are previewed, and nothing in them runs', async () => {
  const open = (name: RegExp) => dialog().getByRole('list', { name: 'Files' }).getByRole('button', { name }).click();
  await open(/page.html/);
  await preview().getByText(MARKUP).waitFor();
  await open(/(long){30}/);
  await preview().getByText('far', { exact: true }).waitFor();
  await open(/large.txt/);
  await preview()
    .getByText(/large.txt is too large to preview: the limit is 1Mi for text/)
    .waitFor();
  for (const name of [/photo.jpg/, /plot.dat/]) {
    await open(name);
    const canvas = preview().getByRole('img', { name }).locator('canvas');
    const [red = 0, green = 255] = await canvas.evaluate((drawn: HTMLCanvasElement) => [
      ...(drawn.getContext('2d')?.getImageData(300, 150, 1, 1).data ?? []),
    ]);
    assert.ok(red > 240 && green < 15, `${name} has the colour ${red}, ${green}`);
  }
  assert.deepEqual(await violations(page), []);
  await screenshot('30-tasks-preview', false);
});

test('a user who may not read files gets neither parameters nor previews', async () => {
  const admin = page;
  const requested = admin.waitForRequest(/\/ui\/api\/preview/);
  await dialog()
    .getByRole('button', { name: /page.html/ })
    .click();
  const url = (await requested).url();

  page = await openPage(browser, problems);
  await page.setViewportSize({ width: 420, height: 800 });
  const token = cluster.addUser('vera', '--namespace=default', '--role=view');
  await signIn(page, `${origin}${PATH}?sort=parameter.LR`, token);
  await page.getByText(/Cannot read the parameters of tasks.*forbidden/).waitFor();
  // The admin's order would reveal the parameters.
  await showsFirst(0, 1, 2);
  await screenshot('30-tasks-narrow-viewer');
  await table().getByRole('button', { name: 'Task 0', exact: true }).click();
  await dialog().getByRole('table', { name: 'Attempts' }).waitFor();
  assert.doesNotMatch(await dialog().innerText(), /Results|SEED/);
  const status = await page.evaluate(async (address) => {
    const headers = { 'Raftsman-Session-Key': localStorage.getItem('raftsman.sessionKey') ?? '' };
    return (await fetch(address, { headers })).status;
  }, url);
  assert.equal(status, 403);
});
