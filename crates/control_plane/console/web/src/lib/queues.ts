// The texts of the queue views.
import type { Estimate } from '../api/types.ts';
import { relative } from './format.ts';

const JOBS = 'raftsman.io/jobs';
const NAMES = new Map([
  ['cpu', 'CPU'],
  ['memory', 'Memory'],
  ['pods', 'Pods'],
  ['nvidia.com/gpu', 'GPUs'],
  [JOBS, 'Jobs'],
]);

export function resourceName(resource: string): string {
  return NAMES.get(resource) ?? resource;
}

/** Such as `CPU 4, Memory 8Gi`. It leaves out the counts of Jobs and Pods. */
export function amounts(requests: Record<string, string>): string {
  const shown = Object.entries(requests).filter(([resource]) => resource !== JOBS && resource !== 'pods');
  return shown.map(([resource, amount]) => `${resourceName(resource)} ${amount}`).join(', ');
}

/** Such as `in 5m`. An estimate that has passed is `soon`. */
export function expected({ time }: Estimate, now: number): string {
  return time - now < 2000 ? 'soon' : relative(time, now);
}

/** What a cause says beyond the name of the queue, for places that show that name already. */
export function beyondQueue(why: string): string {
  return why
    .replace(/^waits (for quota )?in the queue [\w.-]+(: |; |$)/, '')
    .replace(/^(waiting for quota) in ClusterQueue \S+$/, '$1');
}
