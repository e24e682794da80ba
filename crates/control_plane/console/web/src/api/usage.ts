/** `GET /ui/api/usage?ns=&start=&end=&by=`: the output of `raftsman usage` in both formats. */
export type UsageFiles = Record<'json' | 'csv', string>;

type Group = 'day' | 'namespace' | 'queue' | 'user';
export type Hours = Record<'podHours' | 'cpuHours' | 'memoryGiBHours' | 'gpuHours', number>;

export interface UsageReport {
  from: string;
  to: string;
  groupBy: Group[];
  items: (Hours & Partial<Record<Group, string>>)[];
  total: Hours;
}
