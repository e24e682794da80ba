<script lang="ts">
  import { duration, UNKNOWN } from '../lib/format.ts';
  import { runTime } from '../lib/states.ts';
  import { clock } from '../state/clock.svelte.ts';

  const { run }: { run: Parameters<typeof runTime>[0] } = $props();

  const time = $derived(runTime(run, clock.now));
</script>

<span class="number">{time === undefined ? UNKNOWN : duration(time)}</span>
