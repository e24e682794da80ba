//! The cluster's default for how long a Pod tolerates an unreachable node.

use std::time::Duration;

use api::silence::Stay;
use apiserver_core::model::object::Object;
use proto::core_v1::Pod;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

/// A dead node holds up a whole gang, and one with a checkpoint loses little by a restart.
const GANG_WITH_CHECKPOINT: Stay = Stay::For(Duration::from_secs(60));

/// Gives a new Pod the configured toleration, unless it has its own. It runs before the kind's default of 300 seconds.
pub(super) struct DefaultToleration;

impl Plugin for DefaultToleration {
    fn admit(&self, request: &Request<'_>, object: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        if request.old.is_none()
            && let Some(pod) = object.downcast_mut::<Pod>()
            && let Some(stay) = request.registry.unreachable_toleration.or_else(|| built_in(pod))
        {
            let seconds = match stay {
                Stay::For(duration) => Some(i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)),
                Stay::ForEver => None,
            };
            api::default_tolerations(pod.spec.get_or_insert_default(), seconds);
        }
        Ok(())
    }
}

fn built_in(pod: &Pod) -> Option<Stay> {
    let spec = pod.spec.as_ref()?;
    // A topology constraint alone sets `gang` too.
    let is_rank = spec.gang.as_ref().is_some_and(|gang| gang.min_count > 1 || gang.preempt_together);
    (is_rank && api::checkpoint::of_pod(spec).is_some()).then_some(GANG_WITH_CHECKPOINT)
}
