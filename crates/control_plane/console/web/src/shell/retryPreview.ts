// What a retry or a rerun would do, from the server's dry run.
import { ApiError, post } from '../api/http.ts';
import type { Action, ActionResult } from '../api/types.ts';
import type { Target } from '../lib/actions.ts';
import { actionFor, type Repair, type ZonedPlanRow } from '../lib/repair.ts';
import { withParams } from '../lib/routes.ts';

export interface Preview {
  /** The original names of the Jobs that would run again, as `namespace/name`. */
  jobs: string[];
  /** Their new attempts. */
  plan: ZonedPlanRow[];
  warnings: string[];
  /** Why the server rejects the request, for each Job for which it does. */
  refusals: string[];
}

/** Only the run of a CronJob has a current template. */
export const latestFor = (target: Target, latest: boolean) => (latest && target.cron ? { latest } : {});

/** A dry run that fails does not prevent the request, because changes may still make the retry possible. */
export async function previewRetry(
  action: Action,
  targets: Target[],
  latest: boolean,
  repair: Repair,
  isStale: () => boolean,
): Promise<Preview> {
  const jobs = new Set<string>();
  const plan = new Map<string, ZonedPlanRow>();
  const warnings = new Set<string>();
  const refusals: string[] = [];
  const spansNamespaces = targets.some(({ ns }) => ns !== targets[0]?.ns);
  for (const target of targets) {
    const { ns, name, uid, retryOf } = target;
    if (isStale()) break;
    if (jobs.has(`${ns}/${retryOf ?? name}`)) continue;
    try {
      const url = withParams(`/ui/api/actions/${actionFor(action, repair)}`, { ns, name, uid });
      const result = await post<ActionResult>(url, { dryRun: true, ...repair, ...latestFor(target, latest) });
      result.retried?.forEach((name) => jobs.add(`${ns}/${name}`));
      result.warnings?.forEach((warning) => warnings.add(warning));
      for (const row of result.plan ?? []) {
        const job = spansNamespaces ? `${ns}/${row.job}` : row.job;
        plan.set(job, { ...row, job, zone: target.scheduledZone });
      }
    } catch (thrown) {
      const { transient, message } = ApiError.from(thrown);
      if (transient) warnings.add(`The dry run for ${name} failed: ${message}`);
      else refusals.push(targets.length > 1 ? `Job ${name}: ${message}` : message);
    }
  }
  return { jobs: [...jobs], plan: [...plan.values()], warnings: [...warnings], refusals };
}
