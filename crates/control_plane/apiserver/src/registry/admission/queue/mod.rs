//! Decides whether a Job or bare Pod is queued, and keeps users from getting around its queue.
//!
//! | The workload | Result |
//! |---|---|
//! | Has a queue label, and the cluster has any queue or the namespace requires one | Queued |
//! | Has a queue label otherwise | Not queued, with a warning |
//! | Has none, and the namespace has a LocalQueue `default` | Queued there |
//! | Has none otherwise | Not queued; 403 if the namespace requires a queue |
//!
//! The decision is recorded where users cannot write: see [`api::queue`].

mod job;
mod labels;
mod length;
mod limits;
mod placement;
mod pod;
mod references;
mod reserved;
mod sequence;

use api::kind::Kind;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::cache::KindCache;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
pub(crate) use sequence::Sequence;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct Queue;

impl Plugin for Queue {
    fn admit(&self, request: &Request<'_>, object: &mut dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        if let Some(job) = object.downcast_mut::<Job>() {
            reserved::keep(request, job.metadata.get_or_insert_default());
            job::ignore_reapplied_suspend(request, job, effects);
        } else if let Some(pod) = object.downcast_mut::<Pod>() {
            reserved::keep(request, pod.metadata.get_or_insert_default());
            pod::admit(request, pod, effects)?;
        }
        Ok(())
    }

    fn mutate(&self, request: &Request<'_>, object: &mut dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        if let Some(job) = object.downcast_mut::<Job>() {
            return job::mutate(request, job, effects);
        }
        object.downcast_mut::<Pod>().map_or(Ok(()), |pod| pod::mutate(request, pod, effects))
    }

    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        limits::check(request, object, effects)?;
        references::check(request, object, effects)
    }
}

fn cache<'a, K: Kind>(request: &Request<'a>) -> &'a KindCache {
    request.registry.caches.kind(resource_of::<K>())
}
