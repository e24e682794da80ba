//! The indices of the informers that the storage controllers read.

use api::meta::key_of;
use api::proto::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use api::volumes;
use client::informer::Builder;

use crate::cache::pod_view::PodView;

/// Index: the unfinished Pods that name the claim with this key, and the volumes whose `claimRef` does.
pub const CLAIM: &str = "claim";
/// Index: the claims that name this volume. Under the empty name are those that name none.
pub const VOLUME: &str = "volume";
/// Index: the free volumes of this class.
pub const FREE: &str = "free";
/// Index: the volumes of this class that Raftsman did not provision.
pub const STATIC: &str = "static";
/// Index: the volumes in this phase.
pub const PHASE: &str = "phase";

pub fn pods(builder: Builder<Pod, PodView>) -> Builder<Pod, PodView> {
    builder.index(CLAIM, claim_keys)
}

/// The keys of the claims that a Pod may still need.
pub fn claim_keys(pod: &PodView) -> Vec<String> {
    pod.claims.iter().filter(|_| !pod.is_terminal()).map(|claim| key_of(&pod.namespace, &claim.name)).collect()
}

pub fn claims() -> Builder<PersistentVolumeClaim, PersistentVolumeClaim> {
    Builder::<PersistentVolumeClaim, _>::whole().index(VOLUME, |claim| vec![volumes::volume_name(claim).to_owned()])
}

pub fn volumes() -> Builder<PersistentVolume, PersistentVolume> {
    fn class_if(holds: bool, volume: &PersistentVolume) -> Vec<String> {
        holds.then(|| volumes::volume_class(volume).to_owned()).into_iter().collect()
    }
    Builder::<PersistentVolume, _>::whole()
        .index(CLAIM, |volume| volumes::claim_key(volume).into_iter().collect())
        .index(FREE, |volume| class_if(volumes::is_free(volume), volume))
        .index(STATIC, |volume| class_if(!volumes::is_provisioned(volume), volume))
        .index(PHASE, |volume| vec![volumes::volume_phase(volume).to_owned()])
}
