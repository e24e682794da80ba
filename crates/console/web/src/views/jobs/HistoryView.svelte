<script lang="ts">
  import { untrack } from 'svelte';
  import type { HistoryWindow } from '../../api/types.ts';
  import NamespaceSelect from '../../components/NamespaceSelect.svelte';
  import NoMatches from '../../components/NoMatches.svelte';
  import PageHeading from '../../components/PageHeading.svelte';
  import ParamSelect from '../../components/ParamSelect.svelte';
  import SearchBox from '../../components/SearchBox.svelte';
  import StateFilter from '../../components/StateFilter.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { plural } from '../../lib/format.ts';
  import { parseAge } from '../../lib/routes.ts';
  import { FIRST_RANGE } from '../../lib/window.ts';
  import { clock } from '../../state/clock.svelte.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import CronFilter from './CronFilter.svelte';
  import JobTable from './JobTable.svelte';

  const AGES = [
    ['', 'Any time'],
    ['1h', 'Last hour'],
    ['12h', 'Last 12 hours'],
    ['24h', 'Last 24 hours'],
    ['7d', 'Last 7 days'],
  ] as const;

  const age = $derived(router.param('since'));
  // A value that is not an age goes to the server as it is, which takes a time and rejects anything else.
  const since = $derived.by(() => {
    const milliseconds = parseAge(age);
    return milliseconds === undefined ? age : untrack(() => clock.now) - milliseconds;
  });
  let range = $state.raw(FIRST_RANGE);
  const live = new Live<HistoryWindow>(
    'history',
    () => ({ ...router.params('ns', 'state', 'q', 'cron'), since }),
    () => ({ ...range }),
  );
  const page = $derived(live.value);
</script>

<PageHeading title="History" about="Finished Jobs, including deleted Jobs">
  <SearchBox placeholder="Filter by name" />
  <NamespaceSelect />
  <ParamSelect param="since" label="Ended" options={[...AGES]} />
</PageHeading>
<div class="cluster spread">
  <div class="cluster">
    <StateFilter states={['failed', 'succeeded', 'cancelled']} look="words" />
    <CronFilter />
  </div>
  {#if page?.total}
    <p class="muted number">{plural(page.total, 'run')}</p>
  {/if}
</div>
{#if !page}
  <Unavailable feed={live} what="the history" />
{:else if page.total > 0}
  <JobTable {page} filters={live.filters} bind:range />
{:else}
  <NoMatches what="past runs" hint="A Job appears here when it ends, and stays after it is deleted." />
{/if}
