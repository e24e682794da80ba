// The part of the contract in types.ts that is about the files that a Job collects.
import type { Time } from './types.ts';

/** The files of one task. `GET /ui/api/result?ns=&name=&uid=&result=ID` returns them as a tar archive. */
export interface ResultRow {
  id: string;
  /** Absent unless the Job is Indexed. */
  index?: number;
  /** The task has not succeeded, so its files may be incomplete. */
  partial: boolean;
  bytes: number;
  time?: Time;
  /** The name of the download. */
  file: string;
}

/**
 * `GET /ui/rows/results?ns=&name=&uid=&from=&rows=`: the results of the indexes from `from` to before `next`, or
 * `{denied: true}` if the caller may not get files.
 */
export interface Results {
  rows: ResultRow[];
  from: number;
  /** Absent on the last page. */
  next?: number;
  /** How many of these tasks have succeeded, but no longer have their result. */
  expired: number;
  /** How many others have no row. */
  absent: number;
}
