// The options of a retry that concern single tasks or accept a Job, and the plan that a dry run returns.
import type { Action, JobRow, PlanRow } from '../api/types.ts';
import { shellWord } from './text.ts';

/** The server lists no more attempts of a plan. */
export const PLAN_ROWS_MAX = 200;
export const REASON_BYTES_MAX = 300;

/** Fields in the body of `retry`. */
export interface Repair {
  indexes?: string;
  skipIndexes?: string;
  acceptReason?: string;
}

export interface ZonedPlanRow extends PlanRow {
  /** The time zone or offset of `scheduled`. */
  zone?: string;
}

/** `problem` says which field cannot be read. */
export interface ParsedRepair {
  repair: Repair;
  problem?: string;
}

/** The server checks that the Job has these indexes. */
export function readTasks(repeat: string, skip: string): ParsedRepair {
  const normalize = (text: string) => text.trim().replace(/\s*([,-])\s*/g, '$1') || undefined;
  const isInvalid = (list?: string) => list?.split(',').some((part) => !/^\d+(-\d+)?$/.test(part));
  const indexes = normalize(repeat);
  const skipIndexes = normalize(skip);
  const invalid = (field: string) => ({ repair: {}, problem: `${field}: enter indexes such as 3 or 0-9,20.` });
  if (isInvalid(indexes)) return invalid('Repeat tasks');
  if (isInvalid(skipIndexes)) return invalid('Skip tasks');
  return { repair: { indexes, skipIndexes } };
}

export function readReason(text: string): ParsedRepair {
  const acceptReason = text.trim();
  const isValid =
    acceptReason && !/\p{Cc}/u.test(acceptReason) && new TextEncoder().encode(acceptReason).length <= REASON_BYTES_MAX;
  return isValid
    ? { repair: { acceptReason } }
    : { repair: {}, problem: `Reason: enter one line of at most ${REASON_BYTES_MAX} bytes.` };
}

/** A rerun repeats all tasks, so repeating only some is a retry. */
export function actionFor(action: Action, repair: Repair): Action {
  return action === 'rerun' && repair.indexes ? 'retry' : action;
}

/** Each flag has a leading space. */
export function repairFlags({ indexes, skipIndexes, acceptReason }: Repair): string {
  return Object.entries({ index: indexes, 'skip-index': skipIndexes, accept: acceptReason })
    .map(([flag, value]) => (value ? ` --${flag}=${shellWord(value)}` : ''))
    .join('');
}

/** Whether the Job failed by itself, and has not been retried. */
export function isAcceptable(job: Pick<JobRow, 'state' | 'actions'>): boolean {
  return job.state === 'failed' && 'retry' in job.actions;
}
