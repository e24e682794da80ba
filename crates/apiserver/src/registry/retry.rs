//! `jobs/retry`: runs a failed Job again, and those that failed because of it. `api::retry` decides; here it is written.

use std::collections::HashSet;
use std::time::Duration;

use api::meta::Object;
use api::time::Instant;
use api::{clock, job_record, status};
use proto::batch_v1::{Job, JobList};
use proto::meta_v1::{ListMeta, ObjectMeta, OwnerReference};

use super::ask::Check;
use super::{Ask, GroupAsk, Registry, StatusError, WriteOptions, manager};
use crate::auth::Permit;
use crate::model::context::RequestContext;
use crate::model::managed::{self, Writer};
use crate::model::object::AnyObject;
use crate::model::resource::{Part, Target};

/// How many unstarted handlers are checked, because a transaction has a limit.
const CHECKS_MAX: usize = 32;
/// How often a retry is decided again because one of them has changed.
const ATTEMPTS_MAX: usize = 5;

/// Attempts are ordered by their creation times, so a retry is not dated before the earlier ones. Dates far in the future are
/// ignored, because the retry would then also replace every new Job of that name until then.
fn creation_time(retries: &[Job], jobs: &[Job], now: Instant) -> Instant {
    let names: HashSet<&str> = retries.iter().map(api::retry::known_as).collect();
    let attempts = jobs.iter().filter(|job| names.contains(api::retry::known_as(job)));
    attempts.filter_map(Job::created_at).filter(|at| !clock::is_future(*at, now)).fold(now, Instant::max)
}

impl Registry {
    /// Makes the new Jobs, all in one group. That of the named one comes first in the answer. A `uid` that is not empty selects one
    /// of the Jobs that had this name. A deleted Job is retried from its record.
    ///
    /// # Errors
    /// 404, 409 where the Job has not failed or somebody else runs it again, 413 where more hangs on it than a group takes.
    pub async fn retry(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        uid: &str,
        options: &WriteOptions,
    ) -> Result<JobList, StatusError> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(created) = self.retry_once(ctx, permit, uid, options).await? {
                return Ok(created);
            }
        }
        let Target { resource, name, .. } = permit.target();
        Err(status::conflict(resource.info, name, "its dependent Jobs were modified concurrently; try again"))
    }

    /// `None`: a handler has changed meanwhile. If it has started on the old result, it needs a retry of its own.
    async fn retry_once(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        uid: &str,
        options: &WriteOptions,
    ) -> Result<Option<JobList>, StatusError> {
        let Target { resource, namespace, .. } = permit.target();
        self.caches.consistent().await?;
        let (failed, is_deleted) = match self.current(ctx, &permit) {
            Ok(live) if uid.is_empty() || live.uid() == uid => {
                (live.decode().downcast::<Job>().unwrap_or_default(), false)
            }
            Err(error) if !error.is_not_found() => return Err(error),
            _ => (self.recorded(ctx, permit.target(), uid).await?, true),
        };
        let name = &failed.name().to_owned();
        let known = self.caches.kind(resource).view(namespace, 0).objects;
        let now = ctx.now;
        // There may be very many.
        let decide = move || {
            let job = |object: AnyObject| object.downcast::<Job>();
            let mut jobs: Vec<Job> = known.iter().filter_map(|known| job(known.decode())).collect();
            if is_deleted {
                api::retry::add_deleted(&failed, &mut jobs)?;
            }
            let retries = api::retry::again(&failed, &jobs)?;
            let handlers = api::retry::unstarted_handlers(&retries, &jobs).take(CHECKS_MAX);
            let handlers: Vec<ObjectMeta> = handlers.filter_map(|handler| handler.metadata.clone()).collect();
            Ok::<_, String>((creation_time(&retries, &jobs, now), retries, handlers))
        };
        let decided = threads::blocking(decide).await.map_err(status::internal_error)?;
        let (now, jobs, handlers) = decided.map_err(|why| status::conflict(resource.info, name, &why))?;
        let ctx = &RequestContext { now, ..ctx.clone() };
        let collection = Target { name: "", ..permit.target() };
        let writer = Writer { manager: manager(ctx, options), applies: false, subresource: "", now: ctx.now };
        let create = |job: Job| {
            let object = managed::recorded(resource, Part::Main, None, Box::new(job), &writer);
            Ok(Ask::Create { permit: self.permit(ctx, "create", collection, "")?, object, begun: true })
        };
        let writes = jobs.into_iter().map(create).collect::<Result<Vec<Ask<'_>>, StatusError>>()?;
        let check = |seen| self.unchanged(ctx, collection, seen);
        let checks = handlers.iter().map(check).collect::<Result<Vec<Check<'_>>, StatusError>>()?;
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

    /// The latest attempt of a deleted Job, from the history.
    async fn recorded(&self, ctx: &RequestContext, target: Target<'_>, uid: &str) -> Result<Job, StatusError> {
        let not_found = move || status::not_found(target.resource.info, target.name);
        self.history.reached(self.caches.revision()).await?;
        let namespace_uid = self.namespace_uid(target.namespace).ok_or_else(not_found)?;
        let named = self.history.entry(&namespace_uid, target.name, uid, ctx.now).ok_or_else(not_found)?;
        let latest = self.history.index().namespace(&namespace_uid).map(|all| all.latest_attempt(&named).clone());
        let latest = latest.ok_or_else(not_found)?;
        let target = Target { name: &latest.name, ..target };
        self.permit(ctx, "get", target, "")?;
        if let Some(live) = self.cached(target).filter(|live| live.uid() == *latest.uid) {
            return Ok(live.decode().downcast::<Job>().unwrap_or_default());
        }
        let record = self.history.read_whole(&namespace_uid, &latest).await?.ok_or_else(not_found)?;
        let mut job =
            job_record::for_retry(record).map_err(|why| status::conflict(target.resource.info, &latest.name, &why))?;
        // The garbage collector would delete the retry at once.
        job.metadata.get_or_insert_default().owner_references.retain(|owner| !self.is_gone(target.namespace, owner));
        Ok(job)
    }

    fn is_gone(&self, namespace: &str, owner: &OwnerReference) -> bool {
        let mut kinds = self.resources().iter();
        let resource = kinds.find(|one| one.info.kind == owner.kind && one.info.api_version() == owner.api_version);
        let current = resource.map(|resource| self.cached(Target { resource, namespace, name: &owner.name }));
        current.is_some_and(|current| current.is_none_or(|current| current.uid() != owner.uid))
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
