//! What the storage controllers read. Their decisions see only [`World`], so tests can run them on a model.

use std::sync::Arc;

use api::meta::Object;
use api::proto::core_v1::{Node, PersistentVolume, PersistentVolumeClaim, ResourceQuota};
use api::proto::storage_v1::StorageClass;
use api::volumes;
use api::{condition, node_features};

use crate::cache::informers::{Informers, NAMESPACE};
use crate::cache::pod_view::PodView;
use crate::cache::storage_informers::{CLAIM, FREE, STATIC};

pub trait World {
    fn claim(&self, key: &str) -> Option<Arc<PersistentVolumeClaim>>;
    fn claims_in(&self, namespace: &str) -> Vec<Arc<PersistentVolumeClaim>>;
    fn quotas(&self, namespace: &str) -> Vec<Arc<ResourceQuota>>;
    fn pod(&self, key: &str) -> Option<Arc<PodView>>;
    fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>>;
    /// At least the volumes that are reserved for the claim, and the free ones of its class.
    fn candidates(&self, claim: &PersistentVolumeClaim) -> Vec<Arc<PersistentVolume>>;
    /// Whether the class has a volume that Raftsman did not provision.
    fn has_static_volumes(&self, class: &str) -> bool;
    fn classes(&self) -> Vec<Arc<StorageClass>>;
    /// The unfinished Pods that name the claim with this key.
    fn pods(&self, claim_key: &str) -> Vec<Arc<PodView>>;
    fn node(&self, name: &str) -> Option<Arc<Node>>;
    /// Sorted by name.
    fn nodes(&self) -> Vec<Arc<Node>>;

    /// The Pods that have the claim mounted or are about to, oldest first.
    fn users(&self, claim: &PersistentVolumeClaim) -> Vec<Arc<PodView>> {
        let owner = claim.controller().map(|owner| owner.uid.as_str());
        // A Pod never mounts a claim that merely has the name of its ephemeral volume.
        let mounts = |pod: &PodView| {
            pod.claims.iter().any(|it| it.name == claim.name() && (it.template.is_none() || owner == Some(&pod.uid)))
        };
        let mut users = self.pods(&claim.key());
        users.retain(|pod| is_user(pod) && mounts(pod));
        users.sort_by(|a, b| (a.created, &a.name).cmp(&(b.created, &b.name)));
        users
    }
}

/// Whether the Pod is on a node and may still run. A deleted Pod without a grace period is kept only by finalizers.
pub fn is_user(pod: &PodView) -> bool {
    !pod.node.is_empty() && !pod.is_terminal() && (pod.deletion.is_none() || pod.in_grace)
}

pub fn is_ready(node: &Node) -> bool {
    node.status.as_ref().is_some_and(|status| condition::is_true(&status.conditions, "Ready"))
}

/// Whether the node's agent has ever written its status.
pub fn has_reported(node: &Node) -> bool {
    is_ready(node) || node.status.as_ref().is_some_and(|status| !status.capacity.is_empty())
}

/// Whether the node can be given a volume to create or to delete.
pub fn can_serve(node: &Node) -> bool {
    is_ready(node) && !node_features::is_outdated(node)
}

/// The world as the informers know it.
pub struct Informed(pub Arc<Informers>);

impl World for Informed {
    fn claim(&self, key: &str) -> Option<Arc<PersistentVolumeClaim>> {
        self.0.claims.get_key(key)
    }

    fn claims_in(&self, namespace: &str) -> Vec<Arc<PersistentVolumeClaim>> {
        self.0.claims.by_index(NAMESPACE, namespace)
    }

    fn quotas(&self, namespace: &str) -> Vec<Arc<ResourceQuota>> {
        self.0.policies.quotas(namespace)
    }

    fn pod(&self, key: &str) -> Option<Arc<PodView>> {
        self.0.pods.get_key(key)
    }

    fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>> {
        self.0.volumes.get_key(name)
    }

    fn candidates(&self, claim: &PersistentVolumeClaim) -> Vec<Arc<PersistentVolume>> {
        let mut candidates = self.0.volumes.by_index(CLAIM, &claim.key());
        candidates.extend(self.0.volumes.by_index(FREE, volumes::claim_class(claim).unwrap_or_default()));
        candidates
    }

    fn has_static_volumes(&self, class: &str) -> bool {
        let mut found = false;
        self.0.volumes.visit_index(STATIC, class, |_| found = true);
        found
    }

    fn classes(&self) -> Vec<Arc<StorageClass>> {
        self.0.storage_classes.list()
    }

    fn pods(&self, claim_key: &str) -> Vec<Arc<PodView>> {
        self.0.pods.by_index(CLAIM, claim_key)
    }

    fn node(&self, name: &str) -> Option<Arc<Node>> {
        self.0.nodes.get_key(name)
    }

    fn nodes(&self) -> Vec<Arc<Node>> {
        self.0.nodes.list()
    }
}
