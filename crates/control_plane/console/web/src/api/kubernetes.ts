// The parts of Kubernetes objects that the page reads.

export interface Status {
  code: number;
  reason: string;
  message: string;
  details?: { causes?: { reason?: string }[] };
}

export interface Container {
  name: string;
  image?: string;
  command?: string[];
  args?: string[];
  env?: { name: string; value?: string; valueFrom?: Record<string, Record<string, string>> }[];
  envFrom?: { prefix?: string; secretRef?: { name: string }; configMapRef?: { name: string } }[];
  resources?: { requests?: Record<string, string>; limits?: Record<string, string> };
}

export interface JobSpec {
  activeDeadlineSeconds?: number;
  backoffLimitPerIndex?: number;
  template?: { spec?: { containers?: Container[]; initContainers?: Container[] } };
}

/** A Job or a CronJob. */
export interface Workload {
  metadata: { labels?: Record<string, string> };
  spec?: JobSpec & { jobTemplate?: { spec?: JobSpec } };
  status?: { outputs?: { index?: number; text?: string }[] };
}
