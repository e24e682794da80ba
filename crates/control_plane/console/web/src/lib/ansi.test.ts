import assert from 'node:assert/strict';
import { test } from 'node:test';
import { highlight, parse, plain } from './ansi.ts';

test('colours become parts, and a reset ends them', () => {
  assert.deepEqual(parse('a\x1b[1;31mb\x1b[mc').parts, [
    { text: 'a' },
    { text: 'b', bold: true, colour: 'red' },
    { text: 'c' },
  ]);
});

test('a style that is not reset continues on the next line', () => {
  assert.deepEqual(parse('b', parse('\x1b[32ma').style).parts, [{ text: 'b', colour: 'green' }]);
});

test('256 and 24-bit colours map to the theme, and their arguments are not read as codes', () => {
  assert.deepEqual(parse('\x1b[38;5;196m').style, { colour: 'red' });
  assert.deepEqual(parse('\x1b[48;2;1;4;200;4m').style, { background: 'blue', underline: true });
  assert.deepEqual(parse('\x1b[38:2::0:200:0m').style, { colour: 'green' });
});

test('cursor movements, titles and hyperlinks are dropped', () => {
  assert.equal(plain('\x1b[2J\x1b]0;title\x07\x1b]8;;https://example.com\x1b\\text\x1b(B'), 'text');
});

test('other control characters and unfinished sequences become visible, and markup stays text', () => {
  assert.equal(plain('<b>\0\b\r\x7f\x9b\u202e\t\x1b]0;rest'), '<b>␀␈␍␡<U+009B><U+202E>\t␛]0;rest');
});

test('a search is literal, ignores case, and matches across styles', () => {
  const parts = highlight(parse('xA.\x1b[31mby a-b').parts, 'a.b');
  assert.deepEqual(
    parts.map((part) => [part.text, part.match]),
    [
      ['x', false],
      ['A.', true],
      ['b', true],
      ['y a-b', false],
    ],
  );
});
