//! Tells the user that a Job waits for one that has already ended and was deleted, as by its TTL.
//!
//! The record cannot meet the dependency, because names are reused: a pipeline that is submitted in any order would start on the
//! results of its previous run.

use api::advice::Command;
use api::job_record::COMPLETE;
use api::meta::Object;
use api::{dependency, rerun, retry, time};
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use proto::batch_v1::Job;

use super::Registry;

/// The dependencies that one response describes.
const DESCRIBED_MAX: usize = 5;

impl Registry {
    /// What happened to each deleted Job that `job` waits for, and what to do.
    pub(crate) fn deleted_dependencies(&self, ctx: &RequestContext, job: &Job) -> Vec<String> {
        let awaited = dependency::awaited(job);
        // A CronJob keeps the results of its deleted runs.
        let open = dependency::of(job).into_iter().filter(|on| on.cron_job.is_empty() && awaited.contains(&on.name));
        open.filter_map(|on| self.describe_deleted(ctx, job, &on.name)).take(DESCRIBED_MAX).collect()
    }

    /// `None` if an attempt can meet the dependency, or if there is no record that the caller may read.
    fn describe_deleted(&self, ctx: &RequestContext, dependent: &Job, name: &str) -> Option<String> {
        let namespace = dependent.namespace();
        if self.cached(job_lookup::jobs(namespace, name)).is_some()
            || job_lookup::retired_attempt(self, namespace, name).is_some()
        {
            return None;
        }
        let latest = self.latest_entry(&self.namespace_uid(namespace)?, name, "", ctx.now)?;
        self.authorizer.permit(&ctx.identity, "get", job_lookup::jobs(namespace, &latest.name), "").ok()?;
        let retries = job_lookup::live_retries(&self.caches, namespace, name);
        if retry::latest(None, retries.iter().collect(), dependent.created_at())
            .is_some_and(|job| !rerun::is_withdrawn(job))
        {
            return None;
        }
        let flag = if latest.result == COMPLETE { "--rerun" } else { "" };
        let retry = Command::on("raftsman job retry", name, namespace).words(flag);
        Some(format!(
            "The dependency {name} was deleted, by a user or by ttlSecondsAfterFinished, so its last result ({} at {}) does not \
             count. This Job waits for a new Job of that name: submit one, or remove the dependency. To repeat the deleted Job \
             together with its earlier dependents, run {retry}.",
            latest.result,
            time::rfc3339(latest.end),
        ))
    }
}
