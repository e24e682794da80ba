<script lang="ts">
  import type { CronRow, CronsWindow } from '../../api/types.ts';
  import ActionButton from '../../components/ActionButton.svelte';
  import Ago from '../../components/Ago.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import VirtualTable from '../../components/VirtualTable.svelte';
  import { actionsOf } from '../../lib/actions.ts';
  import { nextQuarters, scheduledTime, timeOfDay, weekday, zone } from '../../lib/format.ts';
  import { isProblem } from '../../lib/grid.ts';
  import { jobHref, pipelineHref, runHref } from '../../lib/routes.ts';
  import { position } from '../../lib/scale.ts';
  import { STATES } from '../../lib/states.ts';
  import { conditions } from '../../lib/steps.ts';
  import { printable } from '../../lib/text.ts';
  import type { Range } from '../../lib/window.ts';
  import { clock } from '../../state/clock.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import RunBars from './RunBars.svelte';

  let { page, filters, range = $bindable() }: { page: CronsWindow; filters: string; range: Range } = $props();

  /** Neighbouring rows may then belong to different pipelines. */
  const isFiltered = $derived(Boolean(router.param('state') || router.param('q')));
  const HOUR = 3_600_000;
  const minute = $derived(Math.floor(clock.now / 60_000) * 60_000);
  const day = $derived({ from: minute, to: minute + 24 * HOUR });
  const quarters = $derived(nextQuarters(minute));
  const lines = (times: number[]) => times.map((time) => `M${position(day, time)},0v1`).join('');
  const upcoming = ({ upcoming: times }: CronRow) =>
    times.length === 0
      ? 'No runs'
      : `Runs at ${times
          .slice(0, 6)
          .map((time) => timeOfDay(time, 'minute'))
          .join(', ')}${times.length > 6 ? ' and later' : ''}`;
</script>

<div class="crons">
  <VirtualTable
    label="CronJobs"
    {page}
    {filters}
    bind:range
    key={(cron) => cron.uid}
    heights={{ wide: 4, narrow: 8.5 }}
  >
    {#snippet head()}
      <div role="columnheader">State</div>
      <div role="columnheader">CronJob</div>
      <div role="columnheader">Schedule</div>
      <div role="columnheader">Last 30 runs</div>
      <div role="columnheader" class="end">Next run</div>
      <div role="columnheader" class="day axis">
        Next 24 hours, {zone(minute)}
        {#each quarters.filter((time) => Math.abs(position(day, time) - 50) < 45) as time (time)}
          <span class="tick number" aria-hidden="true" style:left="{position(day, time)}%">
            {timeOfDay(time, 'minute')}
          </span>
        {/each}
      </div>
      <div role="columnheader"><span class="hidden">Actions</span></div>
    {/snippet}
    {#snippet cells(cron: CronRow)}
      {const open = $derived(cron.runs.filter((run) => isProblem(run.state)).length)}
      {const needsRepair = $derived(STATES[cron.state].tone === 'bad')}
      {const last = $derived(cron.health ?? cron.runs.at(-1))}
      <div role="cell" class="state">
        <StateLabel state={cron.state === 'failing' && cron.health ? cron.health.state : cron.state} />
      </div>
      <div
        role="cell"
        class={[
          'cron',
          cron.pipeline &&
            !isFiltered && {
              step: true,
              follows: cron.pipeline.position > 0,
              leads: cron.pipeline.position < cron.pipeline.steps - 1,
            },
        ]}
      >
        <p class="clip">
          <a class="name" href={pipelineHref(cron.ns, cron.name)}>{cron.name}</a>
          <span class="muted">{cron.ns}</span>
          {#if cron.pipeline?.position === 0}<span class="tag">pipeline of {cron.pipeline.steps} steps</span>{/if}
          {#if cron.after.length > 0}<span class="caption" title={conditions(cron.after)}>
              · {conditions(cron.after)}
            </span>{/if}
        </p>
        {#if cron.heldBy}<p class="caption two-lines">Cannot start until {cron.heldBy} runs again</p>{:else if last}
          {const { word, tone } = $derived(STATES[cron.state === 'stuck' ? 'stuck' : last.state])}
          <p class="caption two-lines">
            <a
              class={['last', { toned: tone === 'bad' || last.state === 'outdated' }]}
              data-tone={tone}
              href={runHref(cron.ns, { cron: cron.name, ...last })}
              title={printable(cron.why)}
            >
              {[needsRepair ? '' : word, last.scheduled && scheduledTime(last.scheduled, cron.timeZone)]
                .filter(Boolean)
                .join(' ')}{cron.why && `: ${printable(cron.why)}`}
            </a>
            {#if open > 0 && !needsRepair}· {open} earlier not repaired{/if}
            {#if last.uid}<a hidden href={jobHref({ ...cron, ...last }, 'logs')} aria-keyshortcuts="o">Logs</a>{/if}
          </p>
        {/if}
      </div>
      <div role="cell" class="schedule">
        <p class="clip" title={printable(cron.schedule)}><code>{printable(cron.schedule)}</code></p>
        <p class="caption clip">{printable(cron.timeZone)}</p>
      </div>
      <div role="cell" class="runs"><RunBars {cron} /></div>
      <div role="cell" class="next end">
        <Ago time={cron.next} />{#if cron.next}<p class="caption number wide-only">
            {weekday(cron.next, cron.timeZone)}
            {timeOfDay(cron.next, 'minute', cron.timeZone)}
            {zone(cron.next, cron.timeZone)}
          </p>{/if}
      </div>
      <div role="cell" class="day" title={upcoming(cron)}>
        <svg viewBox="0 0 100 1" preserveAspectRatio="none" role="img" aria-label={upcoming(cron)}>
          <path class="grid" d={lines(quarters)} />
          <path d={lines(cron.upcoming)} />
        </svg>
      </div>
      <div role="cell" class="actions">
        {#if needsRepair}<a class="button small" href={pipelineHref(cron.ns, cron.name)}>Inspect</a>{/if}
        {#each actionsOf(cron) as action (action)}
          <ActionButton {action} target={cron} look={action === 'run' && !needsRepair ? 'small' : 'small quiet'} />
        {/each}
      </div>
    {/snippet}
  </VirtualTable>
</div>

<style>
  .crons {
    --head: 2.75rem;
    --columns: 5.25rem minmax(0, 3fr) 5.5rem 210px 7rem minmax(9.5rem, 1fr) 12.5rem;
  }
  .cron,
  .schedule {
    min-width: 0;
  }
  /* A line through the rows joins the steps of a pipeline. */
  .step {
    position: relative;
    padding-left: var(--s5);
  }
  .step::before,
  .step::after {
    content: '';
    position: absolute;
    background: var(--accent);
  }
  .step::before {
    inset: 10px auto calc(100% - 10px) 4px;
    width: 2px;
  }
  .follows::before {
    top: calc(-1 * var(--row));
  }
  .leads::before {
    bottom: calc(-1 * var(--row));
  }
  .step::after {
    top: 5px;
    left: 0;
    width: 10px;
    height: 10px;
    border-radius: 50%;
  }
  .name {
    margin-right: var(--s1);
  }
  .last:not(.toned) {
    color: inherit;
  }
  .last:not(:hover) {
    text-decoration: none;
  }

  .next {
    white-space: nowrap;
  }
  .axis {
    position: relative;
    height: 2.125rem;
    white-space: nowrap;
  }
  .tick {
    position: absolute;
    bottom: 0;
    translate: -50%;
    font-size: 0.6875rem;
    font-weight: 400;
    line-height: 1rem;
  }
  svg {
    display: block;
    width: 100%;
    height: 14px;
    overflow: visible;
    border-radius: 2px;
    background: var(--sunken);
  }
  path {
    stroke: var(--accent);
    stroke-width: 2;
    vector-effect: non-scaling-stroke;
  }
  .grid {
    stroke: var(--line-strong);
    stroke-width: 0.5;
  }
  .actions {
    display: flex;
    justify-content: end;
    gap: var(--s1);
  }
  @media (width < 1280px) {
    .crons {
      --columns: 5.25rem minmax(0, 1fr) 6rem min(24%, 300px) 6.5rem 12.5rem;
    }
    .day {
      display: none;
    }
  }
  @media (width < 760px) {
    .crons {
      --columns: minmax(0, 1fr) 7rem 5.25rem;
      --areas: 'cron cron state' 'schedule next next' 'runs actions actions';
    }
    .state {
      grid-area: state;
      align-self: start;
      text-align: right;
    }
    .cron {
      grid-area: cron;
    }
    .step::before {
      display: none;
    }
    .schedule {
      display: flex;
      grid-area: schedule;
      align-items: baseline;
      gap: var(--s2);
      margin-bottom: var(--s1);
    }
    .next {
      grid-area: next;
    }
    .next::before {
      content: 'Next ';
      color: var(--muted);
    }
    .runs {
      grid-area: runs;
    }
    .actions {
      grid-area: actions;
      justify-content: end;
    }
  }
</style>
