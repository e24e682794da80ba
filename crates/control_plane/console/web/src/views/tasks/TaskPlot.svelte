<!-- A scatter plot of an output against a parameter, for the tasks that match the table's filters. -->
<script lang="ts">
  import type { TaskPoint, TasksWindow } from '../../api/types.ts';
  import ParamSelect from '../../components/ParamSelect.svelte';
  import { count, plural } from '../../lib/format.ts';
  import { categoryAxis, numericAxis, shortNumber } from '../../lib/plot.ts';
  import { printable } from '../../lib/text.ts';
  import { router } from '../../state/router.svelte.ts';

  const { tasks, busy }: { tasks: TasksWindow; busy: boolean } = $props();

  const HEIGHT = 280;
  const INSET = { left: 72, right: 24, top: 8, bottom: 28 };
  const LABEL_MAX = 14;

  const xOptions = $derived([
    ...tasks.parameters.map((name) => [`parameter.${name}`, name] as const),
    ['index', 'Index'] as const,
  ]);
  const yOptions = $derived([
    ...tasks.outputs.map((name) => [`output.${name}`, name] as const),
    ['duration', 'Duration (s)'] as const,
    ['memory', 'Memory (bytes)'] as const,
  ]);
  const xName = $derived(printable(xOptions.find(([key]) => key === router.param('x'))?.[1] ?? router.param('x')));
  const yName = $derived(printable(yOptions.find(([key]) => key === router.param('y'))?.[1] ?? router.param('y')));

  let width = $state(600);
  const plot = $derived(tasks.plot);
  const points = $derived(plot?.points ?? []);
  const xAxis = $derived(plot?.categories ? categoryAxis(plot.categories) : numericAxis(points.map(({ x }) => x)));
  const yAxis = $derived(numericAxis(points.map(({ y }) => y)));
  const left = (x: number) => INSET.left + xAxis.position(x) * (width - INSET.left - INSET.right);
  const top = (y: number) => HEIGHT - INSET.bottom - yAxis.position(y) * (HEIGHT - INSET.top - INSET.bottom);
  const short = (label: string) => (label.length > LABEL_MAX ? `${label.slice(0, LABEL_MAX - 1)}…` : label);
  const describe = ({ index, x, y }: TaskPoint) =>
    `Task ${index}: ${xName}=${printable(plot?.categories?.[x] ?? shortNumber(x))}, ${yName}=${shortNumber(y)}`;
</script>

<figure class="card stack" aria-busy={busy}>
  <figcaption class="cluster">
    <ParamSelect param="y" label="Vertical axis" options={yOptions} />
    against
    <ParamSelect param="x" label="Horizontal axis" options={xOptions} />
    {#if plot && points.length > 0}
      <span class="muted">
        {points.length < plot.total ? `An even sample of ${count(points.length)} of` : ''}
        {plural(plot.total, 'task')} with both values.
        {#if xAxis.isLog}{xName} is on a log scale.{/if}
        {#if yAxis.isLog}{yName} is on a log scale.{/if}
      </span>
    {/if}
  </figcaption>
  <div bind:clientWidth={width}>
    {#if points.length > 0}
      <svg role="img" aria-label="Scatter plot of {yName} against {xName}" height={HEIGHT} class={{ busy }}>
        {#each yAxis.ticks as tick, at (at)}
          <line x1={INSET.left} x2={width - INSET.right} y1={top(tick.value)} y2={top(tick.value)} />
          <text x={INSET.left - 8} y={top(tick.value) + 4} text-anchor="end">{tick.label}</text>
        {/each}
        {#each xAxis.ticks as tick, at (at)}
          <line x1={left(tick.value)} x2={left(tick.value)} y1={INSET.top} y2={HEIGHT - INSET.bottom} />
          <text x={left(tick.value)} y={HEIGHT - 8} text-anchor="middle">{short(printable(tick.label))}</text>
        {/each}
        <!-- The table offers the same to the keyboard. -->
        {#each points as point (point.index)}
          <circle
            role="presentation"
            cx={left(point.x)}
            cy={top(point.y)}
            r={points.length > 300 ? 2.5 : 4.5}
            onclick={() => router.replace({ task: point.index })}
          >
            <title>{describe(point)}</title>
          </circle>
        {/each}
      </svg>
    {:else if !busy}
      <p class="muted">No task has both a value for {xName} and a finite number for {yName}.</p>
    {/if}
  </div>
</figure>

<style>
  figure {
    margin: 0;
    padding: var(--s3);
  }
  svg {
    display: block;
    width: 100%;
  }
  .busy {
    opacity: 0.4;
  }
  line {
    stroke: var(--line);
  }
  text {
    fill: var(--muted);
    font-size: var(--text-s);
  }
  circle {
    fill: var(--accent);
    fill-opacity: 0.6;
    cursor: pointer;
  }
  circle:hover {
    stroke: var(--text);
    fill-opacity: 1;
  }
</style>
