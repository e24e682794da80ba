// A Job's explanation. It reads logs and asks nodes, so it is fetched when the Job changes, and every few seconds at most.
import { untrack } from 'svelte';
import { ApiError, json } from '../api/http.ts';
import type { Explanation, JobRow } from '../api/types.ts';
import { withParams } from '../lib/routes.ts';
import { clock } from './clock.svelte.ts';

/** The usage of a running Job is read again after this time. */
const USAGE_INTERVAL = 10_000;

/** Create it while a component initializes. */
export function explain(job: () => JobRow) {
  const revision = $derived(`${job().state} ${job().failed} ${job().why}`);
  const period = $derived(job().active > 0 ? Math.floor(clock.now / USAGE_INTERVAL) : 0);
  let last = $state.raw<{ revision: string; period: number; value?: Explanation; error?: string }>();
  let resting = $state(false);

  async function fetch() {
    const [{ ns, name, uid }, known] = [job(), { revision, period }];
    resting = true;
    try {
      last = { ...known, value: await json<Explanation>(withParams('/ui/api/explain', { ns, name, uid })) };
    } catch (thrown) {
      const error = ApiError.from(thrown);
      last = { ...known, ...(error.transient && { revision: '' }), error: error.message };
    }
    setTimeout(() => (resting = false), 3000);
  }

  $effect(() => {
    if ((revision !== last?.revision || period !== last.period) && !resting) void untrack(fetch);
  });

  return {
    get value() {
      return last?.value;
    },
    /** Whether `value` describes the Job as it is now. */
    get isCurrent() {
      return last?.revision === revision;
    },
    get error() {
      return last?.error;
    },
  };
}
