import assert from 'node:assert/strict';
import { test } from 'node:test';
import { commands } from './actions.ts';
import { actionFor, isAcceptable, readReason, readTasks } from './repair.ts';

test('indexes may have spaces around separators, but not between digits', () => {
  assert.deepEqual(readTasks(' 0 - 9, 20 ', ''), { repair: { indexes: '0-9,20', skipIndexes: undefined } });
  for (const text of ['1 2', '3,', '-1', 'all']) assert.match(readTasks(text, '').problem ?? '', /^Repeat tasks/, text);
  assert.match(readTasks('3', '1-').problem ?? '', /^Skip tasks/);
});

test('a reason is one line, and its limit is in bytes', () => {
  assert.deepEqual(readReason(' loaded by hand '), { repair: { acceptReason: 'loaded by hand' } });
  assert.equal(readReason('ä'.repeat(150)).problem, undefined);
  for (const text of [' ', 'a\nb', 'ä'.repeat(151)]) assert.ok(readReason(text).problem, text);
});

test('repeating some tasks replaces a rerun, in the request and in the command', () => {
  const job = { ns: 'data', name: 'etl', uid: 'u1', actions: {} };
  const start = 'raftsman job retry etl -n data --uid u1';
  assert.equal(actionFor('rerun', { indexes: '3' }), 'retry');
  assert.equal(actionFor('rerun', { skipIndexes: '3' }), 'rerun');
  assert.deepEqual(commands('rerun', job, {}, { indexes: '3', skipIndexes: '5' }), [
    `${start} --index=3 --skip-index=5`,
  ]);
  assert.deepEqual(commands('retry', job, {}, { latest: true, acceptReason: 'by hand' }), [
    `${start} --latest --accept='by hand'`,
  ]);
});

test('only a Job that failed by itself and has no retry can be accepted', () => {
  assert.ok(isAcceptable({ state: 'failed', actions: { retry: false } }));
  assert.ok(!isAcceptable({ state: 'blocked', actions: { retry: true } }));
  assert.ok(!isAcceptable({ state: 'failed', actions: {} }));
});
