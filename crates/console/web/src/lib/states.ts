// How each state looks. A state always has a word and a shape as well as a colour.
import type { CronState, JobState, NodeState, PodState, QueueState } from '../api/types.ts';

export type State = JobState | PodState | CronState | NodeState | QueueState | 'missing';
export type Tone = 'bad' | 'warn' | 'good' | 'busy' | 'plain';
export type Shape = 'cross' | 'clock' | 'play' | 'pause' | 'check' | 'slash' | 'dashed';

export const STATES: Record<State, { word: string; tone: Tone; shape: Shape }> = {
  failed: { word: 'Failed', tone: 'bad', shape: 'cross' },
  waiting: { word: 'Waiting', tone: 'warn', shape: 'clock' },
  starting: { word: 'Starting', tone: 'warn', shape: 'dashed' },
  running: { word: 'Running', tone: 'busy', shape: 'play' },
  suspended: { word: 'Suspended', tone: 'plain', shape: 'pause' },
  succeeded: { word: 'Succeeded', tone: 'good', shape: 'check' },
  cancelled: { word: 'Cancelled', tone: 'plain', shape: 'slash' },
  missing: { word: 'Not created', tone: 'plain', shape: 'dashed' },
  failing: { word: 'Failing', tone: 'bad', shape: 'cross' },
  active: { word: 'Active', tone: 'good', shape: 'check' },
  paused: { word: 'Paused', tone: 'plain', shape: 'pause' },
  down: { word: 'Down', tone: 'bad', shape: 'cross' },
  cordoned: { word: 'Cordoned', tone: 'warn', shape: 'slash' },
  ready: { word: 'Ready', tone: 'good', shape: 'check' },
  held: { word: 'Held', tone: 'warn', shape: 'pause' },
  draining: { word: 'Draining', tone: 'warn', shape: 'slash' },
  inactive: { word: 'Inactive', tone: 'bad', shape: 'cross' },
};

/** The `backoffLimit` of a Job that limits failures per index instead. */
export const NO_BACKOFF_LIMIT = 2 ** 31 - 1;

const TURNS = ['WaitingForDependencies', 'WaitingForSlot', 'WaitingForQuota', 'PendingEvaluation'];

/** The Job waits for its turn, which needs nobody's attention. */
export function isQueued(job: { reason: string }): boolean {
  return TURNS.includes(job.reason);
}

export function hasEnded(state: JobState | PodState): boolean {
  return state === 'succeeded' || state === 'failed' || state === 'cancelled';
}

/** How long something has run, or undefined if it never started or its end is unknown. */
export function runTime(run: { state: JobState | PodState; started?: number; ended?: number }, now: number) {
  const end = run.ended ?? (hasEnded(run.state) || run.state === 'suspended' ? undefined : now);
  return run.started === undefined || end === undefined ? undefined : Math.max(0, end - run.started);
}
