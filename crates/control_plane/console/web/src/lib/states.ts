// How each state looks. A state always has a word and a shape as well as a colour.
import type { CronState, JobRow, NodeState, PodState, QueueState, RunState, TaskState } from '../api/types.ts';
import { TURNS } from '../api/types.ts';

export type State = RunState | PodState | TaskState | CronState | NodeState | QueueState | 'missing';
export type Tone = 'bad' | 'warn' | 'good' | 'busy' | 'plain';
export type Shape = keyof typeof SHAPES;

/** Paths in a box of 16 by 16. */
export const SHAPES = {
  cross: 'M5.5 5.5l5 5m0-5l-5 5',
  check: 'M5.2 8.2l2 2 3.6-4.2',
  clock: 'M8 4.8V8l2.2 1.5',
  play: 'M6.8 5.8v4.4L10.4 8z',
  pause: 'M6.4 5.8v4.4m3.2-4.4v4.4',
  slash: 'M4.6 11.4l6.8-6.8',
  dashed: '',
  bar: 'M5 8h6',
  skip: 'M5 5.8L7.2 8 5 10.2m3.8-4.4L11 8l-2.2 2.2',
  arrow: 'M4.8 8h6.4M8.6 5.4L11.2 8l-2.6 2.6',
  ring: 'M8 5.4a2.6 2.6 0 100 5.2 2.6 2.6 0 000-5.2',
  bang: 'M8 4.6v4M8 11.3v.1',
  again: 'M10.7 9.1a2.9 2.9 0 11-.5-3M10.8 4.6v2.1H8.7',
};

/** These are drawn on a filled square, so that the origin of a problem stands out from what it blocks. */
export function isSolid(shape: Shape): boolean {
  return ['cross', 'arrow', 'ring', 'bang'].includes(shape);
}

export const STATES: Record<State, { word: string; tone: Tone; shape: Shape }> = {
  failed: { word: 'Failed', tone: 'bad', shape: 'cross' },
  waiting: { word: 'Waiting', tone: 'warn', shape: 'clock' },
  starting: { word: 'Starting', tone: 'warn', shape: 'dashed' },
  running: { word: 'Running', tone: 'busy', shape: 'play' },
  suspended: { word: 'Suspended', tone: 'plain', shape: 'pause' },
  succeeded: { word: 'Succeeded', tone: 'good', shape: 'check' },
  cancelled: { word: 'Cancelled', tone: 'plain', shape: 'slash' },
  blocked: { word: 'Blocked', tone: 'bad', shape: 'bar' },
  skipped: { word: 'Skipped', tone: 'plain', shape: 'skip' },
  replaced: { word: 'Replaced', tone: 'bad', shape: 'arrow' },
  missed: { word: 'Missed', tone: 'bad', shape: 'ring' },
  rejected: { word: 'Rejected', tone: 'bad', shape: 'bang' },
  unknown: { word: 'Unknown', tone: 'plain', shape: 'dashed' },
  unfinished: { word: 'Unfinished', tone: 'plain', shape: 'slash' },
  repaired: { word: 'Repaired', tone: 'plain', shape: 'check' },
  outdated: { word: 'Outdated', tone: 'warn', shape: 'again' },
  stuck: { word: 'Stuck', tone: 'bad', shape: 'bang' },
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

/** In the order of legends. */
export const RUN_STATES = [
  'failed',
  'replaced',
  'missed',
  'rejected',
  'blocked',
  'outdated',
  'waiting',
  'running',
  'suspended',
  'succeeded',
  'skipped',
  'cancelled',
  'paused',
  'unknown',
] as const;

/** The `backoffLimit` of a Job that limits failures per index instead. */
export const NO_BACKOFF_LIMIT = 2 ** 31 - 1;

/** The Job waits for its turn, which needs nobody's attention. */
export function isQueued(job: { reason: string }): boolean {
  return TURNS.includes(job.reason);
}

export function hasEnded(state: RunState | PodState): boolean {
  return !['waiting', 'starting', 'running', 'suspended'].includes(state);
}

/** A Job that is blocked or skipped at once has a start time, but nothing of it has run. */
export function neverRan({ rootCause, succeeded = 0, failed = 0 }: Partial<JobRow>): boolean {
  return rootCause !== undefined && succeeded + failed === 0;
}

/** How long a Job has run, or undefined if it never started. */
export function runTime(job: Partial<JobRow>, now: number) {
  if (neverRan(job)) return undefined;
  return job.runningSince === undefined ? job.ran : Math.max(0, now - job.runningSince);
}

/** A Pod's times in the form of a Job's. */
export function podTimes({ started, ended }: { started?: number; ended?: number }) {
  return started === undefined || ended === undefined
    ? { runningSince: started }
    : { ran: Math.max(0, ended - started) };
}
