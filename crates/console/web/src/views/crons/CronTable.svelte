<script lang="ts">
  import type { CronRow, CronsWindow } from '../../api/types.ts';
  import ActionButton from '../../components/ActionButton.svelte';
  import Ago from '../../components/Ago.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import VirtualTable from '../../components/VirtualTable.svelte';
  import { actionsOf } from '../../lib/actions.ts';
  import { timeOfDay, zone } from '../../lib/format.ts';
  import { jobHref, listHref } from '../../lib/routes.ts';
  import { position } from '../../lib/scale.ts';
  import { printable } from '../../lib/text.ts';
  import type { Range } from '../../lib/window.ts';
  import { clock } from '../../state/clock.svelte.ts';
  import RunBars from './RunBars.svelte';

  let { page, filters, range = $bindable() }: { page: CronsWindow; filters: string; range: Range } = $props();

  const weekday = new Intl.DateTimeFormat('en', { weekday: 'short' });
  const HOUR = 3_600_000;
  const minute = $derived(Math.floor(clock.now / 60_000) * 60_000);
  const day = $derived({ from: minute, to: minute + 24 * HOUR });
  /** The next four of midnight, 06:00, noon and 18:00, in local time. */
  const quarters = $derived.by(() => {
    const now = new Date(minute);
    const first = (Math.floor(now.getHours() / 6) + 1) * 6;
    return [0, 6, 12, 18].map((hours) => +new Date(now.getFullYear(), now.getMonth(), now.getDate(), first + hours));
  });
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
    heights={{ wide: 3.5, narrow: 7.5 }}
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
      {const failed = $derived(cron.runs.findLast((run) => run.state === 'failed'))}
      {const last = $derived(cron.state === 'failing' ? failed : cron.runs.at(-1))}
      <div role="cell" class="state"><StateLabel state={cron.state} /></div>
      <div role="cell" class="cron">
        <p class="clip">
          <a class="name" href={listHref('history', { ns: cron.ns, cron: cron.name })}>{cron.name}</a>
          <span class="muted">{cron.ns}</span>
        </p>
        {#if last}
          <p class="caption clip">
            {#if cron.state === 'failing' && cron.why}
              <a class="toned last" data-tone="bad" href={jobHref({ ...cron, ...last })} title={printable(cron.why)}>
                Failed <Ago time={last.ended} />: {printable(cron.why)}
              </a>
            {:else}
              <a class="last" href={jobHref({ ...cron, ...last })}>Last run <Ago time={last.started} /></a>
            {/if}
            <a hidden href={jobHref({ ...cron, ...last }, 'logs')} aria-keyshortcuts="o">Logs</a>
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
            {weekday.format(cron.next)}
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
        {#each actionsOf(cron) as action (action)}
          <ActionButton {action} target={cron} look={action === 'run' ? 'small' : 'small quiet'} />
        {/each}
      </div>
    {/snippet}
  </VirtualTable>
</div>

<style>
  .crons {
    --head: 2.75rem;
    --columns: 4.5rem minmax(0, 4fr) 6.5rem minmax(0, 3fr) 6.5rem minmax(0, 3fr) 8.5rem;
  }
  .cron,
  .schedule {
    min-width: 0;
  }
  .name {
    margin-right: var(--s1);
  }
  .last:not(.toned, :hover) {
    color: inherit;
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
    gap: var(--s1);
  }
  @media (width < 1100px) {
    .crons {
      --columns: 4.5rem minmax(0, 1fr) 6rem 120px 6.5rem 8.5rem;
    }
    .day {
      display: none;
    }
  }
  @media (width < 760px) {
    .crons {
      --columns: minmax(0, 1fr) 4rem 4.5rem;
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
