// Prints how long the task table of a sweep of 100,000 tasks takes to load, and saves screenshots to the directory in its argument.
// No container runs: the script writes the Job's status, and an archived run for each task.
import { createHash, randomUUID } from 'node:crypto';
import { mkdirSync, readdirSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { launch, openPage, signIn } from './browser.ts';
import { Cluster, eventually, jobPath, type Stored } from './cluster.ts';

const TASKS = 100_000;
const START = Math.floor(Date.now() / 1000) - 86_400;
const FAILED = Array.from({ length: 100 }, (_, n) => n * 997 + 13);

const cluster = new Cluster();

function varint(value: number): Buffer {
  const last = Buffer.of((value % 128) | (value < 128 ? 0 : 128));
  return value < 128 ? last : Buffer.concat([last, varint(Math.floor(value / 128))]);
}

/** A protobuf message, from its fields by number. */
function message(fields: Record<number, number | string | Buffer>): Buffer {
  const parts = Object.entries(fields).flatMap(([number, value]) =>
    typeof value === 'number'
      ? [varint(Number(number) * 8), varint(value)]
      : [varint(Number(number) * 8 + 2), varint(value.length), Buffer.from(value)],
  );
  return Buffer.concat(parts);
}

/** Writes a `LogRun` with an empty log, as `log_archive/name.rs` and `store.rs` do. */
async function archive(directory: string, jobUid: string, index: number): Promise<void> {
  const hash = (name: string) => createHash('sha256').update(name).digest('hex').slice(0, 24);
  const pod = `large-${index}-abcde`;
  const podUid = randomUUID();
  const node = `node-${index % 40}`;
  const code = Number(FAILED.includes(index));
  const seconds = 200 + ((index * 7919) % 97);
  const started = message({ 1: START });
  const identity = { 1: 'default', 2: jobUid, 3: pod, 4: podUid, 5: index, 6: node, 7: 'main', 18: 'large' };
  const end = {
    11: started,
    12: started,
    13: message({ 1: START + seconds }),
    14: code,
    15: code ? 'Error' : 'Completed',
  };
  const run = message({ ...identity, ...end, 19: 2 ** 30 + index * 4096, 20: seconds * 900 });
  const key = [String(index).padStart(10, '0'), `0${START}`, hash(pod), podUid, 'main', '0'.repeat(10), hash(node)];
  await writeFile(
    join(directory, `${key.join('_')}.${code ? 'failed' : 'ok'}`),
    Buffer.concat([varint(run.length), run]),
  );
}

async function timed(what: string, work: () => unknown): Promise<void> {
  const began = performance.now();
  const cpu = cluster.serverCpu;
  await work();
  console.log(
    `${what}: ${Math.round(performance.now() - began)} ms, server CPU ${Math.round((cluster.serverCpu - cpu) * 1000)} ms`,
  );
}

async function createSweep(): Promise<void> {
  const grid = ['SEED=1..1000', 'BATCH=16,32,64,128,256', 'LR=1e-4,1e-3,1e-2,0.1', 'DEPTH=1..5'];
  const flags = '-d --name model --image debian:12 --parallel 1'.split(' ');
  cluster.raftsman('job', 'run', ...flags, ...grid.map((values) => `--each=${values}`), '--', 'true');
  const root = join(cluster.directory, 'data/log-archive');
  const sample = await eventually('an archived log', () =>
    readdirSync(root, { recursive: true, encoding: 'utf8' }).find((path) => path.endsWith('.ok')),
  );
  type Model = { spec: { template: { metadata: object } } };
  const { spec } = await cluster.api<Model>('PATCH', jobPath('default', 'model'), { spec: { suspend: true } });
  const template = { ...spec.template, metadata: {} };
  const { metadata }: Stored = await cluster.createJob('default', {
    metadata: { name: 'large' },
    spec: { ...spec, template, selector: undefined, suspend: false, managedBy: 'example.com/script' },
  });
  const directory = join(root, dirname(dirname(sample)), metadata.uid);
  mkdirSync(directory);
  for (let index = 0; index < TASKS; index++) await archive(directory, metadata.uid, index);
  const gaps = [-1, ...FAILED].map((failed, at) => `${failed + 1}-${(FAILED[at] ?? TASKS) - 1}`);
  const outputs = Array.from({ length: 2500 }, (_, index) => {
    const loss = (Math.abs(Math.floor((index % 20) / 5) - 2) + 1) / 4 + ((index * 7919) % 100) / 500;
    return { index, text: `{"loss":${loss.toFixed(3)}}` };
  }).filter(({ index }) => !FAILED.includes(index));
  const succeeded = TASKS - FAILED.length;
  const time = (seconds: number) => new Date(seconds * 1000).toISOString().replace('.000', '');
  const end = {
    status: 'True',
    reason: 'FailedIndexes',
    message: 'Job has failed indexes',
    lastTransitionTime: time(START + 80_000),
  };
  const status = {
    startTime: time(START),
    conditions: ['FailureTarget', 'Failed'].map((type) => ({ type, ...end })),
    succeeded,
    failed: FAILED.length,
    failures: [{ reason: 'Error', container: 'main', exitCode: 1, pods: FAILED.length }],
    completedIndexes: gaps.join(),
    failedIndexes: FAILED.join(),
    outputs,
    outputsLeftOut: succeeded - outputs.length,
  };
  await cluster.api('PATCH', `${jobPath('default', 'large')}/status`, { status });
}

const browser = await launch();
try {
  await cluster.start();
  await cluster.addNode('node-1');
  await createSweep();
  const window = '/ui/rows/tasks?ns=default&name=large&rows=80&follow=false';
  for (const cache of ['cold', 'warm', 'warm']) {
    await timed(`job tasks --limit 200, ${cache}`, () => cluster.raftsman('job', 'tasks', 'large', '--limit=200'));
  }
  for (const query of ['from=0', 'from=99920', 'state=failed']) {
    await timed(`the window with ${query}`, () => cluster.api('GET', `${window}&${query}`));
  }

  const problems: string[] = [];
  const page = await openPage(browser, problems);
  const origin = new URL(await cluster.ui()).origin;
  await signIn(page, origin, cluster.adminToken);
  const views = {
    first: '',
    failed: 'state=failed',
    'by-output': 'sort=output.loss',
    plot: 'sort=output.loss&x=parameter.LR&y=output.loss',
    'by-memory': 'sort=-memory',
  };
  for (const [name, query] of Object.entries(views)) {
    await timed(`the page ${name}`, async () => {
      await page.goto(`${origin}/ui/jobs/default/large?${query}`);
      await page.getByRole('table', { name: 'Tasks' }).locator('[data-row]').first().waitFor();
    });
    if (process.argv[2]) await page.screenshot({ path: join(process.argv[2], `100000-tasks-${name}.png`) });
  }
  await page.evaluate('scrollTo(0, document.body.scrollHeight)');
  await page.locator(`[aria-rowindex="${TASKS + 1}"]`).waitFor();
  if (process.argv[2]) await page.screenshot({ path: join(process.argv[2], '100000-tasks-end.png') });
  if (problems.length > 0) throw new Error(problems.join('\n'));
} finally {
  await browser.close();
  await cluster.stop();
}
