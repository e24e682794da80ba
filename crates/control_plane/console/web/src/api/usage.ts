// The output of `raftsman usage -o json`, which `UsageFiles.json` holds as text.

type Group = 'day' | 'namespace' | 'queue' | 'user';
export type Hours = Record<'podHours' | 'cpuHours' | 'memoryGiBHours' | 'gpuHours', number>;

export interface UsageReport {
  from: string;
  to: string;
  groupBy: Group[];
  items: (Hours & Partial<Record<Group, string>>)[];
  total: Hours;
}
