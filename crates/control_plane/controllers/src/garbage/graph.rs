//! The graph of owners and dependents, and which objects a change in it affects.

use std::collections::HashSet;

use api::kind::KindInfo;
use api::meta::{FINALIZER_FOREGROUND, FINALIZER_ORPHAN};
use api::proto::meta_v1::OwnerReference;

use crate::cache::object_view::ObjectView;

/// Read access to all objects.
pub trait Graph {
    /// The kind that a reference names; `None` if it is not served in that version.
    fn kind(&self, reference: &OwnerReference) -> Option<&'static KindInfo>;

    fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<ObjectView>;

    /// Up to `max` objects that name `uid` as an owner and are `wanted`, which must not read the graph.
    fn dependents(&self, uid: &str, max: usize, wanted: &dyn Fn(&ObjectView) -> bool) -> Vec<ObjectView>;

    /// Whether the referenced object exists in any namespace.
    fn exists_anywhere(&self, kind: &KindInfo, reference: &OwnerReference) -> bool;
}

/// What an owner reference resolves to.
#[derive(Debug, Clone, PartialEq)]
pub enum Owner {
    /// It exists and keeps its dependents.
    Solid,
    /// It is being deleted in the foreground.
    Waiting(Box<ObjectView>),
    /// No object has its name, or one with another uid has.
    Absent { kind: &'static KindInfo, successor_uid: Option<String> },
    /// Its kind is not served.
    Unserved,
    /// It is namespaced, and the dependent is cluster-scoped.
    OutOfScope,
}

pub fn resolve(graph: &impl Graph, dependent: &ObjectView, reference: &OwnerReference) -> Owner {
    let Some(kind) = graph.kind(reference) else { return Owner::Unserved };
    if kind.namespaced && !dependent.kind.namespaced {
        return Owner::OutOfScope;
    }
    match graph.get(kind.resource, owner_namespace(kind, dependent), &reference.name) {
        Some(other) if other.uid != reference.uid => Owner::Absent { kind, successor_uid: Some(other.uid) },
        Some(owner) if is_waiting(&owner) => Owner::Waiting(Box::new(owner)),
        Some(_) => Owner::Solid,
        None => Owner::Absent { kind, successor_uid: None },
    }
}

/// The namespace in which an owner of this kind is looked up.
pub fn owner_namespace<'a>(kind: &KindInfo, dependent: &'a ObjectView) -> &'a str {
    if kind.namespaced { &dependent.namespace } else { "" }
}

/// The references of `dependent` that resolve to `owner`. A matching uid is not enough.
pub fn references<'a>(dependent: &'a ObjectView, owner: &'a ObjectView) -> impl Iterator<Item = &'a OwnerReference> {
    dependent.owners.iter().filter(move |reference| {
        let (group, version) = reference.api_version.split_once('/').unwrap_or(("", &reference.api_version));
        reference.uid == owner.uid
            && reference.name == owner.name
            && (group, version, reference.kind.as_str()) == (owner.kind.group, owner.kind.version, owner.kind.kind)
            && owner_namespace(owner.kind, dependent) == owner.namespace
    })
}

pub fn is_blocking(reference: &OwnerReference) -> bool {
    reference.block_owner_deletion == Some(true)
}

pub fn is_waiting(object: &ObjectView) -> bool {
    object.deletion.is_some() && object.has_finalizer(FINALIZER_FOREGROUND)
}

pub fn is_orphaning(object: &ObjectView) -> bool {
    object.deletion.is_some() && object.has_finalizer(FINALIZER_ORPHAN)
}

/// The uids of the objects whose foreground deletion waits for `object`, directly or through other such objects.
pub fn waiting_for(graph: &impl Graph, object: &ObjectView) -> HashSet<String> {
    let (mut found, mut pending) = (HashSet::new(), vec![object.clone()]);
    while let Some(dependent) = pending.pop() {
        for reference in dependent.owners.iter().filter(|reference| is_blocking(reference)) {
            if let Owner::Waiting(owner) = resolve(graph, &dependent, reference)
                && found.insert(owner.uid.clone())
            {
                pending.push(*owner);
            }
        }
    }
    found
}

/// `resource/namespace/name`; the namespace is empty for a cluster-scoped object.
pub fn key(object: &ObjectView) -> String {
    format!("{}/{}/{}", object.kind.resource, object.namespace, object.name)
}

pub fn by_key(graph: &impl Graph, key: &str) -> Option<ObjectView> {
    let mut parts = key.splitn(3, '/');
    graph.get(parts.next()?, parts.next()?, parts.next()?)
}

/// The keys to reconcile after an object was created, changed or removed.
pub fn affected(graph: &impl Graph, old: Option<&ObjectView>, new: Option<&ObjectView>) -> Vec<String> {
    let mut keys: Vec<String> = new.filter(|new| matters(old, new)).map(key).into_iter().collect();
    let same = old.zip(new).filter(|(old, new)| old.uid == new.uid);
    let removed = old.filter(|_| same.is_none());
    let began_waiting = new.filter(|new| is_waiting(new) && !same.is_some_and(|(old, _)| is_waiting(old)));
    for owner in removed.into_iter().chain(began_waiting) {
        keys.extend(graph.dependents(&owner.uid, usize::MAX, &|_| true).iter().map(key));
    }
    if let Some(old) = old.filter(|_| same.is_none_or(|(old, new)| old.owners != new.owners)) {
        // An owner that waits for it may be free to go.
        for reference in &old.owners {
            if let Some(kind) = graph.kind(reference) {
                keys.push(format!("{}/{}/{}", kind.resource, owner_namespace(kind, old), reference.name));
            }
        }
    }
    keys
}

/// Whether a change can call for a decision about the object itself. A status update cannot.
fn matters(old: Option<&ObjectView>, new: &ObjectView) -> bool {
    match old {
        None => !new.owners.is_empty() || new.deletion.is_some(),
        Some(old) => {
            old.uid != new.uid
                || old.owners != new.owners
                || old.deletion.is_some() != new.deletion.is_some()
                || (new.deletion.is_some() && old.finalizers != new.finalizers)
        }
    }
}
