import assert from 'node:assert/strict';
import { test } from 'node:test';
import { position, ticks } from './scale.ts';

test('positions stay on the axis', () => {
  assert.deepEqual(
    [0, 150, 900].map((time) => position({ from: 100, to: 300 }, time)),
    [0, 25, 100],
  );
  assert.equal(position({ from: 5, to: 5 }, 5), 0);
});

test('ticks are round, and few for any span', () => {
  assert.deepEqual(ticks({ from: 7, to: 130_007 }, 5), [0, 30_000, 60_000, 90_000, 120_000]);
  for (let length = 1; length < 1e12; length *= 3) assert.ok(ticks({ from: 0, to: length }, 5).length <= 6);
  assert.deepEqual(ticks({ from: 9, to: 0 }, 5), [0]);
});
