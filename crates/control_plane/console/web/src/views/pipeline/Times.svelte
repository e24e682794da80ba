<!-- Several selected times of a pipeline, and the actions on all of them. -->
<script lang="ts">
  import { ApiError, json } from '../../api/http.ts';
  import type { Pipeline } from '../../api/types.ts';
  import NameList from '../../components/NameList.svelte';
  import { rootsOf, type Target } from '../../lib/actions.ts';
  import { duration, longTime, plural } from '../../lib/format.ts';
  import { detailOf, detailParams, summarize, wholeColumns, type Cell, type Rows } from '../../lib/grid.ts';
  import { withParams } from '../../lib/routes.ts';
  import type { Span } from '../../lib/scale.ts';
  import { overlay } from '../../state/overlay.svelte.ts';

  interface Props {
    ns: string;
    pipeline: Pipeline;
    rows: Rows;
    row: number;
    columns: number[];
    tz: string;
    onbackfill: (span: Span) => void;
  }
  const { ns, pipeline, rows, row, columns, tz, onbackfill }: Props = $props();

  /** Each run takes a request of its own. */
  const MOST_TIMES = 100;

  const step = $derived(pipeline.steps[row]);
  const times = $derived(columns.map((column) => pipeline.times[column] ?? 0));
  const cellsIn = (...states: Rows[number]) =>
    columns.flatMap((column) => rows.flatMap((cells, row) => (states.includes(cells[column]) ? { row, column } : [])));
  const failed = $derived(cellsIn('failed', 'replaced', 'blocked'));
  let loading = $state(false);
  const disabled = $derived(!step?.actions.run || columns.length > MOST_TIMES);

  function describe(column: number): string {
    const seconds = pipeline.seconds[column] ?? -1;
    const total = seconds < 0 ? '' : `, ${duration(seconds * 1000)}`;
    return `${longTime(pipeline.times[column] ?? 0, tz)}: ${summarize(rows.map((cells) => cells[column]))}${total}`;
  }

  async function propose(action: 'retry' | 'rerun', cells: Cell[]) {
    if (loading) return;
    loading = true;
    // Columns move when the grid is updated.
    const [shown, jobs]: [Pipeline, Target[]] = [pipeline, []];
    try {
      for (const cell of cells) {
        const url = withParams('/ui/rows/pipeline', { ns, ...detailParams(shown, cell), follow: false });
        const job = detailOf(await json<Pipeline>(url), shown, cell)?.run?.job;
        if (job?.actions.retry || job?.actions[action]) jobs.push(job);
      }
      const left = cells.length - jobs.length;
      const note = left > 0 ? `Left out: ${plural(left, 'run')} without a finished Job that you can repeat.` : '';
      if (jobs.length > 0) overlay.proposal = { action, targets: action === 'retry' ? rootsOf(jobs) : jobs, note };
      else overlay.toast = { text: note, failed: true };
    } catch (error) {
      overlay.toast = { text: ApiError.from(error).message, failed: true };
    }
    loading = false;
  }
</script>

<section class="card stack" aria-label="Selected times" aria-busy={loading}>
  <h2 aria-live="polite">{plural(columns.length, 'time')} selected</h2>
  <NameList label="Times" names={columns.map(describe)} />
  <div class="cluster">
    {#if failed.length > 0}
      <button class="button primary" {disabled} onclick={() => propose('retry', failed)}>Retry failures…</button>
    {/if}
    <button
      class="button"
      {disabled}
      onclick={() =>
        propose(
          'rerun',
          columns.map((column) => ({ row, column })),
        )}
    >
      Rerun from {step?.name}…
    </button>
    <button
      class="button"
      disabled={!step?.actions.run}
      onclick={() => onbackfill(wholeColumns(pipeline, Math.min(...times), Math.max(...times)))}
    >
      Backfill this range…
    </button>
    {#if loading}<span class="muted">Loading…</span>{/if}
  </div>
  {#if columns.length > MOST_TIMES}<p class="muted">To repeat more than {MOST_TIMES} times, use a backfill.</p>{/if}
</section>

<style>
  section {
    padding: var(--s3) var(--s4);
  }
</style>
