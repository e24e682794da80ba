//! `jobs/retry`: runs a Job again, and those that failed because of it. `api::retry` decides; here it is written.

mod deleted;
mod related;

use std::collections::HashSet;
use std::time::Duration;

use api::meta::Object;
use api::time::Instant;
use api::{clock, job_changes, retry, status};
use apiserver_core::auth::Permit;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::Target;
use proto::batch_v1::{Job, JobList};
use proto::meta_v1::{ListMeta, ObjectMeta};
use proto::raftsman_v1::JobChanges;

use super::ask::Check;
use super::{Ask, GroupAsk, Registry, StatusError, WriteOptions};

/// How many unstarted followers are checked, because a transaction has a limit.
const CHECKS_MAX: usize = 32;
/// How often a retry is decided again because one of them has changed.
const ATTEMPTS_MAX: usize = 5;

/// The result of a retry.
#[derive(Debug)]
pub struct Retried {
    /// The new Jobs. That of the named one comes first.
    pub jobs: JobList,
    /// What the retry does not repair, and what admission says about the changes.
    pub warnings: Vec<String>,
}

/// Attempts are ordered by their creation times, so a retry is not dated before the earlier ones. Dates far in the future are
/// ignored, because the retry would then also replace every new Job of that name until then.
fn creation_time(retries: &[Job], jobs: &[Job], now: Instant) -> Instant {
    let names: HashSet<&str> = retries.iter().map(retry::known_as).collect();
    let attempts = jobs.iter().filter(|job| names.contains(retry::known_as(job)));
    attempts.filter_map(Job::created_at).filter(|at| !clock::is_future(*at, now)).fold(now, Instant::max)
}

impl Registry {
    /// [`Registry::retry_with`] without changes.
    ///
    /// # Errors
    /// The same.
    pub async fn retry(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        uid: &str,
        options: &WriteOptions,
    ) -> Result<Retried, StatusError> {
        self.retry_with(ctx, permit, uid, &JobChanges::default(), false, options).await
    }

    /// Creates the new Jobs, all in one group. A `uid` that is not empty selects one of the Jobs that had this name. A deleted
    /// Job is retried from its record. With `rerun`, the Job may have succeeded, and starts over with all that follows it.
    ///
    /// # Errors
    /// 400 for invalid changes, 403 if its Pods could not run with them or the cluster version is too low, 404, 409 if the Job
    /// has not failed or somebody else runs it again, 413 if more depends on it than a group takes.
    pub async fn retry_with(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        uid: &str,
        changes: &JobChanges,
        rerun: bool,
        options: &WriteOptions,
    ) -> Result<Retried, StatusError> {
        let target = permit.target();
        self.permit(ctx, "create", Target { name: "", ..target }, "")?;
        for _ in 0..ATTEMPTS_MAX {
            self.caches.consistent().await?;
            if rerun || !job_changes::is_empty(changes) {
                self.require_changes_supported(target)?;
            }
            let (mut plan, jobs) = self.plan_retry(ctx, permit, uid, rerun).await?;
            plan.retries.iter().try_for_each(|retry| self.require_results(retry))?;
            let ctx = &RequestContext { now: creation_time(&plan.retries, &jobs, ctx.now), ..ctx.clone() };
            plan.warnings.extend(self.change_job(ctx, &mut plan.retries[0], changes, &plan.failures)?);
            let waiting = retry::unstarted_followers(&plan.retries, &jobs, rerun);
            if let Some(jobs) = self.create_retries(ctx, target, plan.retries, &waiting, options).await? {
                return Ok(Retried { jobs, warnings: plan.warnings });
            }
        }
        let cause = "its dependent Jobs were modified concurrently; try again";
        Err(status::conflict(target.resource.info, target.name, cause))
    }

    /// Also returns the related Jobs, with the deleted ones that are retried.
    async fn plan_retry(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        uid: &str,
        rerun: bool,
    ) -> Result<(retry::Plan, Vec<Job>), StatusError> {
        let target = permit.target();
        // A Job that is missing from this view has its record by the revision that is read next.
        let cached = self.caches.kind(target.resource).view(target.namespace, 0).objects;
        self.history.reached(self.caches.revision()).await?;
        let named = match self.current(ctx, &permit) {
            Ok(live) if uid.is_empty() || live.uid() == uid => live.decode().downcast::<Job>().unwrap_or_default(),
            Err(error) if !error.is_not_found() => return Err(error),
            _ => self.recorded(ctx, target, uid, rerun).await?,
        };
        let conflict = |why: retry::Error| status::conflict(target.resource.info, named.name(), &why.to_string());
        let (mut live, mut jobs) = threads::in_place(|| (related::names(&cached), related::select(&cached, &named)));
        live.extend([named.name(), retry::known_as(&named)]);
        retry::add_deleted(&named, &mut jobs).map_err(conflict)?;
        let start = threads::in_place(|| retry::start(&named, &jobs, rerun).cloned()).map_err(conflict)?;
        if let Some(root) = self.deleted_root_cause(&start, &live, ctx.now) {
            return Err(conflict(retry::Error::Blocked(root)));
        }
        let warnings = self.restore_followers(ctx, &start, &live, &mut jobs, rerun).await?;
        threads::in_place(|| related::add_relatives(&cached, &start, &mut jobs));
        let mut plan = threads::in_place(|| retry::plan(&start, &jobs, rerun));
        plan.warnings.splice(..0, warnings);
        Ok((plan, jobs))
    }

    /// `None`: one of the `waiting` Jobs has changed meanwhile. If it has started on the old result, it needs a retry of its own.
    async fn create_retries(
        &self,
        ctx: &RequestContext,
        target: Target<'_>,
        retries: Vec<Job>,
        waiting: &[&Job],
        options: &WriteOptions,
    ) -> Result<Option<JobList>, StatusError> {
        let create = |job: Job| self.job_creation(ctx, target.namespace, job, options);
        let writes = retries.into_iter().map(create).collect::<Result<Vec<Ask<'_>>, StatusError>>()?;
        let checks = waiting.iter().take(CHECKS_MAX).map(|job| self.unchanged(ctx, target, job.meta()));
        let checks = checks.collect::<Result<Vec<Check<'_>>, StatusError>>()?;
        let first_check = writes.len();
        let group = GroupAsk { writes, checks, fence: None };
        let answer =
            self.commit(ctx, &mut [group], options.dry_run, Duration::ZERO).await?.pop().expect("one answer a group");
        let (revision, done) = match answer {
            Err(refused) if usize::try_from(refused.index).is_ok_and(|index| index >= first_check) => return Ok(None),
            answer => answer.map_err(|refused| refused.error)?,
        };
        let metadata = Some(ListMeta { resource_version: revision.to_string(), ..ListMeta::default() });
        let items = done.into_iter().filter_map(|done| done.object.downcast::<Job>());
        Ok(Some(JobList { metadata, items: items.collect() }))
    }

    fn unchanged<'a>(
        &self,
        ctx: &RequestContext,
        jobs: Target<'a>,
        seen: &'a ObjectMeta,
    ) -> Result<Check<'a>, StatusError> {
        let permit = self.permit(ctx, "get", Target { name: &seen.name, ..jobs }, "")?;
        Ok(Check { permit, uid: seen.uid.clone(), resource_version: seen.resource_version.clone() })
    }
}
