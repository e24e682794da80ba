//! Rejects a Job or CronJob whose `memoryRetry.max` a LimitRange, a ResourceQuota or its queue can never allow.
//!
//! The runs of a CronJob are not checked again. If a bound was lowered, only a task that needs more fails.

use api::job_memory::Policy;
use api::meta::Object as _;
use api::{cron_run, queue, status};
use apiserver_core::auth::is_component;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Part;
use proto::batch_v1::{CronJob, Job, JobMemoryRetry, JobQueueStatus};

use super::{Effects, Plugin, Request, limit_ranger};
use crate::registry::StatusError;

pub(super) struct MemoryRetry;

impl Plugin for MemoryRetry {
    fn validate(&self, request: &Request<'_>, object: &dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        let is_changed = setting(object).is_some_and(|new| request.old.and_then(setting) != Some(new));
        if !is_changed || request.part != Part::Main || is_component(&request.ctx.identity) {
            return Ok(());
        }
        match obstacle(request, object) {
            Some(cause) => Err(status::forbidden(object.kind(), request.target.name, &cause)),
            None => Ok(()),
        }
    }
}

fn setting(object: &dyn Object) -> Option<&JobMemoryRetry> {
    let of_runs = || object.downcast_ref::<CronJob>()?.spec.as_ref()?.job_template.as_ref()?.spec.as_ref();
    object.downcast_ref::<Job>().map_or_else(of_runs, |job| job.spec.as_ref())?.memory_retry.as_ref()
}

fn obstacle(request: &Request<'_>, object: &dyn Object) -> Option<String> {
    let mut job = new_job(object)?;
    let spec = job.spec.clone()?;
    let policy = Policy::of(&spec)?;
    let largest = job.spec.as_mut()?.template.as_mut()?.spec.as_mut()?;
    policy.resize(largest, policy.max);
    let bound = limit_ranger::never_fits(request, largest, limit_ranger::pods_together(object));
    let bound = bound.or_else(|| request.registry.queue_obstacle(job))?;
    Some(format!("no task could get {} of memory; lower memoryRetry.max (--max-memory): {bound}", policy.max))
}

/// The Job before it has run, or a run of the CronJob.
fn new_job(object: &dyn Object) -> Option<Job> {
    let mut job = match object.downcast_ref::<CronJob>() {
        Some(cron_job) => cron_run::unnamed(cron_job),
        None => object.downcast_ref::<Job>()?.clone(),
    };
    api::kind::Kind::set_defaults(&mut job);
    let name = queue::of_job(&job).map(|place| place.name.as_str()).or_else(|| job.label(queue::QUEUE_LABEL));
    let queue = name.map(|name| JobQueueStatus { name: name.to_owned(), ..JobQueueStatus::default() });
    job.status = Some(proto::batch_v1::JobStatus { queue, ..Default::default() });
    // A run would wait for a slot of its CronJob before it asks for quota.
    job.metadata.as_mut()?.owner_references.clear();
    Some(job)
}
