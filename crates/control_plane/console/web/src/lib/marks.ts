// What sets a result in the grid apart, besides its state.
import type { Step, StepRun } from '../api/types.ts';

/** By the character in `Step.marks`. */
export const MARKS = { o: 'Other code', a: 'Accepted', c: 'Later attempt cancelled' } as const;
export type Mark = keyof typeof MARKS;
export const ALL_MARKS = Object.keys(MARKS) as Mark[];

/** The mark of each column. */
export function marksOf(step: Pick<Step, 'marks'>): (Mark | undefined)[] {
  return Array.from(step.marks, (letter) => ALL_MARKS.find((mark) => mark === letter));
}

/** The marks that occur, with their numbers. */
export function countMarks(steps: Pick<Step, 'marks'>[]): [Mark, number][] {
  const letters = steps.map((step) => step.marks).join('');
  return ALL_MARKS.filter((mark) => letters.includes(mark)).map((mark) => [mark, letters.split(mark).length - 1]);
}

/** The version of a run's template, compared with the current one. Empty if it is not known. */
export function describeCode({ code }: Pick<StepRun, 'code'>, current: string): string {
  if (!code) return '';
  return code === current ? `current template ${code}` : `old template ${code} (current: ${current})`;
}
