<!-- The selected run of a pipeline: its cause, and what can be done about it. -->
<script lang="ts">
  import type { Pipeline } from '../../api/types.ts';
  import ActionButton from '../../components/ActionButton.svelte';
  import RootCause from '../../components/RootCause.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import { actionsOf } from '../../lib/actions.ts';
  import { duration, scheduledTime, weekday, zone } from '../../lib/format.ts';
  import type { Cell } from '../../lib/grid.ts';
  import { jobHref } from '../../lib/routes.ts';
  import type { Span } from '../../lib/scale.ts';
  import { neverRan, STATES } from '../../lib/states.ts';
  import { printable, sentence } from '../../lib/text.ts';
  import { Live } from '../../state/feed.svelte.ts';

  const {
    ns,
    pipeline,
    cell,
    onbackfill,
  }: { ns: string; pipeline: Pipeline; cell: Cell; onbackfill: (span: Span) => void } = $props();

  const step = $derived(pipeline.steps[cell.row]);
  const time = $derived(pipeline.times[cell.column] ?? 0);
  const isManual = $derived(pipeline.manual.includes(cell.column));
  const seconds = $derived(step?.seconds[cell.column] ?? -1);
  // The time of a manual run has a fraction of a second, which `times` lacks.
  const live = new Live<Pipeline>('pipeline', () => ({
    ns,
    name: step?.name,
    since: time,
    until: time + 1000,
    detail: true,
  }));
  /** Undefined while the stream still has another cell. */
  const detail = $derived.by(() => {
    const runs = live.value?.steps.find(({ name }) => name === step?.name)?.runs;
    const first = live.value?.times.indexOf(time) ?? -1;
    // Several columns can have the same time.
    const column = first + cell.column - pipeline.times.indexOf(time);
    return runs && first >= 0 ? { run: runs.find((run) => run.column === column) } : undefined;
  });
  const run = $derived(detail?.run);
  const own = $derived(run?.verdict.scheduled ?? time);
  /** Up to the next column, because later steps may have later times. */
  const span = $derived.by(() => {
    const next = pipeline.times.find((at, column) => at > own && !pipeline.manual.includes(column));
    return { from: Math.min(time, run?.rootCause?.scheduled ?? time), to: next === undefined ? own : next - 1000 };
  });
  const job = $derived(run?.job);
  const state = $derived(run?.verdict.state);
  const lacksJob = $derived(
    detail && !isManual && (!run || (run.rootCause ?? run.verdict).state.match(/missed|rejected/)),
  );
</script>

<section class="card stack" data-tone={state ? STATES[state].tone : 'plain'} aria-label="Selected run">
  <div class="cluster spread">
    <div class="cluster title">
      <h2>{step?.name}, {weekday(own)} {scheduledTime(own)} {zone(own)}</h2>
      {#if state}<span class="badge" role="status"><StateLabel {state} /></span>{/if}
      {#if isManual}<span class="tag">manual run</span>{/if}
    </div>
    <div class="cluster">
      {#if job}
        <a class="button" href={jobHref(job)} data-open>Open the Job</a>
        {#if job.rootCause?.uid && state === 'blocked'}<a
            class="button"
            href={jobHref({ ns, ...job.rootCause }, 'logs')}
            aria-keyshortcuts="o"
          >
            Logs of the root cause
          </a>{:else}<a class="button" href={jobHref(job, 'logs')} aria-keyshortcuts="o">Logs</a>{/if}
        {#each actionsOf(job) as action (action)}
          <ActionButton
            {action}
            target={job}
            look={action === 'retry' && state !== 'skipped' && !lacksJob ? 'primary' : ''}
          />
        {/each}
      {/if}
      {#if lacksJob && step?.actions.run}
        <button class="button primary" onclick={() => onbackfill(span)}> Backfill this time… </button>
      {/if}
    </div>
  </div>
  {#if run}
    {#if run.rootCause}<RootCause {ns} root={run.rootCause} />{:else if run.verdict.why}<p>
        <strong>Cause:</strong>
        {sentence(printable(run.verdict.why))}
      </p>{/if}
    <p class="muted">
      {[
        run.verdict.uid ? `Job ${run.verdict.name}` : 'No Job or record exists',
        job && neverRan(job) ? 'never started' : seconds >= 0 && `ran for ${duration(seconds * 1000)}`,
        job?.completions && job.completions > 1 && `${job.succeeded} of ${job.completions} succeeded`,
        run.attempts > 1 && `attempt ${run.attempts}`,
        run.changes.length > 0 &&
          `with ${printable(run.changes.join(', '))}, which the CronJob’s other runs do not get`,
      ]
        .filter(Boolean)
        .join(' · ')}
    </p>
  {:else}
    <p class="muted">
      {detail ? 'This step has no known run for this time.' : printable(live.error?.message ?? 'Loading…')}
    </p>
  {/if}
</section>

<style>
  section {
    min-height: 7rem;
    padding: var(--s3) var(--s4);
    border-left: 4px solid var(--fill);
    overflow-wrap: anywhere;
  }
  .title {
    min-height: var(--control);
    column-gap: var(--s3);
  }
  @media (width < 760px) {
    .spread {
      display: contents;
    }
    .spread > * {
      width: 100%;
    }
    .spread > :last-child {
      order: 1;
    }
  }
</style>
