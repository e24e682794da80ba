<!-- What the Job used, against what it requested. -->
<script lang="ts">
  import type { Explanation, Usage } from '../../api/types.ts';
  import Gauge from '../../components/Gauge.svelte';
  import { bytes, duration, plural } from '../../lib/format.ts';
  import { printable } from '../../lib/text.ts';

  const { explanation }: { explanation: Explanation } = $props();

  const { memory, cpu, cpuMilliseconds: time } = $derived(explanation);
  const cores = (millicores: number) =>
    millicores < 10 ? '<0.01 cores' : plural(Number((millicores / 1000).toFixed(2)), 'core');
  const isKnown = ({ used, now, suggested }: Usage) => used !== undefined || now !== undefined || suggested;
</script>

{#snippet meter(label: string, kind: string, usage: Usage, format: (value: number) => string, total?: string)}
  {const { used, now, request, limit, suggested, basis, atLeast } = $derived(usage)}
  {const [shown, whole] = $derived([used ?? now, request ?? limit])}
  {const bound = $derived(atLeast ? 'at least ' : '')}
  <div class="stack">
    <p>
      <span class="muted">{label}</span>
      <strong>
        {[
          now !== undefined && `${format(now)} now`,
          used !== undefined && `${bound}${format(used)} ${kind}`,
          total && `${bound}${total} in total`,
        ]
          .filter(Boolean)
          .join(', ') || 'not measured'}
      </strong>
    </p>
    {#if shown !== undefined && whole}<Gauge
        share={shown / whole}
        isExhausted={usage === memory && shown >= (limit ?? Infinity)}
      />{/if}
    <p class="muted">
      {request ? `Request ${format(request)}` : 'No request'}{limit ? `, limit ${format(limit)}` : ''}.
      {#if suggested}Suggested: <strong>{printable(suggested)}</strong>{basis ? ` (${printable(basis)})` : ''}.{/if}
    </p>
  </div>
{/snippet}

{#if isKnown(memory) || isKnown(cpu) || time}
  <section class="card" aria-label="Usage">
    {@render meter('Memory', 'at its peak', memory, bytes)}
    {@render meter('CPU', 'on average', cpu, cores, time ? (time < 1000 ? `${time} ms` : duration(time)) : undefined)}
  </section>
{/if}

<style>
  section {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(20rem, 100%), 1fr));
    gap: var(--s3) var(--s6);
    padding: var(--s3) var(--s4);
  }
  .stack {
    gap: var(--s1);
  }
  span {
    margin-right: var(--s1);
  }
</style>
