<script lang="ts">
  import type { JobRow, JobsWindow } from '../../api/types.ts';
  import ActionButton from '../../components/ActionButton.svelte';
  import Ago from '../../components/Ago.svelte';
  import RunTime from '../../components/RunTime.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import VirtualTable from '../../components/VirtualTable.svelte';
  import { count, dateTime, scheduledTime, zone } from '../../lib/format.ts';
  import { beyondQueue } from '../../lib/queues.ts';
  import { jobHref, pipelineHref } from '../../lib/routes.ts';
  import { hasEnded, isQueued, runTime, STATES } from '../../lib/states.ts';
  import { printable } from '../../lib/text.ts';
  import type { Range } from '../../lib/window.ts';
  import { router } from '../../state/router.svelte.ts';
  import { narrow } from '../../state/screen.ts';
  import Expected from '../queues/Expected.svelte';
  import Progress from './Progress.svelte';

  interface Props {
    page: JobsWindow;
    filters: string;
    range: Range;
    /** The order of live Jobs. The history has none to choose: it is by end time. */
    sort?: string;
  }
  let { page, filters, range = $bindable(), sort }: Props = $props();

  // The column stays once it has appeared, so that scrolling does not move the others back and forth.
  let hasScheduled = $state(false);
  $effect.pre(() => {
    if (page.rows.some((job) => job.scheduled)) hasScheduled = true;
  });
</script>

{#snippet sortable(label: string, first: string, align = '')}
  {const field = $derived(first.replace('-', ''))}
  {const order = $derived(sort === field ? 'ascending' : sort === `-${field}` ? 'descending' : undefined)}
  {const next = $derived(order ? (order === 'ascending' ? `-${field}` : field) : first)}
  <div role="columnheader" class={align} aria-sort={order}>
    {#if sort && !narrow.current}<a class="sort" href={router.with({ sort: next })}>{label}</a>{:else}{label}{/if}
  </div>
{/snippet}

<div class={['jobs', { scheduled: hasScheduled }]}>
  <VirtualTable label="Jobs" {page} {filters} bind:range key={(job) => job.uid} heights={{ wide: 2.375, narrow: 4.75 }}>
    {#snippet head()}
      {@render sortable('State', 'state')}
      {@render sortable('Job', 'name')}
      <div role="columnheader" class="roomy">Namespace</div>
      {#if hasScheduled}<div role="columnheader" class="roomy">Scheduled for</div>{/if}
      <div role="columnheader">Cause</div>
      <div role="columnheader" class="roomy">Progress</div>
      {@render sortable('Duration', '-duration', 'end')}
      {@render sortable(sort ? 'Created' : 'Ended', '-created', 'end')}
      <div role="columnheader"><span class="hidden">Actions</span></div>
    {/snippet}
    {#snippet cells(job: JobRow)}
      {const settled = $derived(job.state === 'repaired' || job.retriedAs?.state === 'succeeded')}
      <div role="cell" class={['state', { calm: settled || isQueued(job) }]}><StateLabel state={job.state} /></div>
      <div role="cell" class="job">
        <!-- The runs of a CronJob differ at the end of their names, so a long name loses its middle. -->
        {const cut = $derived(job.name.length > 20 ? job.name.length - 6 : job.name.length)}
        <a class="name" href={jobHref(job)} title="{job.ns}/{job.name}" aria-label={job.name}>
          <span class="clip">{job.name.slice(0, cut)}</span>{job.name.slice(cut)}
        </a>
        {#if job.deleted}<span class="tag">deleted</span>{/if}
      </div>
      <div role="cell" class="ns muted clip roomy">{job.ns}</div>
      {#if hasScheduled}
        <div role="cell" class="when number clip roomy">
          {#if job.scheduled && job.cron}
            <a
              href={pipelineHref(job.ns, job.cron, job.scheduled)}
              title="{dateTime(job.scheduled, job.scheduledZone)}: show in the pipeline"
            >
              {scheduledTime(job.scheduled, job.scheduledZone)}
              <span class="caption">{zone(job.scheduled, job.scheduledZone)}</span>
            </a>
          {/if}
        </div>
      {/if}
      <div role="cell" class={['why clip', { muted: job.retriedAs }]} title={printable(job.why)}>
        {#if job.retriedAs}
          <a class="toned" data-tone={STATES[job.retriedAs.state].tone} href={jobHref({ ...job, ...job.retriedAs })}>
            {job.state === 'succeeded' ? 'Rerun' : 'Retry'}
            {STATES[job.retriedAs.state].word.toLowerCase()}
          </a>{job.why && ' ·'}
        {/if}
        {#if job.changes}<span class="tag">with {printable(job.changes.join(', '))}</span>{/if}
        {#if job.queue?.position}
          {const rest = $derived(beyondQueue(job.why))}
          <strong class="number">#{count(job.queue.position)}</strong>
          in {job.queue.name}{#if job.queue.expectedStart}, starts <Expected estimate={job.queue.expectedStart} />{/if}
          {rest && `· ${printable(rest)}`}
        {:else if job.queue && !job.why}
          <span class="muted">queue {job.queue.name}</span>
        {:else}
          {printable(job.onlySuspended ? '' : job.why)}
        {/if}
      </div>
      <div role="cell" class="progress roomy"><Progress {job} /></div>
      <div role="cell" class={['duration end', { 'wide-only': runTime(job, 0) === undefined }]}>
        <span class="narrow-only">{hasEnded(job.state) ? 'ran' : 'for'}</span>
        <RunTime run={job} />
      </div>
      <div role="cell" class="age muted end">
        {#if narrow.current && job.scheduled}
          for {scheduledTime(job.scheduled, job.scheduledZone)}
        {:else}
          <span class="narrow-only">{sort ? 'created' : 'ended'}</span>
          <Ago time={sort ? job.created : job.ended} />
        {/if}
      </div>
      <div role="cell" class="actions">
        {#if job.actions.retry && !settled && job.state !== 'skipped'}<ActionButton
            action="retry"
            target={job}
            look="small"
          />{/if}
        <a
          class={[
            'button small quiet',
            { unlikely: job.rootCause || (job.state === 'waiting' && job.failed + job.succeeded === 0) },
          ]}
          href={jobHref(job, 'logs')}
          aria-keyshortcuts="o"
        >
          Logs
        </a>
      </div>
    {/snippet}
  </VirtualTable>
</div>

<style>
  .jobs {
    --columns: 6rem minmax(0, 2fr) 5.5rem minmax(0, 3fr) 6.5rem 4rem 4rem 6.5rem;
  }
  @media (width >= 1100px) {
    .scheduled {
      --columns: 6rem minmax(0, 3fr) 4.5rem 8.75rem minmax(0, 5fr) 5.5rem 3.75rem 3.5rem 6.5rem;
    }
  }
  .when a {
    color: inherit;
    text-decoration-color: var(--line-strong);
  }
  .name {
    display: flex;
    min-width: 0;
    white-space: nowrap;
  }
  .calm {
    filter: grayscale(1);
  }
  .unlikely {
    display: none;
  }
  .sort {
    color: inherit;
    text-decoration: none;
  }
  .sort:hover,
  [aria-sort] {
    color: var(--text);
  }
  [aria-sort='ascending'] a::after {
    content: ' ↑' / '';
  }
  [aria-sort='descending'] a::after {
    content: ' ↓' / '';
  }
  [role='columnheader'] {
    white-space: nowrap;
  }
  .job,
  .actions {
    display: flex;
    align-items: center;
    gap: 6px;
    min-width: 0;
  }
  .actions {
    justify-content: end;
    gap: var(--s1);
  }
  @media (760px <= width < 1100px) {
    .jobs {
      --columns: 6rem minmax(0, 3fr) minmax(0, 4fr) 4rem 4rem 6.5rem;
    }
    .roomy {
      display: none;
    }
  }
  @media (width < 760px) {
    .jobs {
      --columns: auto minmax(0, 1fr) auto auto;
      --areas: 'job job job state' 'why why why why' 'ns progress duration age';
    }
    .state {
      grid-area: state;
      text-align: right;
    }
    .job {
      grid-area: job;
    }
    .why {
      grid-area: why;
    }
    .ns {
      grid-area: ns;
      max-width: 4.5rem;
    }
    .progress {
      grid-area: progress;
      --track: none;
    }
    .duration {
      grid-area: duration;
    }
    .age {
      grid-area: age;
    }
    .ns,
    .progress,
    .duration,
    .age {
      color: var(--muted);
      font-size: var(--text-s);
    }
    .progress {
      display: flex;
    }
    :is(.progress, .duration:not(.wide-only) + .age)::before {
      content: '·' / '';
      margin-right: var(--s2);
    }
    .actions,
    .when {
      display: none;
    }
    /* The whole row is the link. */
    .name::after {
      content: '';
      position: absolute;
      inset: 0;
    }
  }
</style>
