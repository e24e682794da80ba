<!-- The selected run of a pipeline: its cause, its last log lines, and what can be done about it. -->
<script lang="ts">
  import type { Pipeline, RunVerdict } from '../../api/types.ts';
  import AcceptButton from '../../components/AcceptButton.svelte';
  import ActionButton from '../../components/ActionButton.svelte';
  import OutdatedNotice from '../../components/OutdatedNotice.svelte';
  import RootCause from '../../components/RootCause.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import { actionsOf } from '../../lib/actions.ts';
  import { count, duration, inputTime, longTime } from '../../lib/format.ts';
  import { detailOf, detailParams, wholeColumns, type Cell } from '../../lib/grid.ts';
  import { describeCode } from '../../lib/marks.ts';
  import { jobHref } from '../../lib/routes.ts';
  import type { Span } from '../../lib/scale.ts';
  import { neverRan, STATES } from '../../lib/states.ts';
  import { printable, sentence } from '../../lib/text.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import LogTail from './LogTail.svelte';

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
  const total = $derived(pipeline.seconds[cell.column] ?? -1);
  const live = new Live<Pipeline>('pipeline', () => ({ ns, ...detailParams(pipeline, cell) }));
  const emptyTimes = $derived(pipeline.emptyTimes[cell.column] ?? 0);
  const detail = $derived(emptyTimes > 0 ? {} : live.value && detailOf(live.value, pipeline, cell));
  const run = $derived(detail?.run);
  const own = $derived(run?.verdict.scheduled ?? time);
  const span = $derived(wholeColumns(pipeline, Math.min(time, run?.rootCause?.scheduled ?? time), own));
  const job = $derived(run?.job);
  const state = $derived(run?.verdict.state);
  const isSuccess = $derived(state === 'succeeded' || state === 'outdated');
  const isAccepted = $derived(job?.reason === 'Accepted' || step?.marks[cell.column] === 'a');
  const logged = $derived(
    state === 'blocked' ? run?.rootCause : job && !neverRan(job) && !isAccepted ? job : undefined,
  );
  const lacksJob = $derived(detail && !isManual && (!run || !(run.rootCause ?? run.verdict).uid));
</script>

{#snippet attempt({ name, uid }: RunVerdict)}
  {#if uid}<a href={jobHref({ ns, name, uid })}>{name}</a>{:else}{name}{/if}
{/snippet}

<section class="card stack" data-tone={state ? STATES[state].tone : 'plain'} aria-label="Selected run">
  <div class="cluster spread">
    <div class="cluster title">
      <h2>{step?.name}, {longTime(own, step?.timeZone)}</h2>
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
        <AcceptButton {job} />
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
    {#if run.outdated}<OutdatedNotice outdated={run.outdated} />{/if}
    {#if run.rootCause}<RootCause {ns} root={run.rootCause} />{:else if run.verdict.why}<p>
        {#if !isSuccess}<strong>Cause:</strong>{/if}
        {sentence(printable(run.verdict.why))}
      </p>{/if}
    {#if run.cancelledAttempt}<p class="callout" data-tone="warn">
        <strong>Cancelled later attempt:</strong>
        {@render attempt(run.cancelledAttempt)}. This result stands.
      </p>{/if}
    {#if run.earlierSuccess}<p class="callout" data-tone="warn">
        <strong>Last success:</strong>
        {@render attempt(run.earlierSuccess)}, before this attempt.
      </p>{/if}
    <p class="muted">
      {[
        run.verdict.uid ? `Job ${run.verdict.name}` : 'No Job or record exists',
        isAccepted
          ? 'ran no code'
          : job && neverRan(job)
            ? 'never started'
            : seconds >= 0 && `ran for ${duration(seconds * 1000)}`,
        !isAccepted && job?.completions && job.completions > 1 && `${job.succeeded} of ${job.completions} succeeded`,
        run.attempts > 1 && `attempt ${run.attempt} of ${run.attempts}`,
        !isAccepted && describeCode(run, step?.code ?? ''),
        run.changes.length > 0 && `with ${printable(run.changes.join(', '))}`,
        total >= 0 && pipeline.steps.length > 1 && `all steps took ${duration(total * 1000)}`,
        inputTime(own) !== inputTime(own, step?.timeZone) && `your time: ${longTime(own)}`,
      ]
        .filter(Boolean)
        .join(' · ')}
    </p>
    {#if logged?.uid && pipeline.mayReadLogs}
      {#key `${logged.uid}/${run.failedPod}`}<LogTail
          {ns}
          name={logged.name}
          uid={logged.uid}
          pod={run.failedPod}
        />{/key}
    {/if}
  {:else if emptyTimes > 1}<p class="muted">
      No step has a known run for {count(emptyTimes)} scheduled times, beginning with this one.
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
