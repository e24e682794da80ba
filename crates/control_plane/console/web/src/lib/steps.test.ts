import assert from 'node:assert/strict';
import { test } from 'node:test';
import { conditions, pipelineName } from './steps.ts';

const on = (name: string, condition = 'Complete') => ({ name, condition });

test('handlers show their conditions, and do not name the pipeline', () => {
  const steps = Object.entries({
    extract: [],
    load: [on('extract')],
    cleanup: [on('load', 'Finished')],
    rollback: [on('load', 'Failed'), on('extract')],
    notify: [on('rollback'), on('cleanup')],
  }).map(([name, after]) => ({ name, after }));
  assert.deepEqual(
    steps.map(({ after }) => conditions(after)),
    ['', 'after extract', 'after load, even if it fails', 'after extract; if load fails', 'after rollback, cleanup'],
  );
  assert.deepEqual([steps, steps.slice(1)].map(pipelineName), ['extract → load', 'load']);
});
