<script lang="ts">
  import type { JobPage } from '../../api/types.ts';
  import RunTime from '../../components/RunTime.svelte';
  import { splitAttempts } from '../../lib/attempts.ts';
  import { count, longTime, shortDateTime, UNKNOWN } from '../../lib/format.ts';
  import { queueHref } from '../../lib/routes.ts';
  import { neverRan, NO_BACKOFF_LIMIT } from '../../lib/states.ts';
  import { printable } from '../../lib/text.ts';
  import { session } from '../../state/session.svelte.ts';
  import Progress from '../jobs/Progress.svelte';
  import Expected from '../queues/Expected.svelte';
  import Attempts from './Attempts.svelte';
  import Download from './Download.svelte';

  const { page }: { page: JobPage } = $props();

  const job = $derived(page.job);
  const { attempts, namesakes } = $derived(splitAttempts(page.attempts, job.uid));
  const unstarted = $derived(job.state === 'waiting' && job.succeeded + job.failed === 0);
  const started = $derived(unstarted || neverRan(job) ? undefined : job.started);
</script>

{#snippet fact(label: string, value: string | undefined)}<div class={{ 'wide-only': !value }}>
    <dt>{label}</dt>
    <dd>{value ? printable(value) : UNKNOWN}</dd>
  </div>
{/snippet}

<section class="card" aria-label="Summary">
  <dl>
    <div>
      <dt>Progress</dt>
      <dd><Progress {job} /></dd>
    </div>
    <div>
      <dt>{unstarted ? 'Waiting for' : 'Duration'}</dt>
      <dd><RunTime run={unstarted ? { runningSince: job.created } : job} /></dd>
    </div>
    {#if job.queue}
      {const { name, clusterQueue, position, waiting, expectedStart } = $derived(job.queue)}
      <div>
        <dt>Queue</dt>
        <dd>
          {#if clusterQueue && session.me?.queues}<a href={queueHref(clusterQueue)}>{name}</a>{:else}{name}{/if}
        </dd>
      </div>
      {#if position}
        {@render fact('Position', `${count(position)} of ${count(waiting)}`)}
        <div>
          <dt>Expected start</dt>
          <dd>
            <Expected estimate={expectedStart} />
            {#if expectedStart}<span class="muted">(based on {expectedStart.basis})</span>{/if}
          </dd>
        </div>
      {/if}
    {/if}
    {#if job.scheduled}{@render fact('Scheduled for', longTime(job.scheduled, job.scheduledZone))}{/if}
    {@render fact(started ? 'Started' : 'Created', shortDateTime(started ?? job.created))}
    {#if job.ended}{@render fact('Ended', shortDateTime(job.ended))}{/if}
    {@render fact(
      'Failed Pods',
      count(job.failed) +
        ((page.backoffLimit ?? NO_BACKOFF_LIMIT) === NO_BACKOFF_LIMIT
          ? ''
          : ` (backoff limit ${count(page.backoffLimit)})`),
    )}
    {#if page.uploads.length > 0}
      <div>
        <dt>Code</dt>
        {#each new Set(page.uploads) as id (id)}
          {const short = $derived(id.replace('sha256:', '').slice(0, 12))}
          <dd><code title={id}>{short}</code> <Download {job} {id} file="{job.name}-code-{short}.tar" /></dd>
        {/each}
      </div>
    {/if}
    {#if job.changes}{@render fact('Changed for this run', job.changes.join(', '))}{/if}
    {@render fact('Started by', page.createdBy)}
  </dl>
  {#if attempts.length > 1}<Attempts label="Attempts" {attempts} current={job.uid} />{/if}
  {#if namesakes.length > 0}<Attempts label="Other Jobs with this name" attempts={namesakes} current={job.uid} />{/if}
</section>

<style>
  dl {
    display: flex;
    flex-wrap: wrap;
    justify-content: space-between;
    gap: var(--s2) var(--s5);
    padding: var(--s2) var(--s4);
    overflow-wrap: anywhere;
  }
  dt {
    color: var(--muted);
    font-size: var(--text-s);
  }
  @media (width < 760px) {
    dl {
      display: grid;
      grid-template-columns: 1fr 1fr;
      column-gap: var(--s4);
    }
  }
</style>
