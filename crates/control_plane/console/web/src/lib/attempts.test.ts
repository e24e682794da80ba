import assert from 'node:assert/strict';
import { test } from 'node:test';
import { splitAttempts } from './attempts.ts';

test('a reused name starts a new series of attempts', () => {
  const jobs = [{ uid: 'a' }, { uid: 'a1', retryOf: 'etl' }, { uid: 'b' }, { uid: 'b1', retryOf: 'etl' }];
  assert.deepEqual(splitAttempts(jobs, 'a1'), { attempts: jobs.slice(0, 2), namesakes: jobs.slice(2) });
  assert.deepEqual(splitAttempts(jobs, 'b'), { attempts: jobs.slice(2), namesakes: jobs.slice(0, 2) });
});
