<script lang="ts">
  import type { Graph, JobRow } from '../../api/types.ts';
  import Notice from '../../components/Notice.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import { count, plural, shortDateTime } from '../../lib/format.ts';
  import { RUN_STATES, type State } from '../../lib/states.ts';
  import Diagram from './Diagram.svelte';

  const { job, graph, busy }: { job: JobRow; graph?: Graph; busy: boolean } = $props();

  const ORDER = [...RUN_STATES, 'missing'] as const;
  const states = $derived<State[]>(graph?.nodes.map((node) => node.job?.state ?? 'missing') ?? []);
  const engine = import('../../lib/graphLayout.ts');
</script>

{#snippet loading()}<Notice title="Loading the graph…" />{/snippet}

{#if !graph && busy}{@render loading()}{:else if !graph}<Notice
    title="The graph needs a role that allows listing Jobs"
  />
{:else if graph.edges.length === 0}
  <Notice title="No dependencies">
    <p class="muted">This Job depends on no other, and none depends on it. <code>spec.dependsOn</code> links Jobs.</p>
  </Notice>
{:else}
  <div class="cluster spread">
    <ul class="cluster">
      {#each ORDER.filter((state) => states.includes(state)) as state (state)}
        <li><StateLabel {state} /> <strong>{count(states.filter((other) => other === state).length)}</strong></li>
      {/each}
    </ul>
    <p class="muted">
      {#if job.scheduled}Scheduled for {shortDateTime(job.scheduled)}.&emsp;{/if}
      {#if graph.total > graph.nodes.length}
        {plural(graph.total, 'Job')} are connected, so only direct neighbours are shown.
      {/if}
      <span class="arrow" data-tone="plain">Met</span> <span class="arrow pending" data-tone="plain">Pending</span>
      <span class="arrow" data-tone="bad">Failed</span>
    </p>
  </div>
  {#await engine}
    {@render loading()}
  {:then { layout }}
    <Diagram {job} {graph} {layout} />
  {:catch}
    <Notice title="Could not load the graph">
      <button class="button" onclick={() => location.reload()}>Reload the page</button>
    </Notice>
  {/await}
{/if}

<style>
  ul {
    column-gap: var(--s4);
  }
  .arrow {
    margin-right: var(--s2);
    white-space: nowrap;
  }
  .arrow::before {
    content: '';
    display: inline-block;
    width: 20px;
    margin-right: 6px;
    border-top: 2px solid var(--fill);
    vertical-align: middle;
  }
  .pending::before {
    border-top-style: dashed;
  }
  .arrow[data-tone='bad']::before {
    border-top-style: dotted;
  }
</style>
