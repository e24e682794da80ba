// The contract between the page and `apiserver::console::api`. Both ship in one executable, so it may change freely.
//
// - Every request carries the session's header. An error is a Kubernetes `Status` with an HTTP status code: 400 bad
//   parameter, 401 signed out, 403 forbidden, 404 not found, 409 conflict, 429 or 503 try again later.
// - `GET /ui/rows/...` streams JSON lines. Each line is a complete value that replaces the previous one. A line is sent
//   only if something changed, at most twice a second. An empty line is a heartbeat, sent every 5 s: reconnect if
//   nothing arrives for 15 s, and whenever a stream ends. To scroll or filter, close the stream and open another.
//   With `follow=false` the stream ends after its first line.
// - Times are milliseconds since the epoch. An absent field is unknown or does not apply; it is never zero.
// - Every string may contain any character, and must be rendered as text.

export type * from './manifest.ts';
export type * from './pipeline.ts';
export type * from './results.ts';

export type Time = number;

export interface Status {
  code: number;
  reason: string;
  message: string;
}

/** `GET /ui/api/me` */
export interface Me {
  user: string;
  /** The server's version. */
  version: string;
  /** The server's clock. */
  now: Time;
  /** The namespaces in which the caller may list Jobs or CronJobs, sorted. */
  namespaces: string[];
  /** Whether the caller may list nodes. */
  nodes: boolean;
  /** Whether the caller may list LocalQueues in some namespace. */
  queues: boolean;
}

/** Part of a list. Parameters: `from` (default 0) and `rows` (default 50, at most 200). */
export interface Window<Row, State extends string = never> {
  /** The number of rows that match all filters. */
  total: number;
  /** The position of `rows[0]`. */
  from: number;
  rows: Row[];
  /** The number of rows in each state, with every filter but `state` applied. A missing state has none. */
  counts: Partial<Record<State, number>>;
}

// Actions

/**
 * `POST /ui/api/actions/ACTION?ns=&name=&uid=` returns an `ActionResult`. Nodes and queues have no `ns`.
 * `retry`, `rerun` and `run` take `Changes` as an optional body, because the values of variables must stay out of URLs.
 * `cancel` makes the Job fail as cancelled, and does not delete it. `retry` also works on a deleted Job.
 * `drain` cordons the node and evicts its Pods, without waiting for them.
 */
export type Action =
  | 'retry'
  | 'rerun'
  | 'cancel'
  | 'suspend'
  | 'resume' // Jobs
  | 'run'
  | 'pause'
  | 'unpause' // CronJobs
  | 'cordon'
  | 'uncordon'
  | 'drain' // nodes
  | 'hold'
  | 'release'; // ClusterQueues

/** The actions that apply to an object in its current state. `false`: the caller lacks the permission. */
export type Actions = Partial<Record<Action, boolean>>;

export interface ActionResult {
  /** What happened, in one sentence. */
  message: string;
  /** The Job that `retry`, `rerun` or `run` created. */
  job?: JobRef;
  warnings?: string[];
  /** The original names of all Jobs that were retried, including dependents. */
  retried?: string[];
}

/** `JobChanges` in job.proto. */
export interface Changes {
  container?: string;
  memory?: string;
  cpu?: string;
  gpus?: number;
  image?: string;
  env?: Record<string, string>;
  timeoutSeconds?: number;
  args?: string[];
}

// Jobs

/** A verdict of `api::verdict` in lower case. `suspended` is a Job that waits because it is suspended. */
export type RunState = JobState | 'missed' | 'rejected';
export type JobState =
  'waiting' | 'running' | 'suspended' | 'succeeded' | 'failed' | 'blocked' | 'skipped' | 'replaced' | 'cancelled';

/** How a run went. Without a `uid`, there is neither a Job nor a record of it. */
export interface Verdict {
  state: RunState;
  name: string;
  uid?: string;
  cron?: string;
  scheduled?: Time;
  why: string;
}

export interface JobRef {
  ns: string;
  name: string;
  uid: string;
}

export interface JobRow extends JobRef {
  state: JobState;
  /** The verdict as the CLI prints it. */
  verdict: string;
  /** The cause in one word, such as Unschedulable or OOMKilled. May be empty. */
  reason: string;
  /** Why it waits or failed, in one line. May be empty. */
  why: string;
  created: Time;
  started?: Time;
  ended?: Time;
  /** The milliseconds that it has run, without suspensions. While that grows, `runningSince` replaces it. */
  ran?: number;
  /** Now, minus the time that it has run. */
  runningSince?: Time;
  /** The time that a run of a CronJob is for. */
  scheduled?: Time;
  /** Of a blocked or skipped Job: the upstream run that decided this. */
  rootCause?: Verdict;
  /** What this retry or manual run changed, such as `memory=8Gi`. */
  changes?: string[];
  /** Pod counts. `completions` is absent for a work queue. */
  active: number;
  succeeded: number;
  failed: number;
  completions?: number;
  /** The CronJob that it is a run of. */
  cron?: string;
  /** The name of the Job that it is a retry of. */
  retryOf?: string;
  /** Of a finished Job: its latest retry that still exists. The Job then has no actions. */
  retriedAs?: { name: string; uid: string; state: JobState };
  /** Of a queued Job. `position`, from 1, and `expectedStart` are absent unless it waits for quota. */
  queue?: { name: string; clusterQueue?: string; position?: number; waiting?: number; expectedStart?: Estimate };
  /** The Job was deleted, and the row comes from its record. */
  deleted?: true;
  actions: Actions;
}

/**
 * `GET /ui/rows/jobs?ns=&state=&q=&cron=&sort=&from=&rows=`
 *
 * - `ns`: empty means every namespace that the caller may list.
 * - `state`: comma-separated.
 * - `q`: words that must all occur in the namespace, name or `why`, ignoring case.
 * - `sort`: `created`, `name`, `duration`, or `state`, which puts failed Jobs first unless a retry has succeeded.
 *   A leading `-` reverses. The default is `-created`.
 */
export type JobsWindow = Window<JobRow, JobState>;

/**
 * `GET /ui/rows/history?ns=&state=&q=&cron=&label=&cause=&since=&until=&scheduledSince=&scheduledUntil=&sort=&from=&rows=`:
 * the records of Jobs that have ended, deleted or not, newest first. `sort=scheduled` orders by scheduled time. `label` is a label selector.
 * The four `Time`s are
 * inclusive bounds of the end and of the scheduled time. `counts` is empty.
 */
export type HistoryWindow = Window<JobRow, JobState>;

export type PodState = 'waiting' | 'starting' | 'running' | 'succeeded' | 'failed';

/** Its bar is waiting from `created`, starting from `scheduled`, and running from `started` until `ended`. */
export interface PodRow {
  name: string;
  state: PodState;
  /** Such as "exit 1", "OOMKilled" or "ImagePullBackOff". May be empty. */
  reason: string;
  index?: number;
  node?: string;
  exitCode?: number;
  restarts: number;
  created: Time;
  scheduled?: Time;
  started?: Time;
  ended?: Time;
  peakMemoryBytes?: number;
  /** The Pod was deleted, and the row comes from the log archive. */
  deleted?: true;
}

/** All Pods of a Job over time, in at most 120 buckets of `step` milliseconds. The arrays have the same length. */
export interface Strip {
  start: Time;
  step: number;
  /** The most Pods that were waiting or starting, or were running, at one instant in each bucket. */
  waiting: number[];
  running: number[];
  /** The Pods that ended in each bucket. */
  succeeded: number[];
  failed: number[];
}

export interface JobEvent {
  time: Time;
  /** Absent if it is about the Job itself. */
  pod?: string;
  warning: boolean;
  reason: string;
  message: string;
  count: number;
}

/**
 * `GET /ui/rows/job?ns=&name=&uid=&graph=&state=&q=&from=&rows=`: the live Job, else its newest record; `uid` selects
 * one attempt. The parameters from `state` on select Pods. Use `rows=0` for the logs and graph views.
 */
export interface JobPage {
  job: JobRow;
  /** What to do about `job.why`. May be empty. */
  nextStep: string;
  createdBy?: string;
  parallelism?: number;
  backoffLimit?: number;
  indexed: boolean;
  /** The names of the first 20 containers. */
  containers: string[];
  /** The original Job, its retries and other Jobs of the same name, oldest first, including this one. At most 20. */
  attempts: JobRow[];
  /** Whether it depends on a Job, or a Job depends on it. */
  hasGraph: boolean;
  /** Whether it collects files. */
  collects: boolean;
  /** Whether the caller may read its logs. */
  mayReadLogs: boolean;
  /** What was left out of its record. */
  cut: string[];
  /** Failed Pods by exit code, then unfinished ones, then the rest. Absent if the caller may not list Pods. */
  pods?: Window<PodRow, PodState>;
  /** Why deleted Pods may be missing from `pods`. */
  notice?: string;
  /** With `graph=true`, which needs the permission to list Jobs. */
  graph?: Graph;
  /** Absent if there are no Pods. */
  strip?: Strip;
  /** The latest 20 of the Job, and 30 of its Pods with warnings preferred, newest first. Absent if the caller may not list Events. */
  events?: JobEvent[];
}

/** The usage of one resource by the container that used most: memory in bytes, or CPU in millicores. */
export interface Usage {
  /** The peak of memory, or the average of CPU. */
  used?: number;
  /** `used` is a lower bound. */
  atLeast?: boolean;
  /** Of a running Job. */
  now?: number;
  request?: number;
  limit?: number;
  /** A quantity, such as `2Gi`. */
  suggested?: string;
  /** What the suggestion is based on. */
  basis?: string;
}

/**
 * `GET /ui/api/explain?ns=&name=&uid=`: the Job's usage, and its failures with their last log lines. It reads logs and
 * asks nodes, so fetch it when `job.why` or `job.failed` changes, and every few seconds at most.
 */
export interface Explanation {
  /** Like `JobRow.why`, with the last log line if the caller may read logs. */
  why: string;
  nextStep: string;
  /** Why log lines are missing, if they are. */
  notice?: string;
  memory: Usage;
  cpu: Usage;
  cpuMilliseconds?: number;
  /** What else the nodes have reported, such as OOM kills before a restart. */
  notes: string[];
  failures: {
    /** Such as "37 of 40 Pods: exit 1, connection refused". */
    summary: string;
    nextStep: string;
    /** Such as "exit 1" or "OOMKilled". */
    cause: string;
    pods: number;
    /** One of these Pods, and its last log lines. */
    pod: string;
    container: string;
    lines: string[];
  }[];
}

// Logs

/** One run of one container. */
export interface LogSource {
  pod: string;
  container: string;
  /** 0 for the first run, 1 after the first restart. */
  run: number;
  index?: number;
  exitCode?: number;
}

/**
 * `GET /ui/api/logs?ns=&name=&uid=&pod=&container=&tail=&follow=` streams these as JSON lines, with heartbeats. It
 * merges the logs of at most 20 Pods (failed, then running ones first), from their nodes or the archive. `tail` is the
 * number of lines for each source (default 5,000, at most 100,000). Pods that start later are added.
 *
 * Lines of one source are in order; the page orders sources by `time`. A stream that stops without `end` was
 * interrupted: open it again and start over.
 *
 * `GET /ui/api/download?ns=&name=&uid=&pod=&container=` returns the complete logs of all Pods as plain text.
 */
export type LogMessage =
  /** Every source so far. The list only grows. `pods` is the number of the Job's Pods that have logs. */
  | { sources: LogSource[]; pods: number; warnings: string[] }
  /** `[position in sources, time, text]`. `time` is RFC 3339 with nine decimals, so it sorts as text. */
  | { lines: [number, string, string][] }
  /** A source could not be read, or not to its end. */
  | { source: number; error: string }
  /** Everything was sent, and the Job has ended or `follow` is false. */
  | { end: true };

// Dependency graph

/** The Jobs that are connected to one Job. A name stands for the attempt that the dependency refers to. */
export interface Graph {
  /** `job` is absent if no Job has this name. */
  nodes: { name: string; job?: JobRow }[];
  /** `to` depends on `from`. Both are names in `nodes`. */
  edges: { from: string; to: string; condition: string; state: 'Waiting' | 'Partial' | 'Met' | 'Failed' }[];
  /** The number of connected Jobs. Above 200, `nodes` has only this Job and up to 199 direct neighbours. */
  total: number;
}

// CronJobs

export type CronState = 'active' | 'paused' | 'failing' | 'missed';

export interface CronRun {
  name: string;
  uid?: string;
  state: RunState;
  scheduled?: Time;
  /** Absent unless it has ended. */
  seconds?: number;
}

export interface CronRow {
  ns: string;
  name: string;
  uid: string;
  state: CronState;
  /** The run that decides its health, and that run's verdict as the CLI prints it. */
  health?: Verdict;
  verdict?: string;
  schedule: string;
  timeZone?: string;
  /** The cause of `health`. May be empty. */
  why: string;
  /** Absent while it is paused. */
  next?: Time;
  /** The runs of the next 24 hours, at most one for each quarter of an hour. */
  upcoming: Time[];
  /** The last 30 scheduled times, oldest first. Empty if the caller may not list Jobs. */
  runs: CronRun[];
  actions: Actions;
}

/** `GET /ui/rows/crons?ns=&state=&q=&from=&rows=`: failing ones first, then by namespace and name. */
export type CronsWindow = Window<CronRow, CronState>;

// Nodes

export type NodeState = 'ready' | 'cordoned' | 'down';

export interface Resources {
  cpuMillis: number;
  memoryBytes: number;
  gpus: number;
  pods: number;
}

export interface NodeRow {
  name: string;
  uid: string;
  state: NodeState;
  /** Conditions that need attention, such as DiskPressure. */
  problems: string[];
  version: string;
  created: Time;
  /** When it last became ready or not ready. */
  since?: Time;
  allocatable: Resources;
  /** The requests of its unfinished Pods. Absent unless the caller may list Pods in every namespace. */
  requested?: Resources;
  /** The number of its unfinished Pods that the caller may list, and the first 50 of them. */
  podCount: number;
  pods: { ns: string; name: string; job?: string }[];
  actions: Actions;
}

/** `GET /ui/rows/nodes?state=&q=&from=&rows=`: down ones first, then cordoned ones and those with problems. */
export interface NodesWindow extends Window<NodeRow, NodeState> {
  /** The sums over the ready nodes that match `q`. */
  totals: { allocatable: Resources; requested?: Resources };
}

// Queues

export type QueueState = 'active' | 'held' | 'draining' | 'inactive' | 'missing';

export interface Estimate {
  time: Time;
  /** Such as "deadlines" or "earlier runs". */
  basis: string;
}

/** The quota of one resource in one flavor. Amounts are quantities, such as `4Gi`. */
export interface Quota {
  flavor: string;
  resource: string;
  nominal: string;
  used: string;
  /** `used` as a fraction of `nominal`, at most 1. */
  share: number;
  /** `used` exceeds `nominal`: the queue borrows, or has been shrunk. */
  over: boolean;
}

/** A ClusterQueue. It is `missing` if only LocalQueues name it. Counts and usage cover all namespaces. */
export interface QueueRow {
  name: string;
  uid: string;
  state: QueueState;
  /** Why it admits nothing. May be empty. */
  why: string;
  cohort?: string;
  strategy: string;
  weight: string;
  maxLength?: number;
  quotas: Quota[];
  admitted: number;
  waiting: number;
  /** Its Jobs that ask for no quota now, for example because they are suspended. */
  notReady: number;
  /** The number of its LocalQueues that the caller may see, and the first 10 of them. */
  localQueueCount: number;
  localQueues: { ns: string; name: string; state: QueueState }[];
  actions: Actions;
}

/** `GET /ui/rows/queues?ns=&state=&q=&from=&rows=`: those that admit nothing first, then by name. */
export type QueuesWindow = Window<QueueRow, QueueState>;

export interface QueueEntry extends JobRef {
  kind: 'Job' | 'Pod';
  /** From 1. Absent unless it waits for quota. */
  position?: number;
  priority: number;
  pods: number;
  /** For all its Pods together. */
  requests: Record<string, string>;
  /** When it was admitted or, if it waits, created. */
  since?: Time;
  why: string;
  /** Its start if it waits, and otherwise its end. */
  expected?: Estimate;
}

/** `GET /ui/rows/queue?name=&rows=`: a ClusterQueue, with the first `rows` entries of each list that the caller may get. */
export interface QueuePage {
  queue: QueueRow;
  admitted: QueueEntry[];
  waiting: QueueEntry[];
  notReady: QueueEntry[];
  /** The number of those that the caller may not get. */
  admittedHidden: number;
  waitingHidden: number;
  notReadyHidden: number;
}
