// What each action is called, what it does, and the commands that do the same.
import type { Action, Actions, Changes, JobRow } from '../api/types.ts';
import { flags } from './changes.ts';
import { actionFor, repairFlags, type Repair } from './repair.ts';
import { shellWord } from './text.ts';

export interface Target extends Partial<
  Pick<
    JobRow,
    | 'ns'
    | 'deleted'
    | 'why'
    | 'retryOf'
    | 'rootCause'
    | 'cron'
    | 'scheduled'
    | 'scheduledZone'
    | 'succeeded'
    | 'completions'
  >
> {
  name: string;
  uid: string;
  state?: string;
  actions: Actions;
}

interface Description {
  label: string;
  noun: 'Job' | 'CronJob' | 'node' | 'queue';
  effect: string;
  key?: string;
  danger?: true;
}

export const ACTIONS: Record<Action, Description> = {
  retry: {
    label: 'Retry',
    noun: 'Job',
    key: 'r',
    effect: 'Creates a new Job for the work that has not succeeded. The Jobs that it blocked run after it.',
  },
  rerun: {
    label: 'Rerun',
    noun: 'Job',
    effect: 'Creates a new Job that repeats all of the work. The Jobs that depend on it run again after it.',
  },
  resume: { label: 'Resume', noun: 'Job', effect: 'Starts Pods again for the work that remains.' },
  suspend: { label: 'Suspend', noun: 'Job', effect: 'Stops the running Pods until you resume the Job.' },
  cancel: { label: 'Cancel', noun: 'Job', danger: true, effect: 'Stops the Pods and ends the Job as cancelled.' },
  run: {
    label: 'Run now',
    noun: 'CronJob',
    key: 'r',
    effect:
      'Starts an extra Job whose scheduled time is now, once its dependencies and the concurrency limit allow. To repair an earlier time, retry or backfill that instead.',
  },
  pause: { label: 'Pause', noun: 'CronJob', effect: 'Schedules no new runs until you resume it. Running Jobs go on.' },
  unpause: { label: 'Resume', noun: 'CronJob', effect: 'Schedules runs again. Missed runs follow its catchUp policy.' },
  cordon: { label: 'Cordon', noun: 'node', effect: 'Schedules no new Pods on this node. Running Pods go on.' },
  uncordon: { label: 'Uncordon', noun: 'node', effect: 'Schedules Pods on this node again.' },
  drain: {
    label: 'Drain',
    noun: 'node',
    danger: true,
    effect: 'Cordons the node, and evicts the Pods that their Jobs can run again elsewhere.',
  },
  hold: { label: 'Hold', noun: 'queue', effect: 'Admits no more Jobs until you resume it. Admitted Jobs go on.' },
  release: { label: 'Resume', noun: 'queue', effect: 'Admits waiting Jobs again, in order.' },
};

/** The actions that apply to `target`, the most useful first. */
export function actionsOf(target: Target): Action[] {
  return (Object.keys(ACTIONS) as Action[]).filter((action) => action in target.actions);
}

interface Options extends Repair {
  latest?: boolean;
  /** Of a cordon. */
  reason?: string;
  /** Of a drain. */
  force?: boolean;
}

/** The `raftsman` and `kubectl` commands that have the same effect, where they exist. */
export function commands(action: Action, target: Target, changes: Changes = {}, options: Options = {}): string[] {
  const { latest, reason, force } = options;
  const name = shellWord(target.name);
  const object = target.ns ? `${name} -n ${shellWord(target.ns)}` : name;
  const url = `/apis/batch/v1/namespaces/${target.ns}/jobs/${target.name}/${action}`;
  const post = `kubectl create --raw ${shellWord(url)} -f /dev/null`;
  const patch = (kind: string, suspend: boolean) =>
    `kubectl patch ${kind} ${object} -p '{"spec":{"suspend":${suspend}}}'`;
  const stop = (policy: string) =>
    `kubectl patch clusterqueue ${name} --type=merge -p '{"spec":{"stopPolicy":"${policy}"}}'`;
  switch (action) {
    case 'retry':
    case 'rerun':
      return [
        `raftsman job retry ${object} --uid ${shellWord(target.uid)}${actionFor(action, options) === 'rerun' ? ' --rerun' : ''}${latest ? ' --latest' : ''}${repairFlags(options)}${flags(changes)}`,
      ];
    case 'cancel':
      return [post];
    case 'suspend':
    case 'resume':
      return [`raftsman job ${action} ${object}`, patch('job', action === 'suspend')];
    case 'run':
      return [`raftsman cron run ${object}${flags(changes)}`];
    case 'pause':
      return [`raftsman cron pause ${object}`, patch('cronjob', true)];
    case 'unpause':
      return [`raftsman cron resume ${object}`, patch('cronjob', false)];
    case 'cordon':
    case 'uncordon':
      if (reason) return [`raftsman node cordon ${name} --reason=${shellWord(reason)}`];
      return [`raftsman node ${action} ${name}`, `kubectl ${action} ${name}`];
    case 'drain':
      if (!force) return [`raftsman node drain ${name}`];
      return [`raftsman node drain ${name} --force`, `kubectl drain ${name} --force --delete-emptydir-data`];
    case 'hold':
      return [`raftsman queue hold ${name}`, stop('Hold')];
    case 'release':
      return [`raftsman queue resume ${name}`, stop('None')];
  }
}

/** The Job whose retry repairs `job`: its root cause if it is blocked, and otherwise itself. */
export function rootOf(job: Target): Target {
  const root = job.state === 'blocked' ? job.rootCause : undefined;
  return root?.uid
    ? { ns: job.ns, name: root.name, uid: root.uid, why: root.why, cron: root.cron, actions: job.actions }
    : job;
}

/** Whether an action on all listed Jobs includes this one. A retry takes a reused name back only when asked by name. */
export function isBulkTarget(action: Action, job: Pick<JobRow, 'actions' | 'retriedAs' | 'nameReused'>): boolean {
  return Boolean(job.actions[action]) && !job.retriedAs && !(action === 'retry' && job.nameReused);
}

/** The root of each Job, once. */
export function rootsOf(jobs: Target[]): Target[] {
  const listed = new Map(jobs.map((job) => [job.uid, job]));
  return [...new Map(jobs.map(rootOf).map((root) => [root.uid, listed.get(root.uid) ?? root])).values()];
}

/** One command a line, for an action on several objects. */
export function bulkCommand(action: Action, targets: Target[], latest = false): string {
  return targets
    .map((target) => commands(action, target, {}, { latest: latest && Boolean(target.cron) })[0])
    .join('\n');
}
