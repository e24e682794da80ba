// Tells the retries of a Job from other Jobs that had its name.

/** `jobs` are oldest first, so each original Job is followed by its own retries. */
export function splitAttempts<Job extends { uid: string; retryOf?: string }>(jobs: Job[], uid: string) {
  const families: Job[][] = [];
  for (const job of jobs) {
    const family = families.at(-1);
    if (family && job.retryOf) family.push(job);
    else families.push([job]);
  }
  const attempts = families.find((family) => family.some((job) => job.uid === uid)) ?? [];
  return { attempts, namesakes: jobs.filter((job) => !attempts.includes(job)) };
}
