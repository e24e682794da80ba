//! What becomes of one object, given its owners and dependents; pure.

use std::collections::HashSet;
use std::time::Duration;

use api::meta::{FINALIZER_FOREGROUND, FINALIZER_ORPHAN};
use api::proto::meta_v1::{DeleteOptions, ObjectMeta, OwnerReference, Preconditions};

use super::graph::{
    Graph, Owner, is_blocking, is_orphaning, is_waiting, owner_namespace, references, resolve, waiting_for,
};
use crate::cache::object_view::ObjectView;
use crate::runtime::plan::{EventDraft, Plan, Precondition, Write};
use crate::runtime::rejected::Rejected;

/// The dependents that one Plan orphans, and the absent owners that it checks. A group has a limited size.
pub const BATCH_MAX: usize = 80;

pub fn decide(graph: &impl Graph, object: &ObjectView, rejected: &Rejected) -> Plan {
    match object.deletion {
        Some(_) if is_orphaning(object) => orphan(graph, object, rejected),
        Some(_) if is_waiting(object) => foreground(graph, object, rejected),
        Some(_) => Plan::nothing("it is being deleted"),
        None => collect(graph, object),
    }
}

/// Removes the references to the owner from its dependents, then releases the owner.
fn orphan(graph: &impl Graph, owner: &ObjectView, rejected: &Rejected) -> Plan {
    let wanted = |dependent: &ObjectView| is_in_scope(dependent, owner) && rejected.allows(dependent);
    let batch = graph.dependents(&owner.uid, BATCH_MAX, &wanted);
    if batch.is_empty() {
        if has_dependents(graph, owner) {
            return Plan::nothing("waiting to retry its remaining dependents");
        }
        return release(owner, FINALIZER_ORPHAN);
    }
    // This is right for any version of a dependent. With a resourceVersion, each status update would fail the whole batch.
    let disown = |dependent: &ObjectView| {
        let any_version = ObjectMeta { resource_version: String::new(), ..dependent.seen() };
        Write::disown(dependent.kind, &any_version, vec![owner.uid.clone()])
    };
    let writes = batch.iter().map(disown).collect();
    Plan { writes, requeue_after: Some(Duration::ZERO), ..Plan::nothing("orphaning its dependents") }
}

/// Releases the owner when no dependent blocks it. The dependents are collected under their own keys.
fn foreground(graph: &impl Graph, owner: &ObjectView, rejected: &Rejected) -> Plan {
    // A dependent that in turn waits for this owner is in a cycle with it. One of the two has to go first.
    let cycle = waiting_for(graph, owner);
    let blocks =
        |dependent: &ObjectView| references(dependent, owner).any(is_blocking) && !cycle.contains(&dependent.uid);
    if !graph.dependents(&owner.uid, 1, &blocks).is_empty() {
        return Plan::nothing("waiting for its dependents to be deleted");
    }
    // Another finalizer may keep the owner after its release, and it would then keep the dependents that were not collected yet.
    let is_left = |dependent: &ObjectView| {
        dependent.deletion.is_none() && rejected.allows(dependent) && references(dependent, owner).next().is_some()
    };
    match graph.dependents(&owner.uid, 1, &is_left).first().map(|dependent| collect(graph, dependent)) {
        Some(plan) if !plan.writes.is_empty() => Plan { requeue_after: Some(Duration::ZERO), ..plan },
        _ => release(owner, FINALIZER_FOREGROUND),
    }
}

/// Deletes an object that no owner keeps. From one that is kept, removes the references to the owners that go.
fn collect(graph: &impl Graph, object: &ObjectView) -> Plan {
    let owners: Vec<_> = object.owners.iter().map(|reference| (reference, resolve(graph, object, reference))).collect();
    let events = owners.iter().filter_map(|(reference, owner)| invalid_namespace(graph, object, reference, owner));
    // Kubernetes does not touch an object with an owner that it cannot look up. Only an owner that would hang is removed here.
    let is_resolved = !owners.iter().any(|(_, owner)| matches!(owner, Owner::Unserved | Owner::OutOfScope));
    let absent = owners.iter().filter(|(_, owner)| matches!(owner, Owner::Absent { .. })).count();
    let (mut lost, mut kept, mut preconditions) = (Vec::new(), HashSet::new(), Vec::new());
    for (reference, owner) in &owners {
        match owner {
            Owner::Waiting(_) if !is_resolved || absent <= BATCH_MAX => lost.push(&reference.uid),
            // With more absent owners than one group can check, the rest are left for the next Plan.
            Owner::Absent { kind, successor_uid } if is_resolved && preconditions.len() < BATCH_MAX => {
                let (namespace, name) = (owner_namespace(kind, object).to_owned(), reference.name.clone());
                preconditions.push(match successor_uid.clone() {
                    Some(uid) => Precondition::seen(kind, &ObjectMeta { namespace, name, uid, ..Default::default() }),
                    None => Precondition::absent(kind, &namespace, &name),
                });
                lost.push(&reference.uid);
            }
            _ => drop(kept.insert(&reference.uid)),
        }
    }
    // References are removed by uid, which two of them may share.
    lost.retain(|uid| !kept.contains(uid));
    let plan = if lost.is_empty() {
        Plan::nothing("its owners still exist")
    } else if kept.is_empty() {
        let is_awaited = owners.iter().any(|(_, owner)| matches!(owner, Owner::Waiting(_)));
        let write = delete(object, is_awaited && has_dependents(graph, object));
        Plan { writes: vec![write], preconditions, ..Plan::nothing("its owners are gone") }
    } else {
        let write = Write::disown(object.kind, &object.seen(), lost.into_iter().cloned().collect());
        Plan { writes: vec![write], preconditions, ..Plan::nothing("some of its owners are gone") }
    };
    Plan { events: events.collect(), ..plan }
}

/// Deletes the version that was seen: a newer one may have other owners.
fn delete(object: &ObjectView, continues_foreground: bool) -> Write {
    let policy = if continues_foreground || object.has_finalizer(FINALIZER_FOREGROUND) {
        "Foreground"
    } else if object.has_finalizer(FINALIZER_ORPHAN) {
        "Orphan"
    } else {
        "Background"
    };
    let seen = Preconditions { uid: Some(object.uid.clone()), resource_version: Some(object.resource_version.clone()) };
    let options =
        DeleteOptions { preconditions: Some(seen), propagation_policy: Some(policy.to_owned()), ..Default::default() };
    Write::delete(object.kind, &object.namespace, &object.name, options)
}

/// The warning for a reference that crosses namespaces.
fn invalid_namespace(
    graph: &impl Graph,
    object: &ObjectView,
    reference: &OwnerReference,
    owner: &Owner,
) -> Option<EventDraft> {
    let is_invalid = match owner {
        Owner::OutOfScope => true,
        Owner::Absent { kind, .. } => kind.namespaced && graph.exists_anywhere(kind, reference),
        _ => false,
    };
    is_invalid.then(|| {
        let (OwnerReference { api_version, kind, name, uid, .. }, namespace) = (reference, &object.namespace);
        let owner = format!("[{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}]");
        let message = format!("ownerRef {owner} does not exist in namespace {namespace:?}");
        EventDraft::warning(object.reference(), "OwnerRefInvalidNamespace", message)
    })
}

fn has_dependents(graph: &impl Graph, owner: &ObjectView) -> bool {
    !graph.dependents(&owner.uid, 1, &|dependent| is_in_scope(dependent, owner)).is_empty()
}

/// An object in another namespace must not delay an owner's deletion by naming its uid.
fn is_in_scope(dependent: &ObjectView, owner: &ObjectView) -> bool {
    !owner.kind.namespaced || !dependent.kind.namespaced || dependent.namespace == owner.namespace
}

fn release(object: &ObjectView, finalizer: &str) -> Plan {
    let write = Write::release(object.kind, &object.seen(), finalizer);
    Plan { writes: vec![write], ..Plan::nothing("its dependents have been deleted or orphaned") }
}
