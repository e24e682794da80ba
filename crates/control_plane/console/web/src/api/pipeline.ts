// The part of the contract in types.ts that is about pipelines.
import type { Actions, JobRow, RunState, Time, Verdict } from './types.ts';

export interface Step {
  name: string;
  uid: string;
  schedule: string;
  timeZone?: string;
  paused: boolean;
  dependsOn: string[];
  /** One letter of `Pipeline.states` for each column, in upper case if the run was retried. A space: nothing is known. */
  cells: string;
  /** The duration in each column, or -1. */
  seconds: number[];
  /** With `detail=true`, for the step that `name` selects: its runs, each with its Job if that is known. */
  runs?: { column: number; verdict: Verdict; rootCause?: Verdict; attempts: number; changes: string[]; job?: JobRow }[];
  actions: Actions;
}

/**
 * `GET /ui/rows/pipeline?ns=&name=&since=&until=&columns=&detail=`: the latest `columns` scheduled times of a CronJob and
 * of those that are linked to it. `detail=true` is for one time, and returns at most 10 columns.
 */
export interface Pipeline {
  /** Upstream first. */
  steps: Step[];
  /** Oldest first. */
  times: Time[];
  /** The columns that are manual runs. */
  manual: number[];
  /** The state for each letter: `a` is the first. */
  states: RunState[];
  hasOlder: boolean;
  omittedSteps: number;
}

/** The body of `POST /ui/api/actions/backfill?ns=&name=`. Both ends of the range are inclusive. */
export interface Backfill {
  /** Upstream first. */
  cronJobs: string[];
  from: Time;
  to: Time;
  parallel: number;
  skipSucceeded: boolean;
  dryRun: boolean;
}

export interface BackfillResult {
  /** For each CronJob, the number of scheduled times by what happens to them, and the first 4 that get a Job. */
  steps: { name: string; created: number; existing: number; failed: number; skipped: number; times: Time[] }[];
  warnings: string[];
}
