<!-- What a Job runs, and what has been reported about it. -->
<script lang="ts">
  import type { JobPage } from '../../api/types.ts';
  import { count } from '../../lib/format.ts';
  import { NO_BACKOFF_LIMIT } from '../../lib/states.ts';
  import { printable, shellWord } from '../../lib/text.ts';
  import Events from './Events.svelte';

  const { page }: { page: JobPage } = $props();
</script>

{#if page.cut.length > 0}<p>Too large for the record, and left out: {printable(page.cut.join(', '))}.</p>{/if}
<section class="stack">
  <h2>Settings</h2>
  <dl class="card">
    <dt>UID</dt>
    <dd><code>{page.job.uid}</code></dd>
    <dt>Completions</dt>
    <dd>{count(page.job.completions)}{page.indexed ? ', indexed' : ''}</dd>
    <dt>Parallelism</dt>
    <dd>{count(page.parallelism)}</dd>
    <dt>Backoff limit</dt>
    <dd>{page.backoffLimit === NO_BACKOFF_LIMIT ? 'Set per index' : count(page.backoffLimit)}</dd>
  </dl>
</section>
{#each page.containers as container (container.name)}
  <section class="stack">
    <h2>{container.init ? 'Init container' : 'Container'} {container.name}</h2>
    <dl class="card">
      <dt>Image</dt>
      <dd><code>{printable(container.image)}</code></dd>
      <dt>Command</dt>
      <dd>
        {#if container.command.length > 0}<pre>{printable(container.command.map(shellWord).join(' '))}</pre>{:else}That
          of the image{/if}
      </dd>
    </dl>
  </section>
{/each}
<Events events={page.events} deleted={page.job.deleted} />

<style>
  dl {
    display: grid;
    grid-template-columns: 6rem minmax(0, 1fr);
    align-items: baseline;
    gap: var(--s1) var(--s3);
    padding: var(--s3) var(--s4);
    overflow-wrap: anywhere;
  }
  dt {
    color: var(--muted);
  }
  pre {
    white-space: pre-wrap;
  }
</style>
