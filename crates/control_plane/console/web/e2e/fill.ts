// Fills a cluster with the work of a small company, for screenshots and for trying the console by hand.
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Cluster, eventually, job, jobPath, jobSpec, type JobOptions, type Stored } from './cluster.ts';

const HOUR = 3_600_000;
const LOG = String.raw`log() { printf '\033[2m%s\033[0m \033[%sm%-5s\033[0m %s\n' "$(date +%T)" "$1" "$2" "$3"; }
info() { log 32 INFO "$1"; }; warn() { log 33 WARN "$1"; }; error() { log '1;31' ERROR "$1"; }`;

/** The scripts are in a ConfigMap, so that the Jobs have ordinary commands. */
const SCRIPTS: Record<string, string> = {
  batch: `info "starting $POD"; for n in 1 2 3 4; do sleep $1; info "processed $((n * 2500)) of 10000 rows"; done; info done`,
  train: `info "loaded 1,281,167 samples"; n=0
    while :; do n=$((n + 1)); info "epoch $n: loss 0.$((9000 / (n + 9))), accuracy 0.$((990 - 4000 / (n + 9)))"; sleep 5; done`,
  shard: `i=$JOB_COMPLETION_INDEX; info "shard $i: reading s3://catalog/products/part-$i.parquet"; sleep $((i % 4 + 1))
    for n in 1 2 3; do info "shard $i: indexed $((n * 4000 + i * 37)) documents"; done
    case $i in
      3|7|8|14|19) warn "search-3.internal:9200 did not respond; retrying in 1s"; sleep 1
        echo 'Traceback (most recent call last):'; echo '  File "/app/reindex.py", line 88, in flush'
        echo '    client.bulk(batch)'; error 'ConnectionRefusedError: connection refused by search-3.internal:9200'; exit 1 ;;
      11) error 'ValueError: column "price" has 17 null values'; exit 65 ;;
    esac; info "shard $i: done"`,
  invoices: `info "connecting to billing-db.internal"; sleep 2; info "found 1,204 open invoices"
    for n in 1 2 3 4 5 6; do info "rendered invoices $((n * 100 - 99)) to $((n * 100))"; done
    warn "the payment provider is slow: 4.8s"; error 'POST /v2/invoices: 401 Unauthorized: the API key has expired'; exit 2`,
  flaky: `info "uploading 48 files"; sleep 1
    case $POD in *-r1-*) info "uploaded 48 files" ;; *) error "upload failed: 503 Slow Down"; exit 1 ;; esac`,
};

function app(image: string, command: string, { container, pod, ...options }: JobOptions = {}): JobOptions {
  const [script, ...args] = command.split(' ');
  return {
    ...options,
    container: {
      image: `registry.example.com/${image}`,
      command: ['sh', `/srv/${script}.sh`, ...args],
      volumeMounts: [{ name: 'app', mountPath: '/srv' }],
      resources: { requests: { cpu: '200m', memory: '1Gi' } },
      ...container,
    },
    pod: { volumes: [{ name: 'app', configMap: { name: 'app' } }], ...pod },
  };
}

async function addNodes(cluster: Cluster): Promise<void> {
  const cdi = join(cluster.directory, 'cdi');
  const devices = ['0', '1'].map((name) => ({ name, containerEdits: { env: [`GPU_${name}=present`] } }));
  mkdirSync(cdi);
  writeFileSync(join(cdi, 'gpu.json'), JSON.stringify({ cdiVersion: '0.6.0', kind: 'nvidia.com/gpu', devices }));
  await Promise.all(['node-1', 'node-2', 'node-3', 'node-4', 'node-5'].map((name) => cluster.addNode(name)));
  await cluster.addNode('gpu-1', `--cdi-spec-dir=${cdi}`);
  cluster.raftsman('node', 'cordon', 'node-4', 'node-5');
  await cluster.kill('node-5');
}

/** Past runs cannot be run now, so they are Jobs of an external controller whose status is written directly. */
async function addPastRun(cluster: Cluster, ns: string, cron: Stored, start: number, seconds: number, ok: boolean) {
  const name = `${cron.metadata.name}-${start / 60_000}`;
  const owner = {
    apiVersion: 'batch/v1',
    kind: 'CronJob',
    controller: true,
    name: cron.metadata.name,
    uid: cron.metadata.uid,
  };
  const annotations = { 'batch.kubernetes.io/cronjob-scheduled-timestamp': new Date(start).toISOString() };
  const metadata = { ownerReferences: [owner], annotations };
  await cluster.createJob(ns, job(name, 'true', { metadata, spec: { managedBy: 'example.com/import' } }));
  const [startTime, end] = [start, start + seconds * 1000].map((time) => new Date(time).toISOString());
  const reason = ok ? 'CompletionsReached' : 'BackoffLimitExceeded';
  const types = ok ? ['SuccessCriteriaMet', 'Complete'] : ['FailureTarget', 'Failed'];
  const conditions = types.map((type) => ({ type, status: 'True', reason, lastTransitionTime: end }));
  const failures = [{ reason: 'Error', container: 'main', exitCode: 1, pods: 1 }];
  const result = ok ? { succeeded: 1, completionTime: end } : { failed: 1, failures };
  await cluster.api('PATCH', `${jobPath(ns, name)}/status`, { status: { startTime, conditions, ...result } });
  // The CronJob's history limit may have deleted it already.
  await cluster
    .api('DELETE', jobPath(ns, name))
    .catch((error) => (/NotFound/.test(error) ? null : Promise.reject(error)));
}

async function addCronJobs(cluster: Cluster): Promise<void> {
  // Namespace, name, schedule, hours between runs, the hour of the first, typical seconds, failed runs, command.
  const table: [string, string, string, number, number, number, number[], string][] = [
    ['billing', 'send-invoices', '0 2 * * *', 24, 2, 420, [17], 'invoices'],
    ['billing', 'sync-payments', '0 * * * *', 1, 0, 45, [], 'batch 1'],
    ['analytics', 'refresh-dashboards', '*/15 * * * *', 0.25, 0, 70, [6, 7], 'batch 2'],
    ['analytics', 'warehouse-load', '0 4 * * *', 24, 4, 2700, [11], 'batch 1'],
    ['ml', 'rebuild-embeddings', '0 */6 * * *', 6, 0, 1500, [], 'batch 1'],
    ['default', 'backup-postgres', '0 1 * * *', 24, 1, 600, [], 'batch 1'],
    ['default', 'prune-images', '0 3 * * 0', 168, 75, 200, [], ''],
  ];
  const add = async ([ns, name, schedule, hours, offset, seconds, failed, command]: (typeof table)[number]) => {
    const jobTemplate = { spec: jobSpec('', app(`${ns}/${name}:2.4.1`, command || 'batch 1')) };
    const spec = { schedule, timeZone: 'UTC', suspend: !command, jobTemplate };
    const cron = await cluster.api('POST', `/apis/batch/v1/namespaces/${ns}/cronjobs`, { metadata: { name }, spec });
    const last =
      Math.floor((Date.now() - seconds * 1500 - offset * HOUR) / (hours * HOUR)) * hours * HOUR + offset * HOUR;
    for (let age = command ? 28 : 3; age >= 0; age--) {
      const ok = !failed.includes(age);
      const duration = seconds * (ok ? 0.8 + ((age * 7 + name.length) % 11) / 25 : 0.3);
      await addPastRun(cluster, ns, cron, last - age * hours * HOUR, Math.round(duration), ok);
    }
    if (['send-invoices', 'sync-payments'].includes(name)) cluster.raftsman('cron', 'run', name, '-n', ns);
  };
  await Promise.all(table.map(add));
}

/** A nightly pipeline. Its last night really runs, on a simulated node. Returns the name of the last Job. */
async function addPipeline(cluster: Cluster): Promise<string> {
  const [ns, path] = ['analytics', '/apis/batch/v1/namespaces/analytics/cronjobs'];
  await cluster.addNode('highmem-1', '--runtime=simulated');
  await cluster.api('PATCH', '/api/v1/nodes/highmem-1', {
    spec: { taints: [{ key: 'highmem', effect: 'NoSchedule' }] },
  });
  const pod = { nodeName: 'highmem-1', volumes: [], tolerations: [{ key: 'highmem', operator: 'Exists' }] };
  const env = [
    { name: 'BUCKET', value: 's3://sales/daily' },
    { name: 'DB_PASSWORD', valueFrom: { secretKeyRef: { name: 'warehouse', key: 'password' } } },
  ];
  const container = {
    env,
    volumeMounts: [],
    resources: { requests: { cpu: '1', memory: '2Gi' }, limits: { memory: '2Gi' } },
  };
  await cluster.api('POST', `/api/v1/namespaces/${ns}/secrets`, {
    metadata: { name: 'warehouse' },
    stringData: { password: 'x' },
  });
  const shards = {
    completionMode: 'Indexed',
    completions: 50,
    parallelism: 25,
    backoffLimit: undefined,
    backoffLimitPerIndex: 0,
  };
  // Name, upstream step, typical seconds, simulation, and more of the spec.
  const steps: [string, string, number, string, object?][] = [
    ['extract-sales', '', 9, 'run=10s'],
    ['transform-sales', 'extract-sales', 31, 'run=20s,needs=3Gi,indexes=7+31', shards],
    ['load-sales', 'transform-sales', 18, 'run=1s'],
    ['report-sales', 'load-sales', 12, 'run=1s'],
  ];
  const last = Math.floor((Date.now() - 2 * HOUR) / (24 * HOUR)) * 24 * HOUR + 2 * HOUR;
  const night = (age: number) => last - age * 24 * HOUR;
  const add = async ([name, after, seconds, simulation, more]: (typeof steps)[number]) => {
    const dependsOn = after ? [{ cronJob: after }] : [];
    const spec = jobSpec('', app(`${ns}/${name}:3.2.0`, 'batch 1', { pod, container, spec: { dependsOn, ...more } }));
    const annotations = {
      'raftsman.io/simulate': simulation,
      'raftsman.io/simulate-log': 'reading 412 files\nsorting 38,114,902 rows\n',
    };
    const jobTemplate = {
      metadata: { labels: { team: 'sales' } },
      spec: { ...spec, template: { ...spec.template, metadata: { annotations } } },
    };
    const cron = await cluster.api('POST', path, {
      metadata: { name },
      spec: { schedule: '0 2 * * *', successfulJobsHistoryLimit: 5, failedJobsHistoryLimit: 5, jobTemplate },
    });
    for (let age = 29; age > 0; age--) {
      const growth = 1.25 - age / 60 + ((age * 7 + name.length) % 11) / 70;
      await addPastRun(
        cluster,
        ns,
        cron,
        night(age),
        Math.round(seconds * growth),
        name !== 'report-sales' || age !== 19,
      );
    }
  };
  await Promise.all(steps.map(add));
  const time = new Date(last).toISOString();
  cluster.raftsman('cron', 'backfill', ...steps.map(([name]) => name), '-n', ns, `--from=${time}`, `--to=${time}`);
  return `report-sales-${last / 60_000}`;
}

async function addJobs(cluster: Cluster): Promise<void> {
  const add = (ns: string, name: string, command: string, options?: JobOptions) =>
    cluster.createJob(ns, job(name, '', app(`${ns}/${name.split('-')[0]}:1.8.0`, command, options)));
  const after = (...names: string[]) => ({ spec: { dependsOn: names.map((name) => ({ name })) } });
  const gpus = (count: number) => ({
    resources: { requests: { cpu: '1', memory: '12Gi' }, limits: { 'nvidia.com/gpu': count } },
  });
  const indexed = (completions: number, parallelism: number, more = {}) => ({
    spec: { completionMode: 'Indexed', completions, parallelism, ...more },
  });
  await add(
    'analytics',
    'reindex-products',
    'shard',
    indexed(24, 6, { backoffLimit: undefined, backoffLimitPerIndex: 0 }),
  );
  await add('analytics', 'extract-orders', 'batch 1');
  await add('analytics', 'extract-customers', 'batch 0.5');
  await add('analytics', 'clean-orders', 'batch 1', after('extract-orders'));
  await add('analytics', 'join-customers', 'batch 300', after('clean-orders', 'extract-customers'));
  await add('analytics', 'audit-orders', 'batch 0.5', after('clean-orders'));
  await add('analytics', 'publish-report', 'batch 1', after('join-customers', 'audit-orders'));
  await add('analytics', 'export-events', 'flaky');
  await add('analytics', 'backfill-sessions', 'batch 6', indexed(200, 5));
  await add('ml', 'train-ranker', 'train', { container: gpus(2) });
  await add('ml', 'train-ranker-large', 'train', { container: gpus(4) });
  await add('ml', 'evaluate-ranker', 'batch 1', after('train-ranker'));
  await add('ml', 'tune-thresholds', 'batch 1', { spec: { suspend: true } });
  await add('ml', 'label-images', 'train', { spec: { activeDeadlineSeconds: 8 } });
  await add('billing', 'migrate-ledger', 'batch 1', { container: { envFrom: [{ secretRef: { name: 'ledger-db' } }] } });
  await add('billing', 'close-november', 'batch 2');
  await add('default', 'rotate-keys', 'batch 0.2');
  await cluster.waitForJob('analytics', 'export-events', 'Failed');
  cluster.raftsman('job', 'retry', 'export-events', '-n', 'analytics');
}

async function addQueues(cluster: Cluster): Promise<void> {
  const create = (name: string, ns: string, ...flags: string[]) =>
    cluster.raftsman('queue', 'create', name, '-n', ns, ...flags);
  create('experiments', 'ml', '--cpu=400m', '--memory=4Gi', '--cohort=research');
  create('reports', 'analytics', '--cpu=0', '--memory=2Gi', '--cohort=research');
  create('nightly', 'billing', '--jobs=1');
  cluster.raftsman('queue', 'hold', 'nightly', '-n', 'billing');
  const add = (ns: string, name: string, queue: string, spec = {}) => {
    const metadata = { labels: { 'kueue.x-k8s.io/queue-name': queue } };
    return cluster.createJob(ns, job(name, '', app(`${ns}/${queue}:1.8.0`, 'train', { metadata, spec })));
  };
  for (const n of [1, 2, 3, 4, 5]) await add('ml', `sweep-${n}`, 'experiments', { activeDeadlineSeconds: 1800 * n });
  await add('ml', 'sweep-all', 'experiments', { parallelism: 8 });
  await add('billing', 'archive-ledger', 'nightly');
}

export async function fill(cluster: Cluster): Promise<void> {
  await addNodes(cluster);
  const data = Object.fromEntries(Object.entries(SCRIPTS).map(([name, text]) => [`${name}.sh`, `${LOG}\n${text}\n`]));
  for (const ns of ['default', 'analytics', 'billing', 'ml']) {
    if (ns !== 'default') await cluster.createNamespace(ns);
    await cluster.api('POST', `/api/v1/namespaces/${ns}/configmaps`, { metadata: { name: 'app' }, data });
  }
  const lastStep = await addPipeline(cluster);
  await addCronJobs(cluster);
  await addJobs(cluster);
  await addQueues(cluster);
  await cluster.waitForJob('analytics', lastStep, 'Failed');
  await cluster.waitForJob('analytics', 'reindex-products', 'Failed');
  await cluster.waitForJob('analytics', 'audit-orders', 'Complete');
  await eventually('node-5 to be down', async () => {
    const { status } = await cluster.api('GET', '/api/v1/nodes/node-5');
    return status?.conditions?.some((one) => one.type === 'Ready' && one.status !== 'True');
  });
}

/** Deletes the Jobs, so that no container outlives the agents. */
export async function empty(cluster: Cluster): Promise<void> {
  for (const ns of ['default', 'analytics', 'billing', 'ml']) {
    await cluster.api('DELETE', `/apis/batch/v1/namespaces/${ns}/cronjobs`);
    await cluster.api('DELETE', `${jobPath(ns)}?propagationPolicy=Background`);
  }
  await eventually(
    'the Pods to end',
    async () => (await cluster.api<{ items: [] }>('GET', '/api/v1/pods')).items.length === 0,
  );
}
