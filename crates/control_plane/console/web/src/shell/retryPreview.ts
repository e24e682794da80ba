// What a retry or a rerun would do, from the server's dry run.
import { ApiError, post } from '../api/http.ts';
import type { Action, ActionResult } from '../api/types.ts';
import type { Target } from '../lib/actions.ts';
import { withParams } from '../lib/routes.ts';

export interface Preview {
  /** The original names of the Jobs that would run again, as `namespace/name`. */
  jobs: string[];
  warnings: string[];
}

/** Only the run of a CronJob has a current template. */
export const latestFor = (target: Target, latest: boolean) => (latest && target.cron ? { latest } : {});

/** A dry run that fails becomes a warning, because changes may still make the retry possible. */
export async function previewRetry(
  action: Action,
  targets: Target[],
  latest: boolean,
  isStale: () => boolean,
): Promise<Preview> {
  const [jobs, warnings] = [new Set<string>(), new Set<string>()];
  for (const target of targets) {
    const { ns, name, uid, retryOf } = target;
    if (isStale()) break;
    if (jobs.has(`${ns}/${retryOf ?? name}`)) continue;
    try {
      const body = { dryRun: true, ...latestFor(target, latest) };
      const result = await post<ActionResult>(withParams(`/ui/api/actions/${action}`, { ns, name, uid }), body);
      result.retried?.forEach((name) => jobs.add(`${ns}/${name}`));
      result.warnings?.forEach((warning) => warnings.add(warning));
    } catch (thrown) {
      warnings.add(`The dry run for ${name} failed: ${ApiError.from(thrown).message}`);
    }
  }
  return { jobs: [...jobs], warnings: [...warnings] };
}
