//! What earlier runs of a Job have used.

use api::job_record::{self, COMPLETE};
use api::meta::Object;
use api::why::usage::EarlierRun;
use apiserver_core::model::context::RequestContext;
use proto::batch_v1::Job;

use crate::registry::Registry;

const RUNS_MAX: usize = 10;

/// The latest successful runs of the Job's CronJob, or else of its name, apart from itself. Empty if the caller may not get
/// all Jobs of the namespace.
pub(crate) fn earlier_runs(registry: &Registry, ctx: &RequestContext, job: &Job) -> Vec<EarlierRun> {
    let may_get = super::may_get(registry, &ctx.identity, job.namespace(), "");
    let uid = registry.namespace_uid(job.namespace()).filter(|_| may_get);
    let (index, cutoff) = (registry.history.index(), registry.history.cutoff(registry.now()));
    let Some(namespace) = uid.and_then(|uid| index.namespace(&uid)) else { return Vec::new() };
    let name = api::retry::known_as(job);
    let mut runs: Vec<_> = match job_record::cron_job(job) {
        Some(cron_job) => namespace.runs.get(cron_job).into_iter().flatten().collect(),
        None => namespace.attempts(name).collect(),
    };
    runs.retain(|run| run.result == COMPLETE && run.end >= cutoff && *run.uid != *job.uid());
    runs.sort_unstable();
    let measured = runs.into_iter().rev().filter_map(|run| {
        Some(EarlierRun { usage: run.usage?, run_time: run.run_time.filter(|_| run.retry_of.is_empty()) })
    });
    measured.take(RUNS_MAX).collect()
}
