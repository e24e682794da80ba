<!-- A pipeline's name, schedule and next run, and the actions on all of its steps. -->
<script lang="ts">
  import type { Pipeline } from '../../api/types.ts';
  import Ago from '../../components/Ago.svelte';
  import { ACTIONS } from '../../lib/actions.ts';
  import { longTime } from '../../lib/format.ts';
  import { listHref } from '../../lib/routes.ts';
  import { pipelineName } from '../../lib/steps.ts';
  import { printable } from '../../lib/text.ts';
  import { overlay } from '../../state/overlay.svelte.ts';

  const { ns, name, pipeline, onbackfill }: { ns: string; name: string; pipeline?: Pipeline; onbackfill: () => void } =
    $props();

  const FORBIDDEN = 'Your role does not allow this';
  const LABELS = [
    ['run', 'Run pipeline'],
    ['pause', 'Pause pipeline'],
    ['unpause', 'Resume pipeline'],
  ] as const;

  const steps = $derived(pipeline?.steps ?? []);
  const first = $derived(steps[0]);
  const differ = $derived(steps.some((step) => step.schedule !== first?.schedule || step.timeZone !== first.timeZone));
  const paused = $derived(steps.filter((step) => step.paused).length);
  const next = $derived(Math.min(...steps.map((step) => step.next ?? Infinity)));
  const mayBackfill = $derived(steps.find((step) => step.name === name)?.actions.run);

  /** Dependents are paused first and started last, so that none is left waiting for a run that does not come. */
  function targetsOf(action: (typeof LABELS)[number][0]) {
    const targets = steps.filter((step) => action in step.actions).map((step) => ({ ns, ...step }));
    return action === 'pause' ? targets.reverse() : targets;
  }
</script>

<div>
  <nav class="crumbs muted" aria-label="Breadcrumb">
    <a href={listHref('crons')}>All schedules</a> / <a href={listHref('crons', { ns })}>{printable(ns)}</a>
  </nav>
  <div class="cluster spread">
    <h1>{printable(steps.length > 1 ? `Pipeline ${pipelineName(steps)}` : `CronJob ${name}`)}</h1>
    {#if pipeline}
      <div class="cluster">
        {#each pipeline.omittedSteps > 0 ? [] : LABELS as [action, label] (action)}
          {const targets = $derived(targetsOf(action))}
          {const allowed = $derived(targets.every((step) => step.actions[action]))}
          {#if targets.length > 0}
            <button
              class="button"
              disabled={!allowed}
              title={allowed ? undefined : FORBIDDEN}
              onclick={() => (overlay.proposal = { action, targets, isChain: true })}
            >
              {steps.length > 1 ? label : ACTIONS[action].label}
            </button>
          {/if}
        {/each}
        <button class="button" disabled={!mayBackfill} title={mayBackfill ? undefined : FORBIDDEN} onclick={onbackfill}>
          Backfill…
        </button>
      </div>
    {/if}
  </div>
  {#if first}
    <p class="muted" style:margin-top="var(--s1)">
      <code>{printable(first.schedule)}</code>
      {printable(first.timeZone)}{differ ? ` for ${first.name}; other steps differ` : ''}
      {#if paused > 0}· <strong>
          {paused < steps.length ? `${paused} of ${steps.length} steps paused` : 'Paused'}
        </strong>{/if}
      {#if next < Infinity}· Next run <Ago time={next} />, {longTime(next, first.timeZone)}{/if}
    </p>
  {/if}
</div>
