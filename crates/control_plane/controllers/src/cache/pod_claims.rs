//! What controllers keep of a Pod's claims.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::cause::{CauseType, Diagnosed};
use api::proto::core_v1::{PersistentVolumeClaimTemplate, PodCondition, PodSpec};
use api::volumes;
use api::why::pod::Pending;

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

/// The type of the cause of the annotation [`volumes::CLAIM_ERROR`].
pub const CLAIM_ERROR_CAUSE: &str = "raftsman.io/claim-error-cause";

/// The scheduler knows only that an ephemeral claim is missing. The Pod's annotations say why.
pub fn explain(wait: Arc<Pending>, annotations: &BTreeMap<String, String>) -> Arc<Pending> {
    let (Some(error), Some(claim)) = (annotations.get(volumes::CLAIM_ERROR), wait.why.name(CauseType::ClaimAwaited))
    else {
        return wait;
    };
    let causes = Vec::from_iter(annotations.get(CLAIM_ERROR_CAUSE).and_then(|it| CauseType::parse(it)).map(Into::into));
    let refusal =
        PodCondition { reason: wait.reason.clone(), message: error.clone(), causes, ..PodCondition::default() };
    Arc::new(Pending::obstacle(&wait.reason, refusal.diagnosis().with(CauseType::ClaimUnusable.named(claim))))
}
