import assert from 'node:assert/strict';
import { test } from 'node:test';
import { countMarks, describeCode, marksOf } from './marks.ts';

test('each column has at most one mark, and the legend has those that occur', () => {
  assert.deepEqual(marksOf({ marks: 'o ac' }), ['o', undefined, 'a', 'c']);
  assert.deepEqual(countMarks([{ marks: 'co ' }, { marks: ' oo' }]), [
    ['o', 3],
    ['c', 1],
  ]);
});

test('the code of a run is compared with the current template', () => {
  assert.equal(describeCode({ code: 'a1' }, 'a1'), 'current template a1');
  assert.equal(describeCode({ code: 'a1' }, 'b2'), 'old template a1 (current: b2)');
  assert.equal(describeCode({}, 'b2'), '');
});
