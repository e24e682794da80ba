import assert from 'node:assert/strict';
import { test } from 'node:test';
import { areas, columnAt, decode, extendSelection, problems, summarize } from './grid.ts';

const rows = decode({
  states: ['succeeded', 'failed', 'blocked', 'skipped'],
  steps: [{ cells: 'aAb a' }, { cells: 'abc d' }],
});
const [first = [], second = []] = rows;

test('neighbours with one state share a rectangle, and unknown cells have none', () => {
  assert.deepEqual(areas(first, 10), [
    ['succeeded', 'M0 0H20v10H0zM40 0H50v10H40z'],
    ['failed', 'M20 0H30v10H20z'],
  ]);
  assert.equal(summarize(first), '1 failed, 3 succeeded');
});

test('a problem is the first bad step of its column, and a skipped run is none', () => {
  assert.deepEqual(problems(rows), [
    { column: 1, row: 1 },
    { column: 2, row: 0 },
  ]);
});

test('a run belongs to the latest column that is not after it', () => {
  const times = [10, 20, 30, 40, 50];
  assert.deepEqual(
    [5, 20, 25, 40, 45].map((time) => columnAt(times, second, time)),
    [-1, 1, 1, 3, 2],
  );
});

test('a range keeps its anchor, and single times can be added and removed', () => {
  const times = [1, 2, 3, 4, 5];
  assert.deepEqual(extendSelection(times, [4], 2, 'range'), [4, 2, 3]);
  assert.deepEqual(extendSelection(times, [4, 2, 3], 5, 'range'), [4, 5]);
  assert.deepEqual(extendSelection(times, [4, 2, 3], 3, 'toggle'), [4, 2]);
  assert.deepEqual(extendSelection(times, [4], 1, 'toggle'), [1, 4]);
  assert.deepEqual(extendSelection(times, [4, 2], 1), [1]);
});
