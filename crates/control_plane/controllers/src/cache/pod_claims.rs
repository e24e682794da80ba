//! What controllers keep of a Pod's claims.

use std::sync::Arc;

use api::placement::CLAIM_AWAITED;
use api::proto::core_v1::{PersistentVolumeClaimTemplate, PodSpec};
use api::volumes;
use api::why::pod::Wait;

/// A claim that a Pod mounts.
#[derive(Clone, Debug, PartialEq)]
pub struct PodClaim {
    pub name: String,
    /// Set for an ephemeral volume.
    pub template: Option<Box<PersistentVolumeClaimTemplate>>,
}

/// Allocates nothing for a Pod without claims.
pub fn of(pod_name: &str, spec: &PodSpec) -> Box<[PodClaim]> {
    let claims = spec.volumes.iter().filter_map(|volume| {
        let name = volumes::claim_name(pod_name, volume)?.into_owned();
        let ephemeral = volume.volume_source.as_ref()?.ephemeral.as_ref().filter(|_| volumes::is_ephemeral(volume));
        Some(PodClaim { name, template: ephemeral.and_then(|it| it.volume_claim_template.clone()).map(Box::new) })
    });
    claims.collect()
}

/// The scheduler knows only that an ephemeral claim is missing. `error` says why.
pub fn explain(wait: Arc<Wait>, error: Option<&String>) -> Arc<Wait> {
    match error {
        Some(error) if wait.message.contains(CLAIM_AWAITED) => Arc::new(Wait::obstacle(&wait.reason, error)),
        _ => wait,
    }
}
