<!-- What a queue's Jobs hold, out of its own quota. -->
<script lang="ts">
  import type { Quota } from '../../api/types.ts';
  import Gauge from '../../components/Gauge.svelte';
  import { resourceName } from '../../lib/queues.ts';

  const { quotas, most = Infinity }: { quotas: Quota[]; most?: number } = $props();

  const isAmbiguous = (quota: Quota) => quotas.some((it) => it.resource === quota.resource && it !== quota);
</script>

{#if quotas.length > 0}
  <dl>
    {#each quotas.slice(0, most) as quota (`${quota.flavor}/${quota.resource}`)}
      <dt class="muted clip" title="{quota.resource} in the flavor {quota.flavor}">
        {resourceName(quota.resource)}{isAmbiguous(quota) ? ` (${quota.flavor})` : ''}
      </dt>
      <dd>
        <Gauge share={quota.share} />
        <span class="number end">
          {#if quota.share >= 1}<strong class="toned" data-tone="warn">{quota.over ? 'over' : 'full'}</strong>{/if}
          {quota.used}
          <span class="muted">/ {quota.nominal}</span>
        </span>
      </dd>
    {/each}
  </dl>
  {#if quotas.length > most}<p class="caption">and {quotas.length - most} more</p>{/if}
{:else}
  <p class="caption">No quota</p>
{/if}

<style>
  dl {
    display: grid;
    grid-template-columns: fit-content(40%) minmax(2rem, 1fr) auto;
    gap: 2px var(--s3);
    font-size: var(--text-s);
  }
  dt {
    min-width: 3rem;
  }
  dd {
    display: grid;
    grid-column: span 2;
    grid-template-columns: subgrid;
    align-items: center;
  }
</style>
