<!--
  Steps by scheduled time, below the durations of the selected step. A row is a few SVG paths filled with the pattern of
  each state, so the number of elements does not grow with the number of cells.
-->
<script lang="ts">
  import type { Pipeline, Step } from '../../api/types.ts';
  import { day, duration, longTime, timeOfDay, year, zone } from '../../lib/format.ts';
  import { areas, summarize, type Cell, type Extend, type Rows } from '../../lib/grid.ts';
  import { ALL_MARKS, countMarks, MARKS, marksOf } from '../../lib/marks.ts';
  import { listHref } from '../../lib/routes.ts';
  import { STATES } from '../../lib/states.ts';
  import { conditions } from '../../lib/steps.ts';
  import { printable } from '../../lib/text.ts';
  import { narrow } from '../../state/screen.ts';
  import Durations from './Durations.svelte';
  import MarkShape from './MarkShape.svelte';
  import Tile from './Tile.svelte';

  interface Props {
    ns: string;
    pipeline: Pipeline;
    rows: Rows;
    cell?: Cell;
    /** The selected columns, if there are several. */
    columns: number[];
    tz: string;
    onselect: (cell: Cell, how?: Extend) => void;
  }
  const { ns, pipeline, rows, cell, columns, tz, onselect }: Props = $props();

  const { steps, times, manual } = $derived(pipeline);
  let available = $state(0);
  let scroller: HTMLElement;
  const side = $derived(narrow.current ? 124 : 200);
  /** The width and height of a cell. */
  const size = $derived(
    Math.max(
      narrow.current ? 24 : 16,
      Math.min(steps.length > 12 ? 22 : 36, Math.floor((available - side - 16) / times.length)),
    ),
  );
  const width = $derived(times.length * size);
  /** A row has room for its condition, unless there are many. */
  const height = $derived(steps.length > 12 ? size : Math.max(size, 32));
  /** Counted from the right, so that the latest time has a label. */
  const ticks = $derived.by(() => {
    const every = Math.ceil(60 / size);
    return [...times.entries()].filter(
      ([column]) => (times.length - 1 - column) % every === 0 && (column > 0 || size > 30),
    );
  });
  const unselected = $derived(
    columns.length > 0
      ? areas(
          times.map((_, column) => !columns.includes(column)),
          size,
        )[0]?.[1]
      : undefined,
  );
  const stretches = $derived([...pipeline.emptyTimes.entries()].filter(([, number]) => number > 1));
  const marks = $derived(steps.map(marksOf));
  const corners = (step: Step) =>
    [...step.cells.matchAll(/[A-Z]/g)]
      .map(({ index }) => `M${(index + 0.93) * size} ${size * 0.07}v${size * 0.42}l${size * -0.42} ${size * -0.42}z`)
      .join('');
  const about = (step: Step) => printable(`${step.schedule} ${step.timeZone}. ${conditions(step.after)}`);
  const startsYear = (tick: number) => year(ticks[tick]?.[1] ?? 0, tz) !== year(ticks[tick - 1]?.[1] ?? 0, tz);

  function describe({ row, column }: Cell): string {
    const [state, seconds = -1] = [rows[row]?.[column], steps[row]?.seconds[column]];
    const parts = [steps[row]?.name, longTime(times[column] ?? 0, tz), state ? STATES[state].word : 'no run'];
    const mark = marks[row]?.[column];
    if (mark) parts.push(MARKS[mark].toLowerCase());
    return [...parts, ...(seconds < 0 ? [] : [duration(seconds * 1000)])].join(', ');
  }

  function describeRow(step: Step, row: number): string {
    const marked = countMarks([step]).map(([mark, number]) => `${MARKS[mark].toLowerCase()}: ${number}`);
    return [summarize(rows[row] ?? []), ...marked].join('; ');
  }

  function columnOf(event: MouseEvent): number {
    const left = (event.currentTarget as Element).getBoundingClientRect().left;
    return Math.max(0, Math.min(times.length - 1, Math.floor((event.clientX - left) / size)));
  }

  function onclick(event: MouseEvent, row: number) {
    const toggles = event.ctrlKey || event.metaKey;
    onselect({ row, column: columnOf(event) }, event.shiftKey ? 'range' : toggles ? 'toggle' : undefined);
  }

  function onkeydown(event: KeyboardEvent) {
    if (!cell || event.target !== event.currentTarget || event.altKey || event.metaKey || event.ctrlKey) return;
    if (event.key === 'Enter') return document.querySelector<HTMLElement>('[data-open]')?.click();
    const moves: Record<string, [number, number]> = {
      ArrowLeft: [0, -1],
      ArrowRight: [0, 1],
      ArrowUp: [-1, 0],
      ArrowDown: [1, 0],
      PageUp: [0, -7],
      PageDown: [0, 7],
      Home: [0, -Infinity],
      End: [0, Infinity],
    };
    const move = moves[event.key];
    if (!move) return;
    event.preventDefault();
    const within = (value: number, length: number) => Math.max(0, Math.min(length - 1, value));
    onselect(
      { row: within(cell.row + move[0], steps.length), column: within(cell.column + move[1], times.length) },
      event.shiftKey ? 'range' : undefined,
    );
  }

  // Not on every update, which would undo the user's scrolling.
  const place = $derived(cell && `${cell.row}-${times[cell.column]}-${size}`);
  $effect(() => {
    void width;
    scroller.scrollLeft = scroller.scrollWidth;
  });
  $effect(() => {
    if (place && width) scroller.querySelector('.cursor')?.scrollIntoView({ block: 'nearest', inline: 'nearest' });
  });
</script>

<svg class="hidden" aria-hidden="true">
  {#each [...pipeline.states, 'missing' as const] as state (state)}
    <pattern id="tile-{state}" viewBox="0 0 16 16" width={size} height={size} patternUnits="userSpaceOnUse">
      <Tile {state} />
    </pattern>
  {/each}
  {#each ALL_MARKS as mark (mark)}
    <pattern id="mark-{mark}" viewBox="0 0 16 16" width={size} height={size} patternUnits="userSpaceOnUse">
      <MarkShape {mark} />
    </pattern>
  {/each}
</svg>
<div
  class="scroller card"
  bind:this={scroller}
  bind:clientWidth={available}
  style:--side="{side}px"
  style:--size="{size}px"
>
  <div class="top">
    {#if cell}<Durations {pipeline} {rows} {cell} {size} onclick={(event) => onclick(event, cell.row)} />{/if}
    <div class="line axis" aria-hidden="true">
      <p class="caption clip">
        Scheduled<br />{zone(times.at(-1) ?? 0, tz) === 'UTC' ? 'UTC' : printable(tz)}{manual.length > 0
          ? ', ▾ manual'
          : ''}
      </p>
      <div style:width="{width}px">
        {#each ticks as [column, time], tick (column)}
          <span class="tick number" style:left="{(column + 0.5) * size}px">
            {#if startsYear(tick)}<strong>{year(time, tz)}</strong><br />{/if}{day(time, tz)}<br /><span class="muted">
              {timeOfDay(time, 'minute', tz)}
            </span>
          </span>
        {/each}
        {#each manual as column (column)}<span class="manual" style:left="{(column + 0.5) * size}px">▾</span>{/each}
      </div>
    </div>
  </div>
  <div
    role="grid"
    tabindex="0"
    aria-label="Runs by step and scheduled time. The arrow keys select a run, with Shift several times, and Enter opens it"
    aria-activedescendant={cell && `run-${place}`}
    {onkeydown}
  >
    {#each steps as step, row (step.name)}
      {const isSelected = $derived(cell?.row === row)}
      <div role="row" class="line" style:height="{height}px">
        <div role="rowheader" class={['step', { isSelected }]} title={about(step)}>
          <div class="clip">
            <a class="name" href={listHref('history', { ns, cron: step.name })} tabindex={isSelected ? 0 : -1}>
              {step.name}
            </a>
            {#if height >= 30 && step.after.length > 0}<p class="after muted clip">
                {conditions(step.after)}
              </p>{/if}
          </div>
          {#if step.paused}<span class="tag">paused</span>{/if}
        </div>
        <!-- svelte-ignore a11y_click_events_have_key_events, a11y_interactive_supports_focus (the grid handles the keys) -->
        <div
          role="gridcell"
          id={isSelected ? `run-${place}` : undefined}
          aria-selected={isSelected}
          aria-label={cell && isSelected ? describe(cell) : describeRow(step, row)}
          onclick={(event) => onclick(event, row)}
          onmousemove={(event) => (event.currentTarget.title = describe({ row, column: columnOf(event) }))}
        >
          <svg {width} height={size} aria-hidden="true">
            {#each areas(rows[row]?.map((state) => state ?? 'missing') ?? [], size) as [state, d] (state)}<path
                {d}
                fill="url(#tile-{state})"
              />{/each}
            {#each areas(marks[row] ?? [], size) as [mark, d] (mark)}<path {d} fill="url(#mark-{mark})" />{/each}
            {#each stretches as [column, number] (column)}
              <text x={(column + 0.5) * size} y={size / 2} font-size={size * 0.34}>
                {number > 99 ? '99+' : `×${number}`}
              </text>
            {/each}
            <path class="retried" d={corners(step)} /><path class="unselected" d={unselected} />
          </svg>
          {#if cell && isSelected}<span class="cursor" style:left="{cell.column * size}px"></span>{/if}
        </div>
      </div>
    {/each}
  </div>
</div>

<style>
  .scroller {
    max-height: max(20rem, 100dvh - 15rem);
    overflow: auto;
    padding-bottom: var(--s3);
    scroll-padding: 10.5rem var(--s4) var(--s3) calc(var(--side) + var(--size));
  }
  .scroller:has([role='grid']:focus-visible) {
    outline: 2px solid var(--accent);
  }
  .top,
  [role='grid'] {
    width: max-content;
    min-width: 100%;
    outline: none;
  }
  .top {
    position: sticky;
    z-index: 2;
    top: 0;
    background: var(--surface);
  }
  .scroller :global(.line) {
    display: flex;
    padding-right: var(--s4);
  }
  .scroller :global(.line > :first-child) {
    position: sticky;
    z-index: 1;
    left: 0;
    flex: none;
    width: calc(var(--side) - var(--s2));
    margin-right: var(--s2);
    padding-left: var(--s3);
    background: var(--surface);
  }
  .step {
    display: flex;
    align-items: center;
    gap: var(--s1);
    line-height: 1rem;
  }
  .after {
    font-size: 0.6875rem;
    line-height: 0.8rem;
  }
  .isSelected {
    box-shadow: inset 3px 0 var(--accent);
  }
  .axis {
    height: 3.25rem;
  }
  .axis p {
    line-height: 1.25;
  }
  .axis > div,
  [role='gridcell'] {
    position: relative;
  }
  [role='gridcell'] {
    align-self: center;
    cursor: pointer;
    user-select: none;
  }
  .tick,
  .manual {
    position: absolute;
    bottom: 0;
    translate: -50%;
    font-size: 0.6875rem;
    line-height: 1.25;
    text-align: center;
    white-space: nowrap;
  }
  .tick {
    padding-bottom: 10px;
    background: linear-gradient(var(--line-strong) 0 0) bottom 2px center / 1px 6px no-repeat;
  }
  [role='gridcell'] svg {
    display: block;
  }
  .unselected {
    fill: var(--surface);
    opacity: 0.7;
  }
  text {
    fill: var(--muted);
    text-anchor: middle;
    dominant-baseline: central;
  }
  .retried {
    fill: var(--amber);
  }
  .cursor {
    position: absolute;
    top: 0;
    width: var(--size);
    height: var(--size);
    border: 1px solid var(--surface);
    border-radius: 20%;
    box-shadow:
      0 0 0 2px var(--text),
      inset 0 0 0 1px var(--surface);
  }
</style>
