//! The claims, volumes and classes that the scheduler knows, and the Pods that use each claim.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api::meta::Object;
use api::proto::core_v1::{PersistentVolume, PersistentVolumeClaim};
use api::proto::storage_v1::StorageClass;
use api::volumes::{self, Binding};

use crate::model::class::ClaimUse;
use crate::model::node::NodeIndex;

/// How many placed Pods use one claim on each node.
pub type Users = HashMap<NodeIndex, usize>;

#[derive(Debug, Default)]
pub struct Storage {
    claims: HashMap<String, Arc<PersistentVolumeClaim>>,
    volumes: HashMap<String, Arc<PersistentVolume>>,
    /// The volumes that are free, or reserved by name only.
    unbound: BTreeMap<String, Arc<PersistentVolume>>,
    /// How many volumes of each class were not provisioned by Raftsman.
    static_volumes: HashMap<String, usize>,
    classes: Vec<Arc<StorageClass>>,
    /// By the key of the claim.
    users: HashMap<String, Users>,
    /// From the UID of a claim or volume whose binding is being committed, to the UID of the Pod that it is bound for.
    binding: HashMap<String, String>,
}

/// The objects that an assumed binding has replaced.
#[derive(Debug)]
pub struct Assumed {
    claim_key: String,
    claim: Option<Arc<PersistentVolumeClaim>>,
    volume_name: String,
    volume: Option<Arc<PersistentVolume>>,
}

impl Storage {
    pub fn claim_changed(&mut self, key: &str, new: Option<Arc<PersistentVolumeClaim>>) {
        if let Some(old) = self.claims.remove(key) {
            self.binding.remove(old.uid());
        }
        self.claims.extend(new.map(|claim| (key.to_owned(), claim)));
    }

    /// Shows the claim and the volume as bound, until [`Storage::revert`] is called with the result.
    pub fn assume(&mut self, binding: &Binding) -> Assumed {
        let (claim_key, volume_name) = (binding.claim.key(), binding.volume.name().to_owned());
        let (claim, volume) = (self.claims.get(&claim_key).cloned(), self.volumes.get(&volume_name).cloned());
        self.claim_changed(&claim_key, Some(Arc::new(binding.claim.clone())));
        self.volume_changed(&volume_name, Some(Arc::new(binding.volume.clone())));
        Assumed { claim_key, claim, volume_name, volume }
    }

    pub fn revert(&mut self, assumed: Assumed) {
        self.claim_changed(&assumed.claim_key, assumed.claim);
        self.volume_changed(&assumed.volume_name, assumed.volume);
    }

    pub fn volume_changed(&mut self, name: &str, new: Option<Arc<PersistentVolume>>) {
        if let Some(old) = self.volumes.remove(name) {
            self.binding.remove(old.uid());
            self.unbound.remove(name);
            if !volumes::is_provisioned(&old) {
                decrement(&mut self.static_volumes, &volumes::volume_class(&old).to_owned());
            }
        }
        let Some(new) = new else { return };
        if volumes::claim_ref(&new).is_none_or(|claim| claim.uid.is_empty()) {
            self.unbound.insert(name.to_owned(), Arc::clone(&new));
        }
        if !volumes::is_provisioned(&new) {
            *self.static_volumes.entry(volumes::volume_class(&new).to_owned()).or_default() += 1;
        }
        self.volumes.insert(name.to_owned(), new);
    }

    pub fn class_changed(&mut self, name: &str, new: Option<Arc<StorageClass>>) {
        self.classes.retain(|class| class.name() != name);
        self.classes.extend(new);
    }

    /// A Pod with these claims has been placed on the node.
    pub fn add_user(&mut self, claims: &[ClaimUse], node: NodeIndex) {
        for claim in claims {
            *self.users.entry(claim.key.clone()).or_default().entry(node).or_default() += 1;
        }
    }

    pub fn remove_user(&mut self, claims: &[ClaimUse], node: NodeIndex) {
        for claim in claims {
            let Some(users) = self.users.get_mut(&claim.key) else { continue };
            decrement(users, &node);
            if users.is_empty() {
                self.users.remove(&claim.key);
            }
        }
    }

    /// Keeps other Pods from binding the same objects until the informers show the outcome. This only avoids conflicts: the
    /// writes are conditional on the versions that were seen.
    pub fn begin_binding(&mut self, pod_uid: &str, bindings: &[Binding]) {
        for binding in bindings {
            let volume = (!binding.is_new).then(|| binding.volume.uid());
            for uid in volume.into_iter().chain([binding.claim.uid()]) {
                self.binding.insert(uid.to_owned(), pod_uid.to_owned());
            }
        }
    }

    /// The Pod has ended or is gone, or its bind has failed.
    pub fn abort_binding(&mut self, pod_uid: &str) {
        self.binding.retain(|_, pod| pod != pod_uid);
    }

    pub fn is_binding(&self, uid: &str) -> bool {
        self.binding.contains_key(uid)
    }

    pub fn claim(&self, key: &str) -> Option<&PersistentVolumeClaim> {
        self.claims.get(key).map(Arc::as_ref)
    }

    pub fn volume(&self, name: &str) -> Option<&PersistentVolume> {
        self.volumes.get(name).map(Arc::as_ref)
    }

    pub fn volumes(&self) -> impl Iterator<Item = &PersistentVolume> {
        self.volumes.values().map(Arc::as_ref)
    }

    /// The volumes that a claim can still be bound to.
    pub fn unbound_volumes(&self) -> impl Iterator<Item = &PersistentVolume> {
        self.unbound.values().map(Arc::as_ref).filter(|volume| !self.is_binding(volume.uid()))
    }

    pub fn policy(&self, claim: &PersistentVolumeClaim) -> volumes::Policy<'_> {
        let has_static = self.static_volumes.contains_key(volumes::claim_class(claim).unwrap_or_default());
        volumes::policy(claim, &self.classes, has_static)
    }

    /// `None` if no placed Pod uses the claim.
    pub fn users(&self, key: &str) -> Option<&Users> {
        self.users.get(key)
    }
}

/// Removes the entry when it reaches zero.
fn decrement<K: std::hash::Hash + Eq>(counts: &mut HashMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}
