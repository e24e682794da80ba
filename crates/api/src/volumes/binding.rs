//! Which existing volume can serve a claim, and what binding the two writes.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use proto::core_v1::{PersistentVolume, PersistentVolumeClaim};

use super::fields::{
    capacity, claim_class, claim_modes, claim_ref, deletion, request, volume_class, volume_modes, volume_name,
};
use crate::field::quote;
use crate::meta::{Object, object_reference};
use crate::selector::LabelSelector;

/// Marks a claim that has been bound. If its volume then disappears, the claim is Lost and not Pending.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// Whether the two refer to each other.
pub fn is_bound(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    let has_uid = claim_ref(volume).is_some_and(|reference| !reference.uid.is_empty());
    has_uid && volume_name(claim) == volume.name() && is_reserved_for(volume, claim)
}

/// Whether the volume's `claimRef` names this claim. Without a UID, it names whichever claim has the name.
pub fn is_reserved_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    claim_ref(volume).is_some_and(|reference| {
        (reference.namespace.as_str(), reference.name.as_str()) == (claim.namespace(), claim.name())
            && (reference.uid.is_empty() || reference.uid == claim.uid())
    })
}

/// Whether the volume is neither bound nor reserved.
pub fn is_free(volume: &PersistentVolume) -> bool {
    claim_ref(volume).is_none()
}

/// Why a volume cannot serve a claim.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("the volume is already bound to a different claim")]
    Taken,
    #[error("the volume is marked for deletion")]
    Deleting,
    #[error("requested PV is too small")]
    Size,
    #[error("incompatible volumeMode")]
    VolumeMode,
    #[error("incompatible accessMode")]
    AccessMode,
    #[error("storageClassName does not match; recreate the claim with storageClassName: {}", quote(.0))]
    Class(String),
    #[error("the volume's labels do not match the claim's selector")]
    Selector,
}

/// As in Kubernetes, a reservation overrides the class and the selector, and `volumeName` overrides the selector.
///
/// # Errors
/// The first reason why the claim cannot be bound to the volume.
pub fn check_match(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Result<(), Mismatch> {
    let is_reserved = is_reserved_for(volume, claim);
    let require = |holds: bool, mismatch| if holds { Ok(()) } else { Err(mismatch) };
    require(is_reserved || is_free(volume), Mismatch::Taken)?;
    require(!volume.is_deleting() && deletion(volume).is_none(), Mismatch::Deleting)?;
    require(capacity(volume) >= request(claim), Mismatch::Size)?;
    let offered = volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_ref());
    require(offered == claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_ref()), Mismatch::VolumeMode)?;
    require(claim_modes(claim).iter().all(|mode| volume_modes(volume).contains(mode)), Mismatch::AccessMode)?;
    if is_reserved {
        return Ok(());
    }
    if volume_class(volume) != claim_class(claim).unwrap_or_default() {
        return Err(Mismatch::Class(volume_class(volume).to_owned()));
    }
    let selector =
        claim.spec.as_ref().and_then(|spec| spec.selector.as_ref()).filter(|_| volume_name(claim).is_empty());
    let selects = |selector| LabelSelector::from_meta(Some(selector)).is_ok_and(|it| it.matches(&volume.meta().labels));
    require(selector.is_none_or(selects), Mismatch::Selector)
}

/// The volume for a claim without `volumeName`: one that is reserved for it, or else the closest fit.
pub fn best_match<'a>(
    claim: &PersistentVolumeClaim,
    volumes: impl IntoIterator<Item = &'a PersistentVolume>,
) -> Option<&'a PersistentVolume> {
    let matching = volumes.into_iter().filter(|volume| check_match(volume, claim).is_ok());
    // Claims that are bound at the same time should not all compete for the same one of several equal volumes.
    let spread = |name: &str| BuildHasherDefault::<DefaultHasher>::default().hash_one((claim.uid(), name));
    matching.min_by_key(|volume| (is_free(volume), volume_modes(volume).len(), capacity(volume), spread(volume.name())))
}

/// A claim and a volume that refer to each other. Both must be written in one atomic group.
#[derive(Clone, Debug, PartialEq)]
pub struct Binding {
    pub claim: PersistentVolumeClaim,
    pub volume: PersistentVolume,
    /// The volume is to be created, not updated.
    pub is_new: bool,
}

impl Binding {
    /// The message of the claim's `ProvisioningSucceeded` event; `None` for an existing volume.
    pub fn provisioned_message(&self) -> Option<String> {
        let name = self.volume.name();
        self.is_new.then(|| format!("Successfully provisioned volume {name}; its capacity is not enforced"))
    }
}

pub fn bind(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Binding {
    let yes = |key: &str| (key.to_owned(), "yes".to_owned());
    let (mut bound_claim, mut bound_volume) = (claim.clone(), volume.clone());
    let annotations = &mut bound_claim.metadata.get_or_insert_default().annotations;
    annotations.extend([yes(BIND_COMPLETED)]);
    annotations.extend(volume_name(claim).is_empty().then(|| yes(BOUND_BY_CONTROLLER)));
    volume.name().clone_into(&mut bound_claim.spec.get_or_insert_default().volume_name);
    let annotations = &mut bound_volume.metadata.get_or_insert_default().annotations;
    annotations.extend(is_free(volume).then(|| yes(BOUND_BY_CONTROLLER)));
    bound_volume.spec.get_or_insert_default().claim_ref = Some(object_reference(claim));
    Binding { claim: bound_claim, volume: bound_volume, is_new: false }
}
