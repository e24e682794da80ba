//! What becomes of one object, given its owners and dependents; pure.

use api::kind::KindInfo;
use api::meta::{FINALIZER_FOREGROUND, FINALIZER_ORPHAN};
use api::proto::meta_v1::OwnerReference;

use crate::object_view::ObjectView;
use crate::plan::{Plan, Precondition, Write};

/// Lost owners that one Plan removes. Each needs a precondition, and a group has a limit.
const LOST_OWNERS_MAX: usize = 80;

/// The state of the object that an owner reference names.
#[derive(Debug, Clone, PartialEq)]
pub enum Owner {
    /// It is there.
    Solid,
    /// It is there, and goes after its dependents.
    Waiting,
    /// No object has its name, or another one (`successor`) has.
    Absent { kind: &'static KindInfo, successor: Option<ObjectView> },
    /// Of a kind that is not served here: never a reason to delete anything.
    Unknown,
}

#[derive(Debug, Clone)]
pub struct Dependent {
    pub object: ObjectView,
    /// Another owner of it is there, so it stays.
    pub owned_otherwise: bool,
    pub has_dependents: bool,
}

#[derive(Debug, Clone)]
pub struct Snapshot {
    pub object: ObjectView,
    pub owners: Vec<(OwnerReference, Owner)>,
    /// Some of its dependents, where it waits for them.
    pub dependents: Vec<Dependent>,
    pub has_dependents: bool,
    /// It waits for a dependent, which may be missing from `dependents`.
    pub is_held: bool,
}

pub fn decide(snapshot: &Snapshot) -> Plan {
    let object = &snapshot.object;
    match object.deletion {
        Some(_) if object.has_finalizer(FINALIZER_ORPHAN) => orphan(snapshot),
        Some(_) if object.has_finalizer(FINALIZER_FOREGROUND) => foreground(snapshot),
        Some(_) => Plan::nothing("it is being deleted"),
        None => collect(snapshot),
    }
}

/// Takes the reference to the owner out of its dependents, then lets the owner go.
fn orphan(snapshot: &Snapshot) -> Plan {
    let uid = &snapshot.object.uid;
    if snapshot.dependents.is_empty() && snapshot.is_held {
        return Plan::nothing("waits to retry its last dependents");
    }
    if snapshot.dependents.is_empty() {
        return release(&snapshot.object, FINALIZER_ORPHAN);
    }
    let writes = snapshot.dependents.iter().map(|dependent| disown(&dependent.object, vec![uid.clone()])).collect();
    Plan { writes, requeue_after: Some(std::time::Duration::ZERO), ..Plan::nothing("orphans its dependents") }
}

/// Deletes the dependents, and lets the owner go when none that blocks it is left.
fn foreground(snapshot: &Snapshot) -> Plan {
    let uid = &snapshot.object.uid;
    let blocking = snapshot.is_held || snapshot.dependents.iter().any(|dependent| blocks(&dependent.object, uid));
    if !blocking {
        return release(&snapshot.object, FINALIZER_FOREGROUND);
    }
    let writes: Vec<Write> = snapshot
        .dependents
        .iter()
        .filter_map(|dependent| match dependent {
            Dependent { object, owned_otherwise: true, .. } => Some(disown(object, vec![uid.clone()])),
            Dependent { object, .. } if object.deletion.is_some() => None,
            Dependent { object, has_dependents: true, .. } => Some(object.delete_with("Foreground")),
            Dependent { object, .. } => Some(object.delete_with("Background")),
        })
        .collect();
    if writes.is_empty() {
        // We look again when one of them has gone.
        return Plan::nothing("waits for its dependents to go");
    }
    Plan { writes, requeue_after: Some(std::time::Duration::ZERO), ..Plan::nothing("deletes its dependents") }
}

pub(super) fn blocks(dependent: &ObjectView, owner_uid: &str) -> bool {
    dependent.owners.iter().any(|owner| owner.uid == owner_uid && owner.block_owner_deletion == Some(true))
}

/// Deletes an object if all its owners are gone. If one is left, takes out the references to the others.
fn collect(snapshot: &Snapshot) -> Plan {
    let Snapshot { object, owners, has_dependents, .. } = snapshot;
    let lost: Vec<&(OwnerReference, Owner)> = owners
        .iter()
        .filter(|(_, owner)| matches!(owner, Owner::Absent { .. } | Owner::Waiting))
        .take(LOST_OWNERS_MAX)
        .collect();
    if lost.is_empty() {
        return Plan::nothing("its owners are there");
    }
    let preconditions = lost.iter().filter_map(|(reference, owner)| proof(object, reference, owner)).collect();
    let kept = lost.len() < owners.len();
    let waited_for = lost.iter().any(|(_, owner)| *owner == Owner::Waiting);
    let (write, why) = if kept {
        let uids = lost.iter().map(|(reference, _)| reference.uid.clone()).collect();
        (disown(object, uids), "some of its owners are gone")
    } else {
        let propagation = match () {
            () if object.has_finalizer(FINALIZER_ORPHAN) => "Orphan",
            () if object.has_finalizer(FINALIZER_FOREGROUND) || (waited_for && *has_dependents) => "Foreground",
            () => "Background",
        };
        (object.delete_with(propagation), "its owners are gone")
    };
    Plan { writes: vec![write], preconditions, ..Plan::nothing(why) }
}

/// What makes the store itself check that an owner is gone.
fn proof(dependent: &ObjectView, reference: &OwnerReference, owner: &Owner) -> Option<Precondition> {
    let Owner::Absent { kind, successor } = owner else { return None };
    let namespace = if kind.namespaced { dependent.namespace.as_str() } else { "" };
    Some(match successor {
        Some(other) => Precondition::seen(kind, &other.seen()),
        None => Precondition::absent(kind, namespace, &reference.name),
    })
}

fn release(object: &ObjectView, finalizer: &str) -> Plan {
    let write = Write::release(object.kind, &object.seen(), finalizer);
    Plan { writes: vec![write], ..Plan::nothing("its dependents are dealt with") }
}

fn disown(object: &ObjectView, uids: Vec<String>) -> Write {
    Write::disown(object.kind, &object.seen(), uids)
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "decide_property_tests.rs"]
mod property_tests;
