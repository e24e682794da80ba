import assert from 'node:assert/strict';
import { test } from 'node:test';
import { indexAt, LogBuffer, MOST_LINES, search, sourceLabels } from './logBuffer.ts';

const A = { pod: 'etl-0-aaaaa', container: 'main', run: 0 };
const B = { ...A, pod: 'etl-1-bbbbb' };
const time = (nanoseconds: number) => `2026-01-01T00:00:00.${String(nanoseconds).padStart(9, '0')}Z`;

function open(): LogBuffer {
  const buffer = new LogBuffer(5000);
  buffer.setSources([A, B]);
  return buffer;
}

/** Adds lines whose text ends in their time, and returns the text of all lines. */
function add(buffer: LogBuffer, source: number, lines: string): string {
  for (const text of lines.split(' ')) buffer.add(source, time(Number(text.slice(1))), text);
  return buffer
    .flush()
    .map((line) => line.text)
    .join(' ');
}

test('sources are merged by time, also when one arrives late', () => {
  const buffer = open();
  add(buffer, 0, 'a1 a4 a6');
  assert.equal(add(buffer, 1, 'b2 b4 b9'), 'a1 b2 a4 b4 a6 b9');
  assert.equal(indexAt(buffer.flush(), time(4)), 2);
  assert.equal(buffer.truncated, false);
});

test('a source keeps its order when its clock goes back', () => {
  assert.equal(add(open(), 0, 'a5 a3 a6'), 'a5 a3 a6');
});

test('a new connection neither repeats nor loses lines, even of the same time', () => {
  const buffer = open();
  add(buffer, 0, 'a1 x2 y2');
  buffer.reconnect();
  buffer.setSources([B, A]);
  assert.equal(add(buffer, 1, 'a1 x2 y2 z2 a3'), 'a1 x2 y2 z2 a3');
  assert.equal(buffer.truncated, false);
});

test('lines before a gap are dropped, and the loss is reported', () => {
  const buffer = open();
  add(buffer, 0, 'a1 a2');
  add(buffer, 1, 'b3');
  buffer.reconnect();
  assert.equal(add(buffer, 0, 'a8 a9'), 'b3 a8 a9');
  assert.equal(buffer.truncated, true);
});

test('only the newest lines are held', () => {
  const buffer = new LogBuffer(Infinity);
  buffer.setSources([A]);
  for (let index = 0; index < MOST_LINES + 5; index++) buffer.add(0, time(index), String(index));
  const lines = buffer.flush();
  assert.deepEqual([lines.length, lines[0]?.text, buffer.truncated], [MOST_LINES, '5', true]);
});

test('a search sees the text without its escape sequences', () => {
  const buffer = open();
  for (const text of ['\x1b[31mERROR\x1b[0m: disk', 'took 31ms']) buffer.add(0, time(1), text);
  assert.deepEqual(
    ['error: d', '31m'].map((query) => search(buffer.flush(), query).map((line) => line.id)),
    [[0], [1]],
  );
});

test('a label has only what tells the sources apart', () => {
  assert.equal(sourceLabels([A], 'etl')(A), '');
  assert.equal(sourceLabels([A, B], 'etl')(B), '1-bbbbb');
  assert.equal(sourceLabels([A, { ...A, run: 1 }], 'etl')(A), '#1');
});
