// Reads the compact form of a pipeline, and turns it into a few SVG paths for each step.
import type { Pipeline, RunState } from '../api/types.ts';
import { count } from './format.ts';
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
export function areas(row: Rows[number], size: number): [RunState, string][] {
  const paths = new Map<RunState, string>();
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
  return state !== undefined && STATES[state].tone === 'bad';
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
