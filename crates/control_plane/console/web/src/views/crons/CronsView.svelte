<script lang="ts">
  import type { CronsWindow } from '../../api/types.ts';
  import NamespaceSelect from '../../components/NamespaceSelect.svelte';
  import NoMatches from '../../components/NoMatches.svelte';
  import PageHeading from '../../components/PageHeading.svelte';
  import SearchBox from '../../components/SearchBox.svelte';
  import StateFilter from '../../components/StateFilter.svelte';
  import StateLabel from '../../components/StateLabel.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { counts } from '../../lib/grid.ts';
  import { FIRST_RANGE } from '../../lib/window.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import CronTable from './CronTable.svelte';

  let range = $state.raw(FIRST_RANGE);
  const live = new Live<CronsWindow>(
    'crons',
    () => router.params('ns', 'state', 'q'),
    () => ({ ...range }),
  );
  const page = $derived(live.value);
</script>

<PageHeading title="Schedules">
  <SearchBox placeholder="Filter by name" />
  <NamespaceSelect />
</PageHeading>
<StateFilter states={['failing', 'stuck', 'missed', 'waiting', 'active', 'paused']} counts={page?.counts} />
{#if !page}
  <Unavailable feed={live} what="the CronJobs" />
{:else if page.total > 0}
  <CronTable {page} filters={live.filters} bind:range />
  <ul class="cluster caption" aria-label="Legend">
    <li>Bars are durations. A CronJob’s name opens its pipeline.</li>
    {#each counts(page.rows.flatMap((cron) => cron.runs.map((run) => run.state))) as [state] (state)}
      {#if state !== 'succeeded'}<li><StateLabel {state} /></li>{/if}
    {/each}
  </ul>
{:else}
  <NoMatches
    what="CronJobs"
    hint="Create one, or convert a crontab with raftsman cron import."
    command="raftsman cron create hello --schedule '*/5 * * * *' --image busybox -- date"
  />
{/if}
