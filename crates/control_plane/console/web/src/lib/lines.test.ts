import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LineSplitter } from './lines.ts';

test('lines and characters may be split between chunks', () => {
  const bytes = new TextEncoder().encode('größe\n\n日本\nunfinished');
  for (let cut = 0; cut <= bytes.length; cut++) {
    const splitter = new LineSplitter();
    assert.deepEqual(
      [...splitter.push(bytes.slice(0, cut)), ...splitter.push(bytes.slice(cut))],
      ['größe', '', '日本'],
    );
  }
});
