//! `jobs/retry`: runs a failed Job again, and those that failed because of it. `api::retry` decides; here it is written.

use std::time::Duration;

use api::status;
use proto::batch_v1::{Job, JobList};
use proto::meta_v1::{ListMeta, ObjectMeta};

use super::ask::Check;
use super::{Ask, GroupAsk, Part, Registry, StatusError, Target, WriteOptions, manager};
use crate::auth::Permit;
use crate::context::RequestContext;
use crate::managed::{self, Writer};
use crate::object::AnyObject;

/// How many unstarted handlers are checked, because a transaction has a limit.
const CHECKS_MAX: usize = 32;
/// How often a retry is decided again because one of them has changed.
const ATTEMPTS_MAX: usize = 5;

impl Registry {
    /// Makes the new Jobs, all in one group. That of the named one comes first in the answer.
    ///
    /// # Errors
    /// 404, 409 where the Job has not failed or somebody else runs it again, 413 where more hangs on it than a group takes.
    pub async fn retry(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        options: &WriteOptions,
    ) -> Result<JobList, StatusError> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(created) = self.retry_once(ctx, permit, options).await? {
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
        options: &WriteOptions,
    ) -> Result<Option<JobList>, StatusError> {
        let Target { resource, namespace, name } = permit.target();
        self.caches.consistent().await?;
        let failed = self.current(ctx, &permit)?;
        let known = self.caches.kind(resource).view(namespace, 0).objects;
        // There may be very many.
        let decide = move || {
            let job = |object: AnyObject| object.downcast::<Job>();
            let jobs: Vec<Job> = known.iter().filter_map(|known| job(known.decode())).collect();
            let retries = api::retry::again(&job(failed.decode()).unwrap_or_default(), &jobs)?;
            let handlers = api::retry::unstarted_handlers(&retries, &jobs).take(CHECKS_MAX);
            let handlers: Vec<ObjectMeta> = handlers.filter_map(|handler| handler.metadata.clone()).collect();
            Ok::<_, String>((retries, handlers))
        };
        let decided = tokio::task::spawn_blocking(decide).await.map_err(status::internal_error)?;
        let (jobs, handlers) = decided.map_err(|why| status::conflict(resource.info, name, &why))?;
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
