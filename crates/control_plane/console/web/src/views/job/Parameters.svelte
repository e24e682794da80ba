<!-- The parameters of one task: in one line with a tooltip, or in `full`. -->
<script lang="ts">
  import { printable } from '../../lib/text.ts';
  import { getLookup } from '../../state/parameters.svelte.ts';

  const { index, full }: { index?: number; full?: boolean } = $props();

  const lookup = getLookup();
  const row = $derived(lookup(index));
  const values = $derived(printable(row?.values.join('\n') ?? ''));
</script>

{#if row}
  <samp class={{ clip: !full }} title={values}>
    {full ? `Index ${index}: ${values && values.length < 1000 ? values : row.summary}` : row.summary}
  </samp>
{/if}

<style>
  samp {
    display: block;
    font: var(--text-s) / 1.6 var(--mono);
    overflow-wrap: anywhere;
  }
</style>
