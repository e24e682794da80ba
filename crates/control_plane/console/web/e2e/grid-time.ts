// Measures how long the grid of 50 steps and 365 days takes to appear. Its Jobs succeed without a Pod.
import type { Pipeline } from '../src/api/types.ts';
import { launch, openPage, settled } from './browser.ts';
import { Cluster, eventually, jobSpec } from './cluster.ts';

const [STEPS, DAYS] = [50, 365];
const GRID = `/ui/rows/pipeline?ns=default&name=step-0&columns=${DAYS}&follow=false`;

async function median(measure: () => Promise<number>): Promise<number> {
  const times = [];
  for (let round = 0; round < 5; round++) times.push(await measure());
  return Math.round(times.sort((a, b) => a - b)[2] ?? 0);
}

const [cluster, browser] = [new Cluster(), await launch()];
try {
  await cluster.start();
  const from = new Date(Date.now() - DAYS * 86_400_000).toISOString();
  for (let step = 0; step < STEPS; step++) {
    const [name, dependsOn] = [`step-${step}`, step > 0 ? [{ cronJob: `step-${step - 1}` }] : []];
    const jobTemplate = { spec: jobSpec('true', { spec: { completions: 0, dependsOn } }) };
    const spec = { schedule: '0 2 * * *', jobTemplate };
    await cluster.api('POST', '/apis/batch/v1/namespaces/default/cronjobs', { metadata: { name }, spec });
  }
  for (let step = 0; step < STEPS; step++) {
    const path = `/apis/batch/v1/namespaces/default/cronjobs/step-${step}/backfill`;
    await cluster.api('POST', path, { from, parallelism: DAYS });
    await eventually(`step-${step} to finish`, async () => {
      const history = `/ui/rows/history?ns=default&cron=step-${step}&rows=0&follow=false`;
      return (await cluster.api<{ total: number }>('GET', history)).total >= DAYS;
    });
  }
  const grid = await cluster.api<Pipeline>('GET', GRID);
  const runs = grid.steps.reduce((sum, step) => sum + step.cells.replaceAll(' ', '').length, 0);
  const response = await median(async () => {
    const begun = performance.now();
    await cluster.api('GET', GRID);
    return performance.now() - begun;
  });
  const [page, link] = [await openPage(browser, []), await cluster.ui()];
  await page.goto(link);
  await settled(page);
  const painted = await median(async () => {
    await page.goto(new URL(`/ui/cronjobs/default/step-0?last=${DAYS}`, link).href, { waitUntil: 'commit' });
    return page.evaluate<number>(`new Promise((resolve) => {
      const check = () => document.querySelector('[role=grid]') ? setTimeout(() => resolve(performance.now())) : requestAnimationFrame(check);
      requestAnimationFrame(check);
    })`);
  });
  console.log(
    `${runs} runs in ${JSON.stringify(grid).length} bytes: response in ${response} ms, page load in ${painted} ms`,
  );
} finally {
  await browser.close();
  await cluster.stop();
}
