<script lang="ts">
  import type { QueuesWindow } from '../../api/types.ts';
  import NamespaceSelect from '../../components/NamespaceSelect.svelte';
  import NoMatches from '../../components/NoMatches.svelte';
  import PageHeading from '../../components/PageHeading.svelte';
  import Pager from '../../components/Pager.svelte';
  import SearchBox from '../../components/SearchBox.svelte';
  import StateFilter from '../../components/StateFilter.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import UpdateOrder from '../../components/UpdateOrder.svelte';
  import { Live } from '../../state/feed.svelte.ts';
  import { HeldOrder } from '../../state/heldOrder.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import QueueCard from './QueueCard.svelte';

  const ROWS = 60;

  const live = new Live<QueuesWindow>('queues', () => ({ ...router.params('ns', 'state', 'q', 'from'), rows: ROWS }));
  const page = $derived(live.value);
  const order = new HeldOrder(
    () => ({ page, filters: live.filters }),
    (queue) => queue.name,
  );
  const states = $derived(
    (['inactive', 'missing', 'held', 'draining', 'active'] as const).filter(
      (state) => state === 'held' || state === 'active' || page?.counts[state],
    ),
  );
</script>

<PageHeading title="Queues" about="Quota: used / own">
  <SearchBox placeholder="Filter by name" />
  <NamespaceSelect />
</PageHeading>
<StateFilter {states} counts={page?.counts} />
{#if !page}
  <Unavailable feed={live} what="the queues" />
{:else if page.rows.length > 0}
  <ul aria-label="Queues" {@attach order.attach}>
    {#each order.slots as slot (slot.key)}
      <li class={{ departed: slot.departed }} tabindex="-1" data-row><QueueCard queue={slot.row} /></li>
    {/each}
  </ul>
  <UpdateOrder {order} />
  <Pager {page} size={ROWS} />
{:else}
  <NoMatches
    what="queues"
    hint="A queue limits how many Jobs run at once, or how much they use. Create one, then pass --queue to job run."
    command="raftsman queue create nightly --jobs 1"
  />
{/if}

<style>
  ul {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(18rem, 1fr));
    gap: var(--s3);
  }
  li {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    border-radius: var(--radius);
    scroll-margin: var(--s5);
  }
</style>
