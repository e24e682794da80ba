<!-- How many Pods ran and waited over time, and when Pods failed. It shares its axis with the bars below. -->
<script lang="ts">
  import type { Strip } from '../../api/types.ts';
  import { plural } from '../../lib/format.ts';
  import { position, type Span } from '../../lib/scale.ts';
  import Legend from './Legend.svelte';

  const { strip, span }: { strip: Strip; span: Span } = $props();

  const stacked = $derived(strip.running.map((running, index) => running + (strip.waiting[index] ?? 0)));
  const peak = $derived(Math.max(1, ...stacked));
  const x = (index: number) => position(span, strip.start + index * strip.step);
  const area = (values: number[]) =>
    `M${x(0)},40${values.map((value, index) => `V${40 - (value / peak) * 40}H${x(index + 1)}`).join('')}V40z`;
  const marks = $derived(strip.failed.map((value, index) => (value ? `M${x(index + 0.5)},43v7` : '')).join(''));
</script>

<div class="card strip">
  <div>
    <p>
      <strong>All Pods over time.</strong>
      <span class="muted">
        Up to {plural(Math.max(0, ...strip.running), 'Pod')} ran at once.
        {#if marks}Red marks show when Pods failed.{/if}
      </span>
    </p>
    <Legend />
  </div>
  <svg viewBox="0 0 100 50" preserveAspectRatio="none" aria-hidden="true">
    <path class="waiting" data-tone="warn" d={area(stacked)} />
    <path data-tone="busy" d={area(strip.running)} />
    <path class="failed" data-tone="bad" d={marks} />
  </svg>
</div>

<style>
  .strip {
    display: grid;
    grid-template-columns: 1fr var(--timeline);
    align-items: center;
    gap: var(--s2) var(--s4);
    padding: var(--s2) var(--s3);
  }
  svg {
    width: 100%;
    height: 44px;
    overflow: visible;
  }
  path {
    fill: var(--fill);
  }
  .waiting {
    opacity: 0.6;
  }
  .failed {
    stroke: var(--fill);
    stroke-width: 2;
    vector-effect: non-scaling-stroke;
  }
  @media (width < 760px) {
    .strip {
      grid-template-columns: 1fr;
    }
  }
</style>
