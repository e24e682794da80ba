// The URL is the only state of a view. This module reads and writes it.

export type ListName = 'jobs' | 'history' | 'crons' | 'nodes' | 'queues' | 'usage';
export type JobTab = 'overview' | 'logs' | 'graph' | 'details';
export type Route =
  | { view: ListName | 'unknown' }
  | { view: 'queue'; name: string }
  | { view: 'pipeline'; ns: string; name: string }
  | { view: 'job'; ns: string; name: string; tab: JobTab };
export type Params = Record<string, string | number | boolean | undefined>;

const LISTS = ['jobs', 'history', 'crons', 'nodes', 'queues', 'usage'] as const;
const TABS = new Map<string, JobTab>([
  ['', 'overview'],
  ['logs', 'logs'],
  ['output', 'logs'],
  ['graph', 'graph'],
  ['details', 'details'],
]);

export function parseRoute(pathname: string): Route {
  let segments: string[];
  try {
    segments = pathname.split('/').filter(Boolean).slice(1).map(decodeURIComponent);
  } catch {
    return { view: 'unknown' };
  }
  const [list = 'jobs', ns, name, suffix = '', ...rest] = segments;
  if (ns === undefined) return { view: oneOf(list, LISTS) ?? 'unknown' };
  if (list === 'queues' && name === undefined) return { view: 'queue', name: ns };
  if (list === 'cronjobs' && name && !suffix) return { view: 'pipeline', ns, name };
  const tab = TABS.get(suffix);
  return list === 'jobs' && name && tab && rest.length === 0 ? { view: 'job', ns, name, tab } : { view: 'unknown' };
}

/** Applies `params` to the query of `url`. An empty or undefined value removes its parameter. */
export function withParams(url: string, params: Params): string {
  const start = url.includes('?') ? url.indexOf('?') : url.length;
  const query = new URLSearchParams(url.slice(start));
  for (const [key, value] of Object.entries(params)) {
    if (value === undefined || value === '') query.delete(key);
    else query.set(key, String(value));
  }
  const text = query.toString();
  return url.slice(0, start) + (text && `?${text}`);
}

export function listHref(list: ListName, params: Params = {}): string {
  return withParams(`/ui/${list}`, params);
}

/** With a UID, the link keeps meaning this attempt after the name has been reused. */
export function jobHref(job: { ns: string; name: string; uid?: string }, tab: JobTab = 'overview', params?: Params) {
  const path = `/ui/jobs/${encodeURIComponent(job.ns)}/${encodeURIComponent(job.name)}`;
  return withParams(tab === 'overview' ? path : `${path}/${tab}`, { uid: job.uid, ...params });
}

/** The pipeline of a CronJob. `at` selects its run for that scheduled time. Alerts link here too. */
export function pipelineHref(ns: string, cron: string, at?: number): string {
  return withParams(`/ui/cronjobs/${encodeURIComponent(ns)}/${encodeURIComponent(cron)}`, { at });
}

/** A run's Job, or its place in the pipeline if it has none. */
export function runHref(ns: string, run: { name: string; uid?: string; cron?: string; scheduled?: number }): string {
  return run.uid || !run.cron ? jobHref({ ns, ...run }) : pipelineHref(ns, run.cron, run.scheduled);
}

export function queueHref(clusterQueue: string): string {
  return `/ui/queues/${encodeURIComponent(clusterQueue)}`;
}

export function oneOf<T extends string>(value: string, allowed: readonly T[]): T | undefined {
  return allowed.find((candidate) => candidate === value);
}

/** Reads an age such as `90m`, `24h` or `7d`, in milliseconds. */
export function parseAge(text: string): number | undefined {
  const match = /^(\d{1,4})([mhd])$/.exec(text);
  if (!match) return undefined;
  return Number(match[1]) * { m: 60_000, h: 3_600_000, d: 86_400_000 }[match[2] as 'm' | 'h' | 'd'];
}
