import assert from 'node:assert/strict';
import { test } from 'node:test';
import { commands, isBulkTarget, rootsOf } from './actions.ts';

test('the command for a deleted Job names its attempt', () => {
  const job = { ns: 'data', name: 'etl', uid: 'u1', deleted: true, actions: {} } as const;
  assert.deepEqual(commands('retry', job), ['raftsman job retry etl -n data --uid u1']);
});

test('a command has the changes, each as one word', () => {
  const job = { ns: 'data', name: 'etl', uid: 'u1', actions: {} };
  assert.deepEqual(commands('run', job, { memory: '8Gi', gpus: 0, env: { A: 'b c' }, args: ['-x', '$y'] }), [
    `raftsman cron run etl -n data --memory 8Gi --gpus 0 --env 'A=b c' -- -x '$y'`,
  ]);
});

test('a bulk retry has each root cause once, and no Job that it blocks', () => {
  const job = (name: string, root?: string, uid = root) => ({
    name,
    uid: name,
    actions: {},
    state: root ? 'blocked' : 'failed',
    rootCause: root ? ({ name: root, uid, state: 'failed', why: '' } as const) : undefined,
  });
  const jobs = [job('b', 'a'), job('a'), job('c', 'a'), job('y', 'x'), job('after-missed', 'missed', '')];
  assert.deepEqual(
    rootsOf(jobs).map((root) => root.name),
    ['a', 'x', 'after-missed'],
  );
});

test('a name is one word in a command', () => {
  assert.equal(commands('cordon', { name: "a'; b", uid: '', actions: {} })[1], `kubectl cordon 'a'\\''; b'`);
  assert.deepEqual(commands('cordon', { name: 'n1', uid: '', actions: {} }, {}, { reason: 'bad disk' }), [
    `raftsman node cordon n1 --reason='bad disk'`,
  ]);
});

test('a bulk retry leaves out the retry of an earlier Job of the name, and a bulk cancel does not', () => {
  const job = { actions: { retry: true, cancel: true } };
  assert.equal(isBulkTarget('retry', job), true);
  assert.equal(isBulkTarget('retry', { ...job, nameReused: true }), false);
  assert.equal(isBulkTarget('cancel', { ...job, nameReused: true }), true);
});
