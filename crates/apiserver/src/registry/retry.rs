//! `jobs/retry`: runs a failed Job again, and those that failed because of it. `api::retry` decides; here it is written.

use std::time::Duration;

use api::status;
use proto::batch_v1::{Job, JobList};
use proto::meta_v1::ListMeta;

use super::{Ask, GroupAsk, Part, Registry, StatusError, Target, WriteOptions, manager};
use crate::auth::Permit;
use crate::context::RequestContext;
use crate::managed::{self, Writer};
use crate::object::AnyObject;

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
        let Target { resource, namespace, name } = permit.target();
        self.caches.consistent().await?;
        let failed = self.current(ctx, &permit)?;
        let known = self.caches.kind(resource).view(namespace, 0).objects;
        // There may be very many.
        let decide = move || {
            let job = |object: AnyObject| object.downcast::<Job>();
            let jobs: Vec<Job> = known.iter().filter_map(|known| job(known.decode())).collect();
            api::retry::again(&job(failed.decode()).unwrap_or_default(), &jobs)
        };
        let decided = tokio::task::spawn_blocking(decide).await.map_err(status::internal_error)?;
        let jobs = decided.map_err(|why| status::conflict(resource.info, name, &why))?;
        let collection = Target { name: "", ..permit.target() };
        let writer = Writer { manager: manager(ctx, options), applies: false, subresource: "", now: ctx.now };
        let create = |job: Job| {
            let object = managed::recorded(resource, Part::Main, None, Box::new(job), &writer);
            Ok(Ask::Create { permit: self.permit(ctx, "create", collection, "")?, object, begun: true })
        };
        let writes = jobs.into_iter().map(create).collect::<Result<Vec<Ask<'_>>, StatusError>>()?;
        let group = GroupAsk { writes, ..GroupAsk::default() };
        let answer =
            self.commit(ctx, &mut [group], options.dry_run, Duration::ZERO).await?.pop().expect("one answer a group");
        let (revision, done) = answer.map_err(|refused| refused.error)?;
        let metadata = Some(ListMeta { resource_version: revision.to_string(), ..ListMeta::default() });
        let items = done.into_iter().filter_map(|done| done.object.downcast::<Job>());
        Ok(JobList { metadata, items: items.collect() })
    }
}
