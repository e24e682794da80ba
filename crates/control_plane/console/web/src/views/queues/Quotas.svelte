<!-- What a queue's Jobs hold, out of its own quota and without one. -->
<script lang="ts">
  import type { QueueRow, Quota } from '../../api/types.ts';
  import Gauge from '../../components/Gauge.svelte';
  import { amounts, resourceName } from '../../lib/queues.ts';

  const { queue, most = Infinity }: { queue: QueueRow; most?: number } = $props();
  const quotas = $derived(queue.quotas);
  // A 0.3 server does not send the field.
  const unlisted = $derived(amounts({ ...queue.usedWithoutQuota }));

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
{#if unlisted}<p class="caption">Used without quota: {unlisted}</p>{/if}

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
