<!-- The durations of the selected step or of all steps, as bars above the columns of the grid. -->
<script lang="ts">
  import type { Pipeline } from '../../api/types.ts';
  import { duration } from '../../lib/format.ts';
  import { isProblem, type Cell, type Rows } from '../../lib/grid.ts';
  import { hasEnded, STATES, type Tone } from '../../lib/states.ts';

  interface Props {
    pipeline: Pipeline;
    rows: Rows;
    cell: Cell;
    size: number;
    onclick: (event: MouseEvent) => void;
  }
  const { pipeline, rows, cell, size, onclick }: Props = $props();

  const HEIGHT = 72;
  const step = $derived(pipeline.steps[cell.row]);
  let isTotal = $state(false);
  const seconds = $derived(isTotal ? pipeline.seconds : (step?.seconds ?? []));
  function overall(column: number) {
    const all = rows.flatMap((row) => row[column] ?? []);
    return all.find(isProblem) ?? all.find((state) => !hasEnded(state) || state === 'cancelled') ?? all[0];
  }
  const states = $derived(isTotal ? seconds.map((_, column) => overall(column)) : (rows[cell.row] ?? []));
  const longest = $derived(Math.max(0, ...seconds));
  const median = $derived.by(() => {
    const sorted = seconds.filter((time, column) => time >= 0 && states[column] === 'succeeded').sort((a, b) => a - b);
    return sorted[Math.floor(sorted.length / 2)];
  });
  const y = (time: number) => HEIGHT - Math.max(2, Math.round((time / Math.max(1, longest)) * HEIGHT));
  const bars = $derived.by(() => {
    const paths: Partial<Record<Tone, string>> = {};
    for (const [column, time] of seconds.entries()) {
      const state = states[column];
      if (!state || time < 0 || (time === 0 && (state === 'blocked' || state === 'skipped'))) continue;
      const { tone } = STATES[state];
      paths[tone] = `${paths[tone] ?? ''}M${(column + 0.2) * size} ${HEIGHT}V${y(time)}h${size * 0.6}V${HEIGHT}z`;
    }
    return Object.entries(paths);
  });
  const width = $derived(seconds.length * size);
</script>

<div class="line">
  <div class="caption">
    <p class="clip">
      <span class="wide-only">Duration of&nbsp;</span><strong>{isTotal ? 'all steps' : step?.name}</strong>
    </p>
    {#if seconds.some((time) => time >= 0)}<p class="clip">
        <span class="rule wide-only"></span>Max {duration(longest * 1000)}
      </p>{/if}
    {#if median !== undefined}<p class="clip">
        <span class="rule dashed wide-only"></span>Median {duration(median * 1000)}
      </p>{/if}
    {#if rows.length > 1}<label><input type="checkbox" bind:checked={isTotal} />All steps</label>{/if}
  </div>
  <svg {width} height={HEIGHT} aria-hidden="true" {onclick}>
    <rect x={cell.column * size} width={size} height={HEIGHT} />
    {#each bars as [tone, d] (tone)}<path class="bars" data-tone={tone} {d} />{/each}
    <path class="rule" d="M0 .5H{width}M0 {HEIGHT - 0.5}H{width}" />
    {#if median !== undefined}<path class="rule dashed" d="M0 {y(median) + 0.5}H{width}" />{/if}
  </svg>
</div>

<style>
  .line {
    padding-block: var(--s3) var(--s2);
  }
  label {
    display: flex;
    align-items: center;
    gap: 7px;
  }
  input {
    margin: 0;
  }
  strong {
    color: var(--text);
  }
  svg {
    flex: none;
    cursor: pointer;
  }
  rect {
    fill: none;
    stroke: var(--line-strong);
  }
  .bars {
    fill: var(--fill);
  }
  .rule {
    display: inline-block;
    width: 14px;
    margin-right: 6px;
    border-top: 1px solid var(--line-strong);
    stroke: var(--line-strong);
    vertical-align: middle;
  }
  .dashed {
    border-top: 1px dashed var(--text);
    stroke: var(--text);
    stroke-dasharray: 3 4;
  }
</style>
