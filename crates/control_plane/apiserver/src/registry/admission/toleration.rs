//! The cluster's default for how long a Pod tolerates an unreachable node.

use api::silence::Stay;
use apiserver_core::model::object::Object;
use proto::core_v1::Pod;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

/// Gives a new Pod the configured toleration, unless it has its own. It runs before the kind's default of 300 seconds.
pub(super) struct DefaultToleration;

impl Plugin for DefaultToleration {
    fn admit(&self, request: &Request<'_>, object: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        if let (Some(stay), None) = (request.registry.unreachable_toleration, request.old)
            && let Some(pod) = object.downcast_mut::<Pod>()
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
