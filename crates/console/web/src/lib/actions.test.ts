import assert from 'node:assert/strict';
import { test } from 'node:test';
import { commands } from './actions.ts';

test('the command for a deleted Job names its attempt', () => {
  const job = { ns: 'data', name: 'etl', uid: 'u1', deleted: true, actions: {} } as const;
  assert.deepEqual(commands('retry', job), ['raftsman job retry etl -n data --uid u1']);
});

test('a name is one word in a command', () => {
  assert.equal(commands('cordon', { name: "a'; b", uid: '', actions: {} })[1], `kubectl cordon 'a'\\''; b'`);
});
