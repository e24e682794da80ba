<!--
  A table of any length that scrolls with the page. It holds only the window that the server has sent, and asks for
  another through `range`. While the pointer or the focus is in it, rows keep their places.

  The parent lays out the cells with the custom properties `--columns` and `--areas`.
-->
<script lang="ts" generics="Row">
  import type { Snippet } from 'svelte';
  import { rangeFor, type Range } from '../lib/window.ts';
  import { HeldOrder } from '../state/heldOrder.svelte.ts';
  import { narrow } from '../state/screen.ts';
  import UpdateOrder from './UpdateOrder.svelte';

  interface Props {
    label: string;
    page: { total: number; from: number; rows: Row[] };
    /** Changes with the filters. Rows of other filters are never held. */
    filters: string;
    range: Range;
    key: (row: Row) => string;
    /** The height of a row in rem. */
    heights: { wide: number; narrow: number };
    head: Snippet;
    cells: Snippet<[Row]>;
  }
  let { label, page, filters, range = $bindable(), key, heights, head, cells }: Props = $props();

  const rem = parseFloat(getComputedStyle(document.documentElement).fontSize);
  const height = $derived(Math.round(rem * (narrow.current ? heights.narrow : heights.wide)));

  let body: HTMLElement;
  const order = new HeldOrder(
    () => ({ page, filters }),
    (row) => key(row),
  );
  const slots = $derived(order.slots);
  const total = $derived(Math.max(page.total, slots.length && page.from + slots.length));

  // Only the rows near the screen are drawn, a few more with each scroll event.
  const MARGIN = 8;
  let first = $state(0);
  let visible = $state(Math.ceil(innerHeight / (2 * rem)));
  const skipped = $derived(Math.max(0, first - MARGIN - page.from));
  const drawn = $derived(slots.slice(skipped, Math.max(0, first + visible + MARGIN - page.from)));
  let timer: ReturnType<typeof setTimeout> | undefined;

  function request() {
    timer = undefined;
    const next = rangeFor(first, visible);
    if (next.from !== range.from || next.rows !== range.rows) range = next;
  }

  function measure() {
    first = Math.floor(Math.max(0, -body.getBoundingClientRect().top) / height);
    visible = Math.ceil(innerHeight / height);
    timer ??= setTimeout(request, 60);
  }

  $effect(() => {
    void total;
    measure();
  });
  $effect(() => () => clearTimeout(timer));
</script>

<svelte:window onscroll={measure} onresize={measure} />

<div class="table card" role="table" aria-label={label} aria-rowcount={total + 1} style:--row="{height}px">
  <div class="head" role="rowgroup">
    <div class="row" role="row" aria-rowindex="1">{@render head()}</div>
  </div>
  <div
    bind:this={body}
    class="body"
    role="rowgroup"
    style:height="{total * height}px"
    style:padding-top="{Math.min(page.from + skipped, total) * height}px"
    {@attach order.attach}
  >
    {#each drawn as slot, index (slot.key)}
      <div
        class={['row', { departed: slot.departed }]}
        role="row"
        aria-rowindex={page.from + skipped + index + 2}
        title={slot.departed ? 'This row has moved or left the list, and may be out of date' : undefined}
        tabindex="-1"
        data-row
      >
        {@render cells(slot.row)}
      </div>
    {/each}
  </div>
</div>
<UpdateOrder {order} />

<style>
  .table {
    overflow: clip;
  }
  .head {
    position: sticky;
    z-index: 1;
    top: 0;
  }
  .row {
    display: grid;
    grid-template-areas: var(--areas, none);
    grid-template-columns: var(--columns);
    align-content: center;
    align-items: center;
    gap: 2px var(--s4);
    height: var(--row);
    padding: 0 var(--s3);
    border-bottom: 1px solid var(--line);
    background: var(--surface);
    scroll-margin: 6rem 0;
    outline: none;
  }
  .head .row {
    height: var(--head, 2rem);
    color: var(--muted);
    font-size: var(--text-s);
    font-weight: 500;
  }
  .body {
    margin-bottom: -1px;
    /* Rows that have not arrived yet. */
    background: linear-gradient(transparent 38%, var(--sunken) 0 62%, transparent 0) 0 0 / 100% var(--row);
  }
  .body .row {
    contain: strict;
  }
  .body .row:hover,
  .body .row:focus-within {
    background: var(--sunken);
  }
  .body .row:focus-within {
    box-shadow: inset 3px 0 var(--accent);
  }
  @media (width < 760px) {
    .row {
      column-gap: var(--s2);
    }
    .head {
      position: absolute;
      width: 1px;
      height: 1px;
      overflow: hidden;
      clip-path: inset(50%);
    }
  }
</style>
