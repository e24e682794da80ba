<script lang="ts">
  import { untrack } from 'svelte';
  import type { JobsWindow } from '../../api/types.ts';
  import NamespaceSelect from '../../components/NamespaceSelect.svelte';
  import NoMatches from '../../components/NoMatches.svelte';
  import PageHeading from '../../components/PageHeading.svelte';
  import ParamInput from '../../components/ParamInput.svelte';
  import ParamSelect from '../../components/ParamSelect.svelte';
  import SearchBox from '../../components/SearchBox.svelte';
  import StateFilter from '../../components/StateFilter.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { parseTime, plural } from '../../lib/format.ts';
  import { listHref, parseAge } from '../../lib/routes.ts';
  import { printable } from '../../lib/text.ts';
  import { FIRST_RANGE } from '../../lib/window.ts';
  import { clock } from '../../state/clock.svelte.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import { displayZone } from '../../state/zone.svelte.ts';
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
  const dates = $derived.by(() => {
    const { start, end, by } = router.params('start', 'end', 'by');
    // The server compares a scheduled date with each run's local date.
    const tz = by === 'scheduled' ? 'UTC' : undefined;
    // An invalid date goes to the server, which rejects it. Nothing has ended before 1970.
    const [first, last] = [parseTime(start, 'first', tz) ?? start, parseTime(end, 'last', tz) ?? end].map((time) =>
      typeof time === 'number' ? Math.max(0, time) : time,
    );
    if (by === 'scheduled')
      return { since, sort: by, scheduledSince: first, scheduledUntil: last, local: !displayZone.utc };
    return { since: first && since ? Math.max(Number(first), Number(since)) : first || since, until: last };
  });
  let expanded = $state(false);
  const inUse = $derived(['label', 'cause', 'start', 'end'].map((name) => router.param(name)).filter(Boolean));
  let range = $state.raw(FIRST_RANGE);
  const live = new Live<JobsWindow>(
    'history',
    () => ({ ...router.params('ns', 'state', 'q', 'cron', 'label', 'cause'), ...dates }),
    () => ({ ...range }),
  );
  const page = $derived(live.value);
</script>

<PageHeading title="History" about="Finished Jobs, including deleted Jobs">
  <SearchBox placeholder="Filter name or cause" />
  <NamespaceSelect />
  <ParamSelect param="since" label="Ended" options={[...AGES]} />
</PageHeading>
<button class="button narrow-only" aria-expanded={expanded} onclick={() => (expanded = !expanded)}>
  <span class="clip">{inUse.length > 0 ? `Filters: ${printable(inUse.join(', '))}` : 'Label, cause and dates'}</span>
</button>
<div class={['cluster filters', { 'wide-only': !expanded }]}>
  <ParamInput param="label" label="Label" example="e.g. team=data" />
  <ParamInput param="cause" label="Cause" example="e.g. OOMKilled" />
  <div class="cluster">
    <ParamSelect
      param="by"
      label="Order and filter by"
      options={[
        ['', 'Ended'],
        ['scheduled', 'Scheduled'],
      ]}
    />
    <ParamInput param="start" label="from" type="date" />
    <ParamInput param="end" label="to" type="date" />
  </div>
</div>
<div class="cluster spread">
  <div class="cluster">
    <StateFilter states={['failed', 'blocked', 'replaced', 'succeeded', 'skipped', 'cancelled']} look="words" />
    <CronFilter />
  </div>
  {#if page?.total}
    <p class="muted number">
      {plural(page.total, 'Job')}. Missed and rejected runs are under
      <a href={listHref('crons', router.params('ns'))}>Schedules</a>.
    </p>
  {/if}
</div>
{#if !page}
  <Unavailable feed={live} what="the history" />
{:else if page.total > 0}
  <JobTable {page} filters={live.filters} bind:range />
{:else}
  <NoMatches what="past runs" hint="A Job appears here when it ends, and stays after it is deleted." />
{/if}

<style>
  .filters {
    column-gap: var(--s5);
  }
  @media (width < 760px) {
    .filters :global(:is(label, select)) {
      flex: 1 0 100%;
    }
    .filters :global(label span) {
      width: 2.5rem;
    }
    .filters :global(input) {
      flex: 1;
    }
  }
</style>
