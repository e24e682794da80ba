// The parts of Kubernetes objects that the page reads.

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

/** `GET /ui/api/spec?ns=&name=&uid=` for a Job, or `?ns=&cron=` for a CronJob: the object, as kubectl gets it. */
export interface Manifest {
  object: {
    metadata: { labels?: Record<string, string> };
    spec?: JobSpec & { jobTemplate?: { spec?: JobSpec } };
    status?: { outputs?: { index?: number; text?: string }[] };
  };
  yaml: string;
}
