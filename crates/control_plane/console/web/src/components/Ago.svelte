<script lang="ts">
  import { dateTime, relative, UNKNOWN } from '../lib/format.ts';
  import { clock } from '../state/clock.svelte.ts';

  const { time }: { time: number | undefined } = $props();
</script>

{#if time === undefined}
  {UNKNOWN}
{:else}
  <time datetime={new Date(time).toISOString()} title={dateTime(time)}>{relative(time, clock.now)}</time>
{/if}
