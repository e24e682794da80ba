<script lang="ts">
  import type { NodesWindow } from '../../api/types.ts';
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
  import Findings from './Findings.svelte';
  import Meters from './Meters.svelte';
  import NodeCard from './NodeCard.svelte';

  const ROWS = 60;

  const live = new Live<NodesWindow>('nodes', () => ({ ...router.params('state', 'q', 'from'), rows: ROWS }));
  const page = $derived(live.value);
  const order = new HeldOrder(
    () => ({ page, filters: live.filters }),
    (node) => node.uid,
  );
</script>

<PageHeading title="Nodes" about="Resources: requested / allocatable">
  <SearchBox placeholder="Filter by name" />
</PageHeading>
{#if page?.findings?.length}<Findings findings={page.findings} />{/if}
<StateFilter states={['down', 'cordoned', 'ready']} counts={page?.counts} />
{#if !page}
  <Unavailable feed={live} what="the nodes" />
{:else if page.rows.length > 0}
  {#if (page.counts.ready ?? 0) > 1}<section class="card stack" aria-labelledby="totals">
      <h2 id="totals">All ready nodes</h2>
      <Meters {...page.totals} wide />
    </section>{/if}
  <ul aria-label="Nodes" {@attach order.attach}>
    {#each order.slots as slot (slot.key)}
      <li class={{ departed: slot.departed }} tabindex="-1" data-row><NodeCard node={slot.row} /></li>
    {/each}
  </ul>
  <UpdateOrder {order} />
  <Pager {page} size={ROWS} />
{:else}
  <NoMatches what="nodes" hint="Jobs wait until a machine joins the cluster." command="raftsman join-token create" />
{/if}

<style>
  section {
    gap: var(--s1);
    padding: var(--s2) var(--s4) var(--s3);
  }
  h2 {
    font-size: var(--text-m);
  }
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
