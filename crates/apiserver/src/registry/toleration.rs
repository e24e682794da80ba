//! The cluster's default for how long a Pod tolerates an unreachable node.

use api::silence::Stay;
use proto::core_v1::Pod;

use super::{Ask, Registry};

impl Registry {
    /// Gives a Pod that is about to be created the configured toleration, unless it has its own.
    pub(super) fn default_toleration(&self, ask: &mut Ask<'_>) {
        if let (Some(stay), Ask::Create { object, .. }) = (self.unreachable_toleration, ask)
            && let Some(pod) = object.downcast_mut::<Pod>()
        {
            let seconds = match stay {
                Stay::For(duration) => Some(i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)),
                Stay::ForEver => None,
            };
            api::default_tolerations(pod.spec.get_or_insert_default(), seconds);
        }
    }
}
