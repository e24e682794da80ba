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
  import { printable } from '../../lib/text.ts';
  import type { Range } from '../../lib/window.ts';
  import { clock } from '../../state/clock.svelte.ts';
  import RunBars from './RunBars.svelte';

  let { page, filters, range = $bindable() }: { page: CronsWindow; filters: string; range: Range } = $props();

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
        Next 24 hours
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
      {const needsRepair = $derived(cron.state === 'failing' || cron.state === 'missed')}
      {const last = $derived(cron.health ?? cron.runs.at(-1))}
      <div role="cell" class="state">
        <StateLabel state={cron.state === 'failing' && cron.health ? cron.health.state : cron.state} />
      </div>
      <div role="cell" class="cron">
        <p class="clip">
          <a class="name" href={pipelineHref(cron.ns, cron.name)}>{cron.name}</a>
          <span class="muted">{cron.ns}</span>
        </p>
        {#if last}
          {const { word, tone } = $derived(STATES[last.state])}
          <p class="caption two-lines">
            <a
              class={['last', { toned: tone === 'bad' }]}
              data-tone={tone}
              href={runHref(cron.ns, { cron: cron.name, ...last })}
              title={printable(cron.why)}
            >
              {[
                cron.state === 'failing' || cron.state === 'missed' ? '' : word,
                last.scheduled && scheduledTime(last.scheduled),
              ]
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
        <p class="caption clip">{printable(cron.timeZone ?? 'UTC')}</p>
      </div>
      <div role="cell" class="runs"><RunBars {cron} /></div>
      <div role="cell" class="next end">
        <Ago time={cron.next} />{#if cron.next}<p class="caption number wide-only">
            {weekday(cron.next)}
            {timeOfDay(cron.next, 'minute')}
            {zone(cron.next)}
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
    --columns: 5.25rem minmax(0, 3fr) 5.5rem 240px 6rem minmax(8.5rem, 1fr) 12.5rem;
  }
  .cron,
  .schedule {
    min-width: 0;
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
