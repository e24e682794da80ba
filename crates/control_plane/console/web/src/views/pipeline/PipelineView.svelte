<!-- A CronJob and all that are linked to it: a grid of steps by scheduled time, and the selected run. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import type { Pipeline } from '../../api/types.ts';
  import Notice from '../../components/Notice.svelte';
  import ParamInput from '../../components/ParamInput.svelte';
  import ParamSelect from '../../components/ParamSelect.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { count, inputTime, parseTime, plural } from '../../lib/format.ts';
  import {
    columnAt,
    counts,
    decode,
    extendSelection,
    isProblem,
    problems,
    type Cell,
    type Extend,
  } from '../../lib/grid.ts';
  import { countMarks, MARKS } from '../../lib/marks.ts';
  import { listHref } from '../../lib/routes.ts';
  import type { Span } from '../../lib/scale.ts';
  import { STATES } from '../../lib/states.ts';
  import { printable } from '../../lib/text.ts';
  import { Live } from '../../state/feed.svelte.ts';
  import { router } from '../../state/router.svelte.ts';
  import BackfillDialog from './BackfillDialog.svelte';
  import Backfills from './Backfills.svelte';
  import Grid from './Grid.svelte';
  import Heading from './Heading.svelte';
  import MarkShape from './MarkShape.svelte';
  import Selection from './Selection.svelte';
  import Tile from './Tile.svelte';
  import Times from './Times.svelte';

  const { ns, name }: { ns: string; name: string } = $props();

  const RANGES = [
    ['', 'Last 30 runs'],
    ['90', 'Last 90 runs'],
    ['365', 'Last 365 runs'],
    ['1000', 'Last 1,000 runs'],
  ] as const;

  /** The time zone of the first step. It outlasts an error, because the request depends on it. */
  let tz = $state('UTC');
  const end = $derived(router.param('end'));
  const live = new Live<Pipeline>('pipeline', () => {
    const until = parseTime(end, 'last', tz);
    return { ns, name, columns: router.param('last') || 30, until: until === undefined ? end : Math.max(0, until) };
  });
  const pipeline = $derived(live.value);
  $effect.pre(() => {
    if (pipeline?.steps[0]) tz = pipeline.steps[0].timeZone;
  });
  const rows = $derived(pipeline ? decode(pipeline) : []);
  const found = $derived(problems(rows));
  const own = $derived(pipeline?.steps.find((step) => step.name === name));

  // The selection is a step and a time, so it stays on its run while columns come and go.
  const linked = untrack(() => router.params('step', 'at'));
  let chosen = $state.raw<{ step: string; at: number; column?: number } | undefined>(
    linked.at ? { step: linked.step || untrack(() => name), at: Number(linked.at) } : undefined,
  );
  const cell = $derived.by((): Cell | undefined => {
    if (!pipeline || !chosen) return undefined;
    const row = pipeline.steps.findIndex((step) => step.name === chosen?.step);
    const { at, column: hint = -1 } = chosen;
    const column = pipeline.times[hint] === at ? hint : columnAt(pipeline.times, rows[row] ?? [], at);
    return row < 0 || column < 0 ? undefined : { row, column };
  });

  let marked = $state.raw<number[]>([]);
  const columns = $derived(
    marked.length > 1 ? (pipeline?.times.flatMap((at, column) => (marked.includes(at) ? column : [])) ?? []) : [],
  );

  let timer: ReturnType<typeof setTimeout> | undefined;
  function select({ row, column }: Cell, how?: Extend, remember = true) {
    const [step, times = []] = [pipeline?.steps[row]?.name, pipeline?.times];
    const picked = times[column];
    if (step === undefined || picked === undefined) return;
    marked = extendSelection(
      times,
      marked.length > 1 ? marked : [times[cell?.column ?? column] ?? picked],
      picked,
      how,
    );
    const at = marked.includes(picked) ? picked : (marked[0] ?? picked);
    chosen = { step, at, column };
    // Browsers limit how often the URL may change, and an arrow key repeats faster.
    clearTimeout(timer);
    if (remember) timer = setTimeout(() => router.replace({ step, at }), 300);
  }
  $effect(() => () => clearTimeout(timer));

  let followsLink = Boolean(linked.at) && untrack(() => !end);
  $effect(() => {
    if (!pipeline || live.busy) return;
    const isTooOld = followsLink && !cell && pipeline.hasOlder && Number(linked.at) > 0;
    followsLink = false;
    if (isTooOld) router.replace({ end: inputTime(Number(linked.at), tz).slice(0, 10) });
    else if (!cell) {
      const row = own ? pipeline.steps.indexOf(own) : 0;
      // An alert about this CronJob leads here, so its own problems come first.
      const affecting = found.findLast(({ column }) => isProblem(rows[row]?.[column]));
      const latest = rows[row]?.findLastIndex(Boolean) ?? -1;
      select(
        affecting ?? found.at(-1) ?? { row, column: latest < 0 ? pipeline.times.length - 1 : latest },
        undefined,
        false,
      );
    }
  });

  const previous = $derived(found.findLast(({ column }) => column < (cell?.column ?? 0)));
  const next = $derived(found.find(({ column }) => column > (cell?.column ?? 0)));
  let backfill = $state.raw<{ span?: Span }>();
</script>

<svelte:head><title>{printable(name)} pipeline · Raftsman</title></svelte:head>

<Heading {ns} {name} {pipeline} onbackfill={() => (backfill = {})} />
{#if pipeline}<Backfills {ns} {pipeline} {tz} />{/if}
<div class="cluster spread">
  <ul class="cluster" aria-label="Legend">
    {#each counts(rows.flat()) as [state, number] (state)}
      <li>
        <svg viewBox="0 0 16 16" aria-hidden="true"><Tile {state} /></svg>{STATES[state].word}
        <strong class="number">{count(number)}</strong>
      </li>
    {/each}
    {#if rows.some((row) => row.includes(undefined))}
      <li><svg viewBox="0 0 16 16" aria-hidden="true"><Tile state="missing" /></svg>No run</li>
    {/if}
    {#if pipeline?.steps.some((step) => step.cells !== step.cells.toLowerCase())}
      <li>
        <svg viewBox="0 0 16 16" aria-hidden="true"><path d="M15 1v12L3 1z" /></svg>Retried
      </li>
    {/if}
    {#each countMarks(pipeline?.steps ?? []) as [mark, number] (mark)}
      <li>
        <svg viewBox="8 8 9 9" aria-hidden="true"><MarkShape {mark} /></svg>{MARKS[mark]}
        <strong class="number">{count(number)}</strong>
      </li>
    {/each}
  </ul>
  <div class="cluster">
    {#if pipeline && found.length > 0}
      <span class="muted wide-only">
        {count(found.length)} of {plural(pipeline.times.length, 'time')} had a problem
      </span>
      <button
        class="button small"
        aria-keyshortcuts="p"
        aria-disabled={!previous}
        onclick={() => previous && select(previous)}
      >
        Previous problem
      </button>
      <button class="button small" aria-keyshortcuts="n" aria-disabled={!next} onclick={() => next && select(next)}>
        Next problem
      </button>{/if}
    <ParamSelect param="last" label="Range" options={[...RANGES]} />
    <ParamInput param="end" label="up to" type="date" />
  </div>
</div>
{#if !pipeline}
  <Unavailable feed={live} what="this pipeline">
    {#if live.error?.code === 404}<a href={listHref('history', { ns, cron: name })}>
        Search the history for its runs
      </a>{/if}
  </Unavailable>
{:else if pipeline.times.length === 0}
  <Notice title={end ? 'No runs up to this date' : 'No runs yet'}>
    <p class="muted">
      Steps: {pipeline.steps.map((step) => step.name).join(', ')}. A backfill runs them for past times.
    </p>
  </Notice>
{:else}
  <div class="panels" style:--columns={pipeline.times.length}>
    <div class="stack">
      <Grid {ns} {pipeline} {rows} {cell} {columns} {tz} onselect={select} />
      <p class="caption wide-only">Shift-click or Ctrl-click selects several times.</p>
      {#if pipeline.omittedSteps > 0}<p class="muted">{plural(pipeline.omittedSteps, 'more step')} not shown.</p>{/if}
    </div>
    {#if cell && columns.length > 1}
      <Times {ns} {pipeline} {rows} row={cell.row} {columns} {tz} onbackfill={(span) => (backfill = { span })} />
    {:else if cell}<Selection {ns} {pipeline} {cell} onbackfill={(span) => (backfill = { span })} />{/if}
  </div>
{/if}
{#if backfill && pipeline}
  <BackfillDialog {ns} {name} {tz} steps={pipeline.steps} span={backfill.span} onclose={() => (backfill = undefined)} />
{/if}

<style>
  .panels {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    align-items: start;
    gap: var(--s4);
  }
  @media (width >= 1200px) {
    .panels {
      /* The grid takes what its largest cells need, and the selection gets the rest. */
      grid-template-columns: minmax(24rem, calc(236px + var(--columns) * 36px)) minmax(27rem, 1fr);
    }
  }
  ul {
    column-gap: var(--s4);
  }
  li {
    display: flex;
    align-items: center;
    gap: 6px;
  }
  path {
    fill: var(--amber);
  }
  svg {
    width: 18px;
    height: 18px;
  }
</style>
