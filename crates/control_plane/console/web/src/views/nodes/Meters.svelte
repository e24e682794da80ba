<!-- What Pods request, out of what is allocatable. -->
<script lang="ts">
  import type { Resources } from '../../api/types.ts';
  import Gauge from '../../components/Gauge.svelte';
  import { bytes, count, UNKNOWN } from '../../lib/format.ts';

  const { allocatable, requested, wide }: { allocatable: Resources; requested?: Resources; wide?: boolean } = $props();

  const METERS: [string, keyof Resources, (value: number) => string][] = [
    ['CPU', 'cpuMillis', (value) => String(Number((value / 1000).toFixed(2)))],
    ['Memory', 'memoryBytes', bytes],
    ['GPUs', 'gpus', count],
    ['Pods', 'pods', count],
  ];
  const meters = $derived(METERS.filter(([, key]) => key !== 'gpus' || allocatable.gpus > 0));
</script>

<dl class={{ wide }}>
  {#each meters as [label, key, format] (key)}
    {const used = $derived(requested?.[key])}
    {const share = $derived((used ?? 0) / (allocatable[key] || 1))}
    <div>
      <dt class="muted">{label}</dt>
      <dd>
        <Gauge {share} />
        <span class="number end">
          {#if share >= 1}<strong class="toned" data-tone="warn">full</strong>{/if}
          {used === undefined ? UNKNOWN : format(used)}
          <span class="muted">/ {format(allocatable[key])}</span>
        </span>
      </dd>
    </div>
  {/each}
</dl>

<style>
  dl {
    display: grid;
    gap: 2px var(--s6);
    font-size: var(--text-s);
  }
  .wide {
    grid-template-columns: repeat(auto-fit, minmax(15rem, 1fr));
  }
  div {
    display: grid;
    grid-template-columns: 3.5rem 1fr;
  }
  dd {
    display: grid;
    grid-template-columns: 1fr minmax(7.25rem, auto);
    align-items: center;
  }
  @media (width >= 760px) {
    .wide dd {
      grid-template-columns: 1fr auto;
      gap: var(--s2);
    }
  }
</style>
