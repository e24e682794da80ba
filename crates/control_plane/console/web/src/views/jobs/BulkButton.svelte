<!-- Proposes an action on the Jobs that match the filters. The dialog lists them, and acts on that list alone. -->
<script lang="ts">
  import { ApiError, json } from '../../api/http.ts';
  import type { Action, JobRow, JobsWindow } from '../../api/types.ts';
  import { ACTIONS, isBulkTarget, rootsOf } from '../../lib/actions.ts';
  import { count } from '../../lib/format.ts';
  import { withParams, type Params } from '../../lib/routes.ts';
  import { MOST_ROWS } from '../../lib/window.ts';
  import { overlay } from '../../state/overlay.svelte.ts';

  const { filters, rows }: { filters: Params; rows: JobRow[] } = $props();

  const BY_STATE: Record<string, Action> = {
    failed: 'retry',
    blocked: 'retry',
    waiting: 'cancel',
    running: 'cancel',
    suspended: 'resume',
  };
  const action = $derived(BY_STATE[String(filters.state)]);

  async function propose(action: Action) {
    try {
      const page = await json<JobsWindow>(withParams('/ui/rows/jobs', { ...filters, rows: MOST_ROWS, follow: false }));
      const jobs = page.rows.filter((job) => isBulkTarget(action, job));
      const targets = action === 'retry' ? rootsOf(jobs) : jobs;
      const others = page.total - jobs.length;
      const note = `Of the ${count(page.total)} that match, ${count(others)} will be left alone.`;
      if (targets.length > 0) overlay.proposal = { action, targets, note: others > 0 ? note : undefined };
      else overlay.toast = { text: `This applies to none of the first ${count(page.rows.length)} Jobs.`, failed: true };
    } catch (error) {
      overlay.toast = { text: ApiError.from(error).message, failed: true };
    }
  }
</script>

{#if action && rows.some((job) => isBulkTarget(action, job))}
  <button class="button small" onclick={() => propose(action)}>
    {ACTIONS[action].label}
    {filters.state === 'blocked' ? 'their root causes' : 'these Jobs'}…
  </button>
{/if}
