<!-- One Job, live or deleted, with its tabs. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import type { JobPage } from '../../api/types.ts';
  import Unavailable from '../../components/Unavailable.svelte';
  import { listHref, type JobTab } from '../../lib/routes.ts';
  import { printable } from '../../lib/text.ts';
  import { FIRST_RANGE } from '../../lib/window.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import { Parameters, setLookup } from '../../state/parameters.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import GraphView from '../graph/GraphView.svelte';
  import LogsView from '../logs/LogsView.svelte';
  import Details from './Details.svelte';
  import JobHeading from './JobHeading.svelte';
  import Overview from './Overview.svelte';

  const { ns, name, uid, tab }: { ns: string; name: string; uid: string; tab: JobTab } = $props();

  let range = $state.raw(FIRST_RANGE);
  // The server ignores the filters and the range of Pods while the page shows tasks.
  const view = $derived(router.param('view'));
  const live = new Live<JobPage>(
    'job',
    () => ({ ns, name, uid, ...(tab === 'overview' ? { view, ...router.params('state', 'q') } : {}) }),
    () => (tab === 'overview' ? { ...range } : { rows: 0, graph: tab === 'graph' || undefined }),
  );
  const page = $derived(live.value);
  // A new Job can take the name while the page is open.
  const shown = $derived(page?.job.uid);
  const parameters = $derived(new Parameters(shown ? untrack(() => page) : undefined));
  setLookup((index) => parameters.get(index));
  $effect(() => parameters.close.bind(parameters));
</script>

<svelte:head><title>{printable(name)}{tab === 'overview' ? '' : ` ${tab}`} · Raftsman</title></svelte:head>

<JobHeading {ns} {name} {uid} {tab} {page} />
{#if !page}
  <Unavailable feed={live} what="this Job">
    {#if live.error?.code === 404}
      <p>Its record may have expired. <a href={listHref('history', { ns, q: name })}>Search the history</a></p>
    {/if}
  </Unavailable>
{:else}
  <!-- The task table has its own warning. -->
  {#if parameters.error && !(tab === 'overview' && page.showsTasks)}<p class="muted">
      Cannot read the parameters of tasks: {printable(parameters.error)}
    </p>{/if}
  {#key page.job.uid}
    {#if tab === 'logs'}
      <LogsView {page} />
    {:else if tab === 'graph'}
      <GraphView job={page.job} graph={page.graph} busy={live.busy} />
    {:else if tab === 'details'}
      <Details {page} />
    {:else}
      <Overview {page} filters={live.filters} bind:range />
    {/if}
  {/key}
{/if}
