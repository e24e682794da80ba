<!-- The frame of every view: navigation, connection state, keys and dialogs. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import Notice from '../components/Notice.svelte';
  import { connection } from '../state/feed.svelte.ts';
  import { keys, moveFocus } from '../state/keys.svelte.ts';
  import { overlay } from '../state/overlay.svelte.ts';
  import { router } from '../state/router.svelte.ts';
  import CronsView from '../views/crons/CronsView.svelte';
  import JobView from '../views/job/JobView.svelte';
  import HistoryView from '../views/jobs/HistoryView.svelte';
  import JobsView from '../views/jobs/JobsView.svelte';
  import NodesView from '../views/nodes/NodesView.svelte';
  import QueuesView from '../views/queues/QueuesView.svelte';
  import QueueView from '../views/queues/QueueView.svelte';
  import UsageView from '../views/usage/UsageView.svelte';
  import ActionDialog from './ActionDialog.svelte';
  import HelpDialog from './HelpDialog.svelte';
  import Toast from './Toast.svelte';
  import TopBar from './TopBar.svelte';

  let main: HTMLElement;
  const route = $derived(router.route);
  const uid = $derived(router.param('uid'));

  // The pipeline view is fetched when it is first shown, which keeps the first load small.
  let pipelineModule = $state.raw<typeof import('../views/pipeline/PipelineView.svelte') | 'failed'>();
  const awaitsView = $derived(route.view === 'pipeline' && !pipelineModule);
  const busy = $derived(connection.busy || awaitsView);
  $effect(() => {
    if (!awaitsView) return;
    import('../views/pipeline/PipelineView.svelte').then(
      (module) => (pipelineModule = module),
      () => (pipelineModule = 'failed'),
    );
  });

  // A new view starts at its top, and the keyboard starts in it.
  $effect(() => {
    void [router.pathname, uid];
    scrollTo(0, 0);
    main.focus({ preventScroll: true });
  });
  $effect(() => {
    void router.search;
    if (busy) return;
    if (router.savedScroll) scrollTo(0, router.savedScroll);
    router.savedScroll = 0;
    // The log view draws its rows after it has measured itself.
    if (keys.wantsRow && !untrack(() => moveFocus(null, 1))) setTimeout(() => moveFocus(null, 1), 200);
    keys.wantsRow = false;
  });
  $effect(() => () => (overlay.proposal = overlay.toast = undefined));
</script>

<svelte:window onkeydown={(event) => keys.handle(event)} />

<TopBar onskip={() => main.focus()} />
<main bind:this={main} class={['page', { stale: connection.lost }]} tabindex="-1" aria-busy={busy}>
  {#if route.view === 'job'}
    {#key `${route.ns}/${route.name}/${uid}`}
      <JobView ns={route.ns} name={route.name} {uid} tab={route.tab} />
    {/key}
  {:else if route.view === 'jobs'}
    <JobsView />
  {:else if route.view === 'history'}
    <HistoryView />
  {:else if route.view === 'crons'}
    <CronsView />
  {:else if route.view === 'pipeline'}
    {#if pipelineModule === 'failed'}
      <Notice title="This page could not be loaded">
        <button class="button" onclick={() => location.reload()}>Reload</button>
      </Notice>
    {:else if pipelineModule}
      {#key `${route.ns}/${route.name}`}<pipelineModule.default ns={route.ns} name={route.name} />{/key}
    {/if}
  {:else if route.view === 'nodes'}
    <NodesView />
  {:else if route.view === 'queues'}
    <QueuesView />
  {:else if route.view === 'queue'}
    {#key route.name}<QueueView name={route.name} />{/key}
  {:else if route.view === 'usage'}
    <UsageView />
  {:else}
    <h1>Page not found</h1>
    <Notice title="The console has no page at this address"><a href="/ui/jobs">Go to the Jobs</a></Notice>
  {/if}
</main>
{#if overlay.proposal}<ActionDialog proposal={overlay.proposal} />{/if}
{#if overlay.help}<HelpDialog />{/if}
<Toast />

<style>
  .stale {
    filter: grayscale(1);
  }
</style>
