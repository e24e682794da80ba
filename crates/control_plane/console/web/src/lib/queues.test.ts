import assert from 'node:assert/strict';
import { test } from 'node:test';
import { amounts, beyondQueue, expected } from './queues.ts';

test('amounts name resources and leave out counts', () => {
  const requests = { cpu: '4', 'example.com/fpga': '1', pods: '2', 'raftsman.io/jobs': '1' };
  assert.equal(amounts(requests), 'CPU 4, example.com/fpga 1');
});

test('an estimate is never in the past', () => {
  const at = (time: number) => expected({ time, basis: 'deadlines' }, 600_000);
  assert.deepEqual([0, 600_000, 900_000].map(at), ['soon', 'soon', 'in 5m']);
});

test('a cause does not repeat the name of its queue', () => {
  const causes = ['waits for quota in the queue a.b', 'waits in the queue q: held', 'waits for extract'];
  assert.deepEqual(causes.map(beyondQueue), ['', 'held', 'waits for extract']);
});
