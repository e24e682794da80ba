//! Access modes: how many Pods and nodes may use a claim at the same time.
//!
//! The scheduler enforces them for the Pods that it places. A Pod with `spec.nodeName` bypasses it, so the volume controller
//! also grants each exclusive volume to one node or Pod, and agents wait for that grant.

use proto::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod};

use super::backend::{Backend, backend};
use super::fields::{READ_WRITE_ONCE, READ_WRITE_ONCE_POD, claim_modes};
use crate::meta::Object;

/// The annotation of a PersistentVolume that holds its [`grant`].
pub const IN_USE_BY: &str = "raftsman.io/in-use-by";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    OnePod,
    OneNode,
    ManyNodes,
}

pub fn sharing(claim: &PersistentVolumeClaim) -> Sharing {
    let modes = claim_modes(claim);
    if modes.iter().any(|mode| mode == READ_WRITE_ONCE_POD) {
        Sharing::OnePod
    } else if modes.iter().all(|mode| mode == READ_WRITE_ONCE) {
        Sharing::OneNode
    } else {
        Sharing::ManyNodes
    }
}

pub fn is_single_pod(claim: &PersistentVolumeClaim) -> bool {
    sharing(claim) == Sharing::OnePod
}

/// Whether agents wait for a grant. A local volume needs none, because a single agent sees all of its users.
pub fn needs_grant(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    sharing(claim) != Sharing::ManyNodes && !matches!(backend(volume), Ok(Backend::Local { .. }))
}

/// The value of [`IN_USE_BY`] that lets this Pod mount the claim: `NODE`, or `NODE/POD_UID` for ReadWriteOncePod.
pub fn grant(claim: &PersistentVolumeClaim, node: &str, pod_uid: &str) -> String {
    if is_single_pod(claim) { format!("{node}/{pod_uid}") } else { node.to_owned() }
}

/// Why a Pod cannot mount a volume yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InUse {
    #[error("waiting for the volume controller to grant the volume to this Pod")]
    NotGranted,
    #[error("the claim is ReadWriteOnce and is in use on node {0}")]
    OnNode(String),
    #[error("the claim is ReadWriteOncePod and is in use by another Pod on node {0}")]
    ByPod(String),
}

/// # Errors
/// If the Pod must wait before it mounts the volume.
pub fn check_access(volume: &PersistentVolume, claim: &PersistentVolumeClaim, pod: &Pod) -> Result<(), InUse> {
    if !needs_grant(volume, claim) {
        return Ok(());
    }
    let granted = volume.annotation(IN_USE_BY).ok_or(InUse::NotGranted)?;
    if granted == grant(claim, pod.spec.as_ref().map_or("", |spec| &spec.node_name), pod.uid()) {
        return Ok(());
    }
    Err(match granted.split_once('/') {
        Some((node, _)) => InUse::ByPod(node.to_owned()),
        None => InUse::OnNode(granted.to_owned()),
    })
}
