import assert from 'node:assert/strict';
import { test } from 'node:test';
import { jobHref, parseAge, parseRoute, runHref, withParams } from './routes.ts';

test('each view has a path', () => {
  assert.deepEqual(parseRoute('/ui/'), { view: 'jobs' });
  assert.deepEqual(parseRoute('/ui/crons/'), { view: 'crons' });
  assert.deepEqual(parseRoute('/ui/queues/gpu'), { view: 'queue', name: 'gpu' });
  assert.deepEqual(parseRoute('/ui/jobs/data/etl/logs'), { view: 'job', ns: 'data', name: 'etl', tab: 'logs' });
});

test('any other path is unknown', () => {
  for (const path of [
    '/ui/x',
    '/ui/jobs/a',
    '/ui/nodes/a/b',
    '/ui/queues/a/b',
    '/ui/jobs/a/b/constructor',
    '/ui/jobs/a/b/logs/c',
    '/ui/%',
  ]) {
    assert.deepEqual(parseRoute(path), { view: 'unknown' }, path);
  }
});

test('a link to a Job names its attempt, and a name cannot change the path', () => {
  assert.equal(jobHref({ ns: 'a', name: 'b', uid: 'u' }, 'logs', { pod: 'p' }), '/ui/jobs/a/b/logs?uid=u&pod=p');
  assert.deepEqual(parseRoute(jobHref({ ns: 'a', name: '../?#' })), {
    view: 'job',
    ns: 'a',
    name: '../?#',
    tab: 'overview',
  });
});

test('changing one filter keeps the others', () => {
  assert.equal(withParams('/ui/jobs?ns=a&q=x', { q: 'b&c=d', from: 0 }), '/ui/jobs?ns=a&q=b%26c%3Dd&from=0');
  assert.equal(withParams('/ui/jobs?ns=a&q=x', { ns: '', q: undefined }), '/ui/jobs');
});

test('the link of an alert leads to its CronJob', () => {
  assert.deepEqual(parseRoute('/ui/cronjobs/data/nightly'), { view: 'pipeline', ns: 'data', name: 'nightly' });
});

test('a scheduled time without a Job leads to its pipeline', () => {
  const run = { name: 'nightly-1', cron: 'nightly', scheduled: 60_000 };
  assert.equal(runHref('data', run), '/ui/cronjobs/data/nightly?at=60000');
  assert.equal(runHref('data', { ...run, uid: 'u' }), '/ui/jobs/data/nightly-1?uid=u');
});

test('ages', () => {
  assert.deepEqual(['90m', '2d', '', '-1h', '1w'].map(parseAge), [
    5_400_000,
    172_800_000,
    undefined,
    undefined,
    undefined,
  ]);
});
