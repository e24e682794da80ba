<script lang="ts">
  import type { JobPage } from '../../api/types.ts';
  import RunTime from '../../components/RunTime.svelte';
  import { bytes, count, dateTime, duration, UNKNOWN } from '../../lib/format.ts';
  import { printable, shellWord } from '../../lib/text.ts';
  import Progress from '../jobs/Progress.svelte';

  const { page }: { page: JobPage } = $props();

  const job = $derived(page.job);
  const cpu = (milliseconds: number) => (milliseconds < 1000 ? `${milliseconds} ms` : duration(milliseconds));
</script>

{#snippet fact(label: string, value: string | undefined)}
  <div>
    <dt>{label}</dt>
    <dd class="number">{value ? printable(value) : UNKNOWN}</dd>
  </div>
{/snippet}

<section class="card" aria-label="Details">
  <dl>
    <div>
      <dt>Progress</dt>
      <dd><Progress {job} /></dd>
    </div>
    <div>
      <dt>Duration</dt>
      <dd><RunTime run={job} /></dd>
    </div>
    {@render fact(job.started ? 'Started' : 'Created', dateTime(job.started ?? job.created))}
    {#if job.ended}{@render fact('Ended', dateTime(job.ended))}{/if}
    {@render fact(
      'Failed Pods',
      count(job.failed) + (page.backoffLimit === undefined ? '' : ` (backoff limit ${count(page.backoffLimit)})`),
    )}
    {@render fact('Peak memory', page.peakMemoryBytes === undefined ? undefined : bytes(page.peakMemoryBytes))}
    {@render fact('CPU time', page.cpuMilliseconds === undefined ? undefined : cpu(page.cpuMilliseconds))}
    {@render fact('Started by', page.createdBy)}
  </dl>
  {#each page.containers as container (container.name)}
    {const command = $derived(printable(container.command.map(shellWord).join(' ')))}
    <details>
      <summary class="clip">
        <span class="caption">{container.init ? 'Init container' : 'Container'} {container.name}</span>
        <code>{printable(container.image)} <span class="muted">{command.slice(0, 200)}</span></code>
      </summary>
      <pre>{command || "The image's own command"}</pre>
    </details>
  {/each}
  {#if page.cut.length > 0}
    <p class="caption">Too large for the record, and left out: {printable(page.cut.join(', '))}.</p>
  {/if}
</section>

<style>
  dl {
    display: flex;
    flex-wrap: wrap;
    justify-content: space-between;
    gap: var(--s2) var(--s5);
    padding: var(--s3) var(--s4);
    overflow-wrap: anywhere;
  }
  dt {
    color: var(--muted);
    font-size: var(--text-s);
  }
  details,
  p {
    border-top: 1px solid var(--line);
  }
  summary,
  pre,
  p {
    padding: var(--s2) var(--s4);
  }
  summary {
    cursor: pointer;
  }
  summary .caption {
    margin-right: var(--s2);
  }
  pre {
    padding-top: 0;
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
  @media (width < 760px) {
    dl {
      display: grid;
      grid-template-columns: 1fr 1fr;
      column-gap: var(--s3);
    }
  }
</style>
