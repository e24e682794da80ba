//! The constants of the storage kinds, and accessors for their optional fields.

use std::borrow::Cow;
use std::collections::BTreeMap;

use proto::core_v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod, Volume, VolumeDeletion};
use proto::resource;

use crate::meta::{self, Object};
use crate::quantity::Quantity;

pub const READ_ONLY_MANY: &str = "ReadOnlyMany";
pub const READ_WRITE_MANY: &str = "ReadWriteMany";
pub const READ_WRITE_ONCE: &str = "ReadWriteOnce";
pub const READ_WRITE_ONCE_POD: &str = "ReadWriteOncePod";
pub const ACCESS_MODES: [&str; 4] = [READ_ONLY_MANY, READ_WRITE_MANY, READ_WRITE_ONCE, READ_WRITE_ONCE_POD];

pub const FILESYSTEM: &str = "Filesystem";
pub const BLOCK: &str = "Block";

pub const DELETE: &str = "Delete";
pub const RECYCLE: &str = "Recycle";
pub const RETAIN: &str = "Retain";

/// The resource name of a volume's size.
pub const STORAGE: &str = "storage";

/// Keeps a claim while a Pod uses it.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// Keeps a volume while it is bound, or while its data is being deleted.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";

/// The deprecated way to name a class. It takes precedence over `storageClassName`.
pub const BETA_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// The field by which an agent selects the volumes that it must delete.
pub const DELETION_NODE_FIELD: &str = "status.deletion.node";

/// The annotation of a Pod that says why the claim of one of its ephemeral volumes was rejected.
pub const CLAIM_ERROR: &str = "raftsman.io/claim-error";

/// The type of the condition by which a node asks for the release of a failed Pod's ephemeral volume.
pub fn pressure_condition(volume: &str) -> String {
    format!("disk-pressure.raftsman.io/{volume}")
}

/// Whether the reclaim policy gives up the volume's data with its claim.
pub fn is_disposable(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.persistent_volume_reclaim_policy == DELETE)
}

/// The claim that a volume of this Pod uses, if any.
pub fn claim_name<'a>(pod_name: &str, volume: &'a Volume) -> Option<Cow<'a, str>> {
    let source = volume.volume_source.as_ref()?;
    match &source.persistent_volume_claim {
        Some(claim) => Some(Cow::Borrowed(&claim.claim_name)),
        None => source.ephemeral.as_ref().map(|_| Cow::Owned(format!("{pod_name}-{}", volume.name))),
    }
}

/// Whether the volume's claim is created for the Pod.
pub fn is_ephemeral(volume: &Volume) -> bool {
    let source = volume.volume_source.as_ref();
    source.is_some_and(|source| source.ephemeral.is_some() && source.persistent_volume_claim.is_none())
}

/// Whether only an agent with the feature `PersistentVolumes` can mount the volume.
pub fn is_persistent(volume: &Volume) -> bool {
    let source = volume.volume_source.as_ref();
    source.is_some_and(|it| it.persistent_volume_claim.is_some() || it.ephemeral.is_some() || it.nfs.is_some())
}

/// Whether the claim was created for an ephemeral volume of this Pod.
pub fn is_owned_by(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    claim.controller().is_some_and(|owner| owner.uid == pod.uid())
}

/// Whether a node has created the volume's directory.
pub fn is_initialized(volume: &PersistentVolume) -> bool {
    volume.status.as_ref().is_some_and(|status| status.directory.is_some())
}

/// The order to delete the volume's data.
pub fn deletion(volume: &PersistentVolume) -> Option<&VolumeDeletion> {
    volume.status.as_ref()?.deletion.as_ref()
}

pub fn claim_ref(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

/// `namespace/name` of the claim that the volume is bound to or reserved for.
pub fn claim_key(volume: &PersistentVolume) -> Option<String> {
    claim_ref(volume).map(|claim| meta::key_of(&claim.namespace, &claim.name))
}

/// Empty if the claim names no volume.
pub fn volume_name(claim: &PersistentVolumeClaim) -> &str {
    claim.spec.as_ref().map_or("", |spec| &spec.volume_name)
}

/// `None` if the claim is to get the default class; empty if it wants no class.
pub fn claim_class(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.annotation(BETA_CLASS_ANNOTATION).or_else(|| claim.spec.as_ref()?.storage_class_name.as_deref())
}

pub fn volume_class(volume: &PersistentVolume) -> &str {
    let named = volume.spec.as_ref().map(|spec| spec.storage_class_name.as_str());
    volume.annotation(BETA_CLASS_ANNOTATION).or(named).unwrap_or_default()
}

pub fn claim_phase(claim: &PersistentVolumeClaim) -> &str {
    claim.status.as_ref().map_or("", |status| &status.phase)
}

pub fn volume_phase(volume: &PersistentVolume) -> &str {
    volume.status.as_ref().map_or("", |status| &status.phase)
}

pub fn claim_modes(claim: &PersistentVolumeClaim) -> &[String] {
    claim.spec.as_ref().map_or(&[], |spec| &spec.access_modes)
}

pub fn volume_modes(volume: &PersistentVolume) -> &[String] {
    volume.spec.as_ref().map_or(&[], |spec| &spec.access_modes)
}

/// The size that a claim requests.
pub fn request(claim: &PersistentVolumeClaim) -> Quantity {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    resources.map_or(Quantity::ZERO, |resources| size(&resources.requests))
}

pub fn capacity(volume: &PersistentVolume) -> Quantity {
    volume.spec.as_ref().map_or(Quantity::ZERO, |spec| size(&spec.capacity))
}

/// The `storage` entry of a resource list; zero if it has none.
pub fn size(list: &BTreeMap<String, resource::Quantity>) -> Quantity {
    list.get(STORAGE).and_then(|size| Quantity::try_from(size).ok()).unwrap_or(Quantity::ZERO)
}

/// A resource list with only this size.
pub fn sized(size: Quantity) -> BTreeMap<String, resource::Quantity> {
    [(STORAGE.to_owned(), resource::Quantity { string: size.to_string() })].into()
}
