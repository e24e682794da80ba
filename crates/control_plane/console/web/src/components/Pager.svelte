<!-- Links to the previous and the next page of a list, if it has more than one. -->
<script lang="ts">
  import { count } from '../lib/format.ts';
  import { router } from '../state/router.svelte.ts';

  const { page, size }: { page: { total: number; from: number; rows: unknown[] }; size: number } = $props();

  const toTop = () => scrollTo(0, 0);
</script>

{#if page.total > page.rows.length}
  <nav class="cluster" aria-label="Pages">
    <p class="muted">{count(page.from + 1)} to {count(page.from + page.rows.length)} of {count(page.total)}</p>
    {#if page.from > 0}
      <a class="button" href={router.with({ from: Math.max(0, page.from - size) || '' })} onclick={toTop}>Previous</a>
    {/if}
    {#if page.from + size < page.total}
      <a class="button" href={router.with({ from: page.from + size })} onclick={toTop}>Next</a>
    {/if}
  </nav>
{/if}
