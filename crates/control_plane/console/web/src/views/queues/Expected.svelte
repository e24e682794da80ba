<script lang="ts">
  import type { Estimate } from '../../api/types.ts';
  import { dateTime, UNKNOWN } from '../../lib/format.ts';
  import { expected } from '../../lib/queues.ts';
  import { clock } from '../../state/clock.svelte.ts';

  const { estimate }: { estimate: Estimate | undefined } = $props();
</script>

{#if estimate}
  <time datetime={new Date(estimate.time).toISOString()} title="{dateTime(estimate.time)}, based on {estimate.basis}">
    {expected(estimate, clock.now)}
  </time>
{:else}
  {UNKNOWN}
{/if}
