import assert from 'node:assert/strict';
import { test } from 'node:test';
import { bytes, count, duration, relative } from './format.ts';

test('unknown is not zero', () => {
  assert.deepEqual([undefined, 0, 10_000].map(count), ['–', '0', '10,000']);
});

test('durations show their two largest units', () => {
  assert.deepEqual(
    [400, 59_999, 252_000, 3_605_000, 90_000_000].map((time) => duration(time)),
    ['<1s', '59s', '4m 12s', '1h', '1d 1h'],
  );
  assert.deepEqual(
    [-252_000, 500, 5_400_000].map((time) => relative(time, 0)),
    ['4m ago', 'now', 'in 1h 30m'],
  );
});

test('sizes', () => {
  assert.deepEqual([0, 1023, 1536, 300 * 2 ** 20].map(bytes), ['0 B', '1023 B', '1.5 KiB', '300 MiB']);
});
