//! What garbage collection and namespaces need of an object of any kind: who it is, whose it is, whether it goes.

use std::borrow::Cow;

use api::kind::{Kind, KindInfo};
use api::meta::Object;
use api::proto::core_v1::ObjectReference;
use api::proto::meta_v1::{DeleteOptions, ObjectMeta, OwnerReference, Preconditions};
use api::time::{self, Instant};
use client::Write;

/// Identity, owners and end of an object.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectView {
    pub kind: &'static KindInfo,
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub owners: Vec<OwnerReference>,
    pub finalizers: Vec<String>,
    /// Its deletionTimestamp; `None`: nobody deletes it.
    pub deletion: Option<Instant>,
}

impl ObjectView {
    pub fn new(kind: &'static KindInfo, meta: &ObjectMeta) -> Self {
        Self {
            kind,
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
            uid: meta.uid.clone(),
            resource_version: meta.resource_version.clone(),
            owners: meta.owner_references.clone(),
            finalizers: meta.finalizers.clone(),
            deletion: time::opt(&meta.deletion_timestamp),
        }
    }

    pub fn has_finalizer(&self, finalizer: &str) -> bool {
        self.finalizers.iter().any(|held| held == finalizer)
    }

    pub fn revision(&self) -> i64 {
        self.resource_version.parse().unwrap_or_default()
    }

    /// Whether it is a Pod whose only owner is the Job that controls it.
    pub fn is_pod_of_job(&self) -> bool {
        let is_job = |owner: &OwnerReference| owner.kind == "Job" && owner.api_version == "batch/v1";
        self.kind.kind == "Pod"
            && matches!(&self.owners[..], [owner] if is_job(owner) && owner.controller == Some(true))
    }

    /// Whether a Pod or a Job owns it, other than a Job owns its Pods.
    pub fn is_attached(&self) -> bool {
        !self.is_pod_of_job() && self.owners.iter().any(|owner| owner.kind == "Pod" || owner.kind == "Job")
    }

    /// What a write refers to it by.
    pub fn seen(&self) -> ObjectMeta {
        ObjectMeta {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            resource_version: self.resource_version.clone(),
            ..Default::default()
        }
    }

    /// How an event refers to it.
    pub fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: self.kind.api_version(),
            kind: self.kind.kind.to_owned(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            ..Default::default()
        }
    }

    /// Deletes it, if it is still the one that was seen.
    pub fn delete(&self, options: DeleteOptions) -> Write {
        let preconditions = Some(Preconditions { uid: Some(self.uid.clone()), resource_version: None });
        Write::delete(self.kind, &self.namespace, &self.name, DeleteOptions { preconditions, ..options })
    }

    /// The same with a propagation policy (`Background`, `Foreground` or `Orphan`): it says what becomes of its dependents.
    pub fn delete_with(&self, propagation: &str) -> Write {
        self.delete(DeleteOptions { propagation_policy: Some(propagation.to_owned()), ..Default::default() })
    }
}

/// Whatever an informer keeps of an object: a view of it can be had.
pub trait View: Send + Sync + 'static {
    fn view(&self) -> Cow<'_, ObjectView>;
}

impl View for ObjectView {
    fn view(&self) -> Cow<'_, ObjectView> {
        Cow::Borrowed(self)
    }
}

impl<K: Kind> View for K {
    fn view(&self) -> Cow<'_, ObjectView> {
        Cow::Owned(ObjectView::new(K::INFO, self.meta()))
    }
}
