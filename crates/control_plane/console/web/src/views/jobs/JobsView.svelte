<script lang="ts">
  import type { JobsWindow } from '../../api/types.ts';
  import NamespaceSelect from '../../components/NamespaceSelect.svelte';
  import NoMatches from '../../components/NoMatches.svelte';
  import PageHeading from '../../components/PageHeading.svelte';
  import SearchBox from '../../components/SearchBox.svelte';
  import StateFilter from '../../components/StateFilter.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { plural } from '../../lib/format.ts';
  import { listHref } from '../../lib/routes.ts';
  import { printable } from '../../lib/text.ts';
  import { FIRST_RANGE } from '../../lib/window.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import BulkButton from './BulkButton.svelte';
  import CronFilter from './CronFilter.svelte';
  import JobTable from './JobTable.svelte';

  const STATES = ['failed', 'blocked', 'waiting', 'running', 'suspended', 'succeeded', 'skipped', 'cancelled'] as const;
  const RARE = ['replaced', 'repaired', 'paused'] as const;

  const filters = $derived({ ...router.params('ns', 'state', 'q', 'cron'), sort: router.param('sort') || 'state' });
  let range = $state.raw(FIRST_RANGE);
  const live = new Live<JobsWindow>(
    'jobs',
    () => filters,
    () => ({ ...range }),
  );
  const page = $derived(live.value);
</script>

{#snippet history()}
  <p class="muted">
    Looking for a deleted Job? <a href={listHref('history', router.params('ns', 'q', 'cron'))}>
      Search the history{filters.q && ` for “${printable(filters.q)}”`}
    </a>
  </p>
{/snippet}

<PageHeading title="Jobs" about="Currently in the cluster">
  <SearchBox placeholder="Filter name or cause" />
  <NamespaceSelect />
  <CronFilter />
</PageHeading>
<StateFilter states={[...STATES, ...RARE.filter((state) => page?.counts[state])]} counts={page?.counts} />
{#if !page}
  <Unavailable feed={live} what="the Jobs" />
{:else}
  {#if page.total > 0 && filters.state}
    <div class="cluster spread">
      <p class="muted">{plural(page.total, 'Job')} {page.total === 1 ? 'matches' : 'match'} these filters.</p>
      {#if page.total > 1}<BulkButton {filters} rows={page.rows} />{/if}
    </div>
  {/if}
  {#if page.total > 0}
    <JobTable {page} filters={live.filters} sort={filters.sort} bind:range />
    {@render history()}
  {:else}
    <NoMatches
      what="Jobs"
      hint="Start one, and it appears here at once."
      command="raftsman job run --image busybox -- echo hello"
      children={history}
    />
  {/if}
{/if}
