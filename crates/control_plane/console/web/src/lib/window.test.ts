import assert from 'node:assert/strict';
import { test } from 'node:test';
import { holdOrder, MOST_ROWS, rangeFor } from './window.ts';

test('the requested range covers the visible rows', () => {
  for (const visible of [7, 21.3, 58, 140]) {
    for (let first = 0; first < 500; first += 0.7) {
      const { from, rows } = rangeFor(first, visible);
      assert.ok(from <= first && from + rows >= first + visible && rows <= MOST_ROWS);
    }
  }
});

test('held rows keep their places, and get their new contents', () => {
  const slots = (keys: string, row: number) => [...keys].map((key) => ({ key, row }));
  const held = [
    { key: 'a', row: 2 },
    { key: 'b', row: 1, departed: true },
    { key: 'c', row: 2 },
  ];
  assert.deepEqual(holdOrder(slots('abc', 1), slots('dca', 2), false), held);
  assert.deepEqual(holdOrder(slots('abc', 1), slots('dca', 2), true), [...held, { key: 'd', row: 2 }]);
});
