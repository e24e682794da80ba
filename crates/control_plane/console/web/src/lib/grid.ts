// Reads the compact form of a pipeline, and turns it into a few SVG paths for each step.
import type { Pipeline, RunState, StepRun } from '../api/types.ts';
import { count } from './format.ts';
import type { Span } from './scale.ts';
import { RUN_STATES, STATES } from './states.ts';

export interface Cell {
  row: number;
  column: number;
}

/** The state of each cell, by step and column. */
export type Rows = (RunState | undefined)[][];

export function decode({ steps, states }: Pick<Pipeline, 'states'> & { steps: { cells: string }[] }): Rows {
  return steps.map(({ cells }) => Array.from(cells.toLowerCase(), (letter) => states[letter.charCodeAt(0) - 97]));
}

/** For each state, one path of rectangles that cover its cells. Neighbours share a rectangle. */
export function areas<State>(row: (State | undefined)[], size: number): [State, string][] {
  const paths = new Map<State, string>();
  for (let first = 0, end = 1; first < row.length; first = end++) {
    const state = row[first];
    while (end < row.length && row[end] === state) end++;
    if (state) paths.set(state, `${paths.get(state) ?? ''}M${first * size} 0H${end * size}v${size}H${first * size}z`);
  }
  return [...paths];
}

export function counts(states: Rows[number]): [RunState, number][] {
  const found = new Map<RunState | undefined, number>();
  for (const state of states) found.set(state, (found.get(state) ?? 0) + 1);
  return RUN_STATES.filter((state) => found.has(state)).map((state) => [state, found.get(state) ?? 0]);
}

/** Such as `1 failed, 29 succeeded`. */
export function summarize(states: Rows[number]): string {
  return (
    counts(states)
      .map(([state, number]) => `${count(number)} ${state}`)
      .join(', ') || 'No runs'
  );
}

export function isProblem(state?: RunState): boolean {
  return state !== undefined && (STATES[state].tone === 'bad' || state === 'outdated');
}

/** The first step with a problem in each column that has one. Steps are in dependency order, so it is a root cause. */
export function problems(rows: Rows): Cell[] {
  const cells = (rows[0] ?? []).map((_, column) => ({ column, row: rows.findIndex((row) => isProblem(row[column])) }));
  return cells.filter(({ row }) => row >= 0);
}

/** The column of a run that was scheduled for `time`. A later step may be scheduled after the time of its column. */
export function columnAt(times: number[], row: Rows[number], time: number): number {
  const exact = times.findLastIndex((at, column) => at === time && row[column]);
  return exact >= 0 ? exact : times.findLastIndex((at, column) => at === time || (at < time && row[column]));
}

/** The request for the details of a cell. The time of a manual run has a fraction of a second, which `times` lacks. */
export function detailParams({ steps, times }: Pipeline, { row, column }: Cell) {
  const since = times[column] ?? 0;
  return { name: steps[row]?.name, since, until: since + 1000, detail: true };
}

/** The cell's run in the response to that request. Undefined if it is the response for another cell. */
export function detailOf(response: Pipeline, { steps, times }: Pipeline, cell: Cell): { run?: StepRun } | undefined {
  const runs = response.steps.find(({ name }) => name === steps[cell.row]?.name)?.runs;
  const time = times[cell.column] ?? 0;
  const first = response.times.indexOf(time);
  // Several columns can have the same time.
  const column = first + cell.column - times.indexOf(time);
  return runs && first >= 0 ? { run: runs.find((run) => run.column === column) } : undefined;
}

/** Extends a range up to the next scheduled column, because later steps may have later times. */
export function wholeColumns({ times, manual, emptyTimes }: Pipeline, from: number, to: number): Span {
  const next = times.find((at, column) => at > to && !manual.includes(column));
  const isOpen = (emptyTimes[times.indexOf(to)] ?? 0) > 0;
  return { from, to: next === undefined ? (isOpen ? Infinity : to) : next - 1000 };
}

/** How a click or a key changes the selected columns: with Shift a range, with Ctrl or Cmd one more or one fewer. */
export type Extend = 'range' | 'toggle';

/** The selected times after `at` was picked. The first is the anchor of a range. */
export function extendSelection(times: number[], selected: number[], at: number, how?: Extend): number[] {
  if (how === 'toggle') return selected.includes(at) ? selected.filter((time) => time !== at) : [at, ...selected];
  const anchor = how === 'range' ? (selected[0] ?? at) : at;
  return [
    ...new Set([anchor, ...times.filter((time) => Math.min(anchor, at) <= time && time <= Math.max(anchor, at))]),
  ];
}
