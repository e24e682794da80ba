import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NO_FIELDS, readFields, type Fields } from './changes.ts';

const read = (fields: Partial<Fields>) => readFields({ ...NO_FIELDS, ...fields });
const sent = (fields: Partial<Fields>) => JSON.stringify(read(fields).changes);

test('empty fields change nothing, but zero does', () => {
  assert.equal(sent({ container: 'main', memory: ' ', env: '\n' }), '{}');
  assert.equal(sent({ gpus: '0' }), '{"gpus":0}');
  assert.equal(sent({ timeout: '1h 30m' }), '{"timeoutSeconds":5400}');
});

test('values and arguments keep their spaces and equals signs', () => {
  assert.equal(
    sent({ env: 'A=b=c d\n\nE=', args: '--day\na b' }),
    '{"env":{"A":"b=c d","E":""},"args":["--day","a b"]}',
  );
});

test('a field that cannot be read is named', () => {
  assert.match(read({ gpus: '1.5' }).problem ?? '', /^GPUs/);
  assert.match(read({ timeout: '90' }).problem ?? '', /^Timeout/);
  assert.match(read({ env: 'A=1\n=2' }).problem ?? '', /^Variables: line 2/);
});
