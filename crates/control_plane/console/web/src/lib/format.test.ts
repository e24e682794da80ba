import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  bytes,
  count,
  dateTime,
  duration,
  longTime,
  nextQuarters,
  parseTime,
  relative,
  scheduledTime,
  useUtc,
} from './format.ts';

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

test('times are shown and read in the local time zone, or in UTC', () => {
  process.env.TZ = 'America/New_York';
  const time = Date.parse('2026-03-08T02:00:00Z');
  assert.equal(scheduledTime(time), 'Mar 7 21:00');
  assert.equal(parseTime('2026-03-07T21:00'), time);
  // Daylight saving time begins that night, so the day has 23 hours.
  assert.equal(parseTime('2026-03-08', 'last'), Date.parse('2026-03-09T03:59:59Z'));
  assert.deepEqual(
    nextQuarters(time).map((at) => scheduledTime(at)),
    ['Mar 8 00:00', 'Mar 8 06:00', 'Mar 8 12:00', 'Mar 8 18:00'],
  );
  useUtc(() => true);
  assert.equal(dateTime(time), '2026-03-08 02:00:00 UTC');
  assert.equal(parseTime('2026-03-08T02:00'), time);
  assert.deepEqual(
    ['', 'yesterday', '2026-13-01'].map((text) => parseTime(text)),
    [undefined, undefined, undefined],
  );
});

test('a scheduled time has the date that its program saw', () => {
  useUtc(() => false);
  const time = Date.parse('2026-12-31T23:30:00Z');
  assert.deepEqual(
    ['Europe/Berlin', '+05:30', '-10:00', 'Mars/Olympus'].map((tz) => longTime(time, tz)),
    [
      'Fri Jan 1, 2027 00:30 CET',
      'Fri Jan 1, 2027 05:00 GMT+5:30',
      'Thu Dec 31, 2026 13:30 GMT-10',
      'Thu Dec 31, 2026 23:30 UTC',
    ],
  );
  for (const [text, end, expected] of [
    ['2027-01-01T00:30', 'first', '2026-12-31T23:30:00Z'],
    ['2026-10-25T02:30', 'first', '2026-10-25T00:30:00Z'],
    ['2026-10-25T02:30', 'last', '2026-10-25T01:30:59Z'],
    ['2026-03-29T02:30', 'first', '2026-03-29T01:30:00Z'],
  ] as const)
    assert.equal(parseTime(text, end, 'Europe/Berlin'), Date.parse(expected), text);
});

test('sizes', () => {
  assert.deepEqual([0, 1023, 1536, 300 * 2 ** 20].map(bytes), ['0 B', '1023 B', '1.5 KiB', '300 MiB']);
});
