//! Garbage collection: what becomes of objects whose owners go.
//!
//! ```text
//!  Background   the owner is gone at once -> its dependents find no owner and are deleted
//!  Foreground   the owner waits with the finalizer `foregroundDeletion` -> its dependents are deleted -> when none that
//!               blocks is left, the finalizer comes off and the owner goes
//!  Orphan       the owner waits with the finalizer `orphan` -> the reference to it is taken out of each dependent -> the
//!               finalizer comes off
//! ```
//!
//! The informers' index by owner uid says who depends on whom. It may be a little old, and that does no harm. A dependent is
//! deleted on the condition that its owner is absent (or that another object has the owner's name), and the store checks that.
//! And an owner that waits for its dependents is let go only when all informers know everything up to its deletion.

mod decide;

use std::sync::Arc;

use api::meta::{FINALIZER_FOREGROUND, FINALIZER_ORPHAN};
use api::proto::meta_v1::OwnerReference;
use chrono::{DateTime, Utc};
use client::WorkQueue;

use crate::driver::Controller;
use crate::footing::Footing;
use crate::informers::{Informers, OWNER};
use crate::object_view::ObjectView;
use crate::plan::Plan;
use crate::rejected::Rejected;

pub use decide::{Dependent, Owner, Snapshot, decide};

/// Dependents that are dealt with in one group.
const DEPENDENTS_MAX: usize = 80;

pub struct Garbage {
    informers: Arc<Informers>,
}

impl Garbage {
    /// An object is looked at when it comes with an owner, when its owners change, when its deletion begins, and when an owner
    /// or a dependent of it goes.
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue) -> Self {
        for (_, informer) in &informers.all {
            let (informers, queue) = (Arc::downgrade(informers), queue.clone());
            informer.follow(Box::new(move |old, new| {
                if let Some(informers) = informers.upgrade() {
                    changed(&informers, &queue, old, new);
                }
            }));
        }
        Self { informers: Arc::clone(informers) }
    }

    /// By a key as [`key`] makes it.
    fn object(&self, key: &str) -> Option<ObjectView> {
        let mut parts = key.splitn(3, '/');
        self.informers.view(parts.next()?, parts.next()?, parts.next()?)
    }

    fn owner(&self, dependent: &ObjectView, reference: &OwnerReference) -> Owner {
        let Some(kind) = self.informers.kind(&reference.api_version, &reference.kind) else { return Owner::Unknown };
        let namespace = if kind.namespaced { dependent.namespace.as_str() } else { "" };
        match self.informers.view(kind.resource, namespace, &reference.name) {
            Some(owner) if owner.uid != reference.uid => Owner::Absent { kind, successor: Some(owner) },
            Some(owner) if owner.deletion.is_some() && owner.has_finalizer(FINALIZER_FOREGROUND) => Owner::Waiting,
            Some(_) => Owner::Solid,
            None => Owner::Absent { kind, successor: None },
        }
    }

    /// The dependents that need a write now, and whether any dependent holds the owner. Those whose write was rejected or whose
    /// deletion hangs are passed over, so that they do not take the places of the others.
    fn dependents(&self, owner: &ObjectView, rejected: &Rejected) -> (Vec<Dependent>, bool) {
        let orphans = owner.has_finalizer(FINALIZER_ORPHAN);
        let needs_write = |dependent: &ObjectView| {
            rejected.allows(dependent) && (orphans || dependent.deletion.is_none() || dependent.owners.len() > 1)
        };
        let holds = |dependent: &ObjectView| orphans || decide::blocks(dependent, &owner.uid);
        let found = self.informers.views_where(OWNER, &owner.uid, DEPENDENTS_MAX, needs_write);
        let is_held = !self.informers.views_where(OWNER, &owner.uid, 1, holds).is_empty();
        (found.into_iter().map(|dependent| self.dependent(dependent, &owner.uid)).collect(), is_held)
    }

    fn dependent(&self, object: ObjectView, of: &str) -> Dependent {
        let others = object.owners.iter().filter(|owner| owner.uid != of);
        let owned_otherwise = others.into_iter().any(|owner| matches!(self.owner(&object, owner), Owner::Solid));
        let has_dependents = !self.informers.views_by(OWNER, &object.uid, 1).is_empty();
        Dependent { object, owned_otherwise, has_dependents }
    }
}

impl Controller for Garbage {
    fn plan(&self, key: &str, _now: DateTime<Utc>, rejected: &Rejected) -> Plan {
        let Some(object) = self.object(key) else { return Plan::nothing("it is gone") };
        let (dependents, is_held) =
            if waits_for_dependents(&object) { self.dependents(&object, rejected) } else { (Vec::new(), false) };
        let owners = object.owners.iter().map(|owner| (owner.clone(), self.owner(&object, owner))).collect();
        let has_dependents = !self.informers.views_by(OWNER, &object.uid, 1).is_empty();
        decide(&Snapshot { object, owners, dependents, has_dependents, is_held })
    }

    /// It goes when it has no dependents any more. So all that were made before its deletion must be known here.
    fn footing(&self, key: &str) -> Option<Footing> {
        let object = self.object(key).filter(waits_for_dependents)?;
        Some(Footing::on_absence(&object.resource_version))
    }
}

fn waits_for_dependents(object: &ObjectView) -> bool {
    object.deletion.is_some() && (object.has_finalizer(FINALIZER_FOREGROUND) || object.has_finalizer(FINALIZER_ORPHAN))
}

/// `resource/namespace/name`; no namespace leaves the middle empty.
fn key(object: &ObjectView) -> String {
    format!("{}/{}/{}", object.kind.resource, object.namespace, object.name)
}

fn changed(informers: &Informers, queue: &WorkQueue, old: Option<&ObjectView>, new: Option<&ObjectView>) {
    if let Some(new) = new
        && concerns(old, new)
    {
        queue.add(key(new));
    }
    if let Some(gone) = old.filter(|old| new.is_none_or(|new| new.uid != old.uid)) {
        // Its dependents have lost an owner.
        let dependents = informers.views_by(OWNER, &gone.uid, usize::MAX);
        dependents.iter().for_each(|dependent| queue.add(key(dependent)));
    }
    if let Some(old) = old.filter(|old| new.is_none_or(|new| new.uid != old.uid || new.owners != old.owners)) {
        // An owner that waits for it may go now.
        for owner in &old.owners {
            if let Some(kind) = informers.kind(&owner.api_version, &owner.kind) {
                let namespace = if kind.namespaced { old.namespace.as_str() } else { "" };
                queue.add(format!("{}/{namespace}/{}", kind.resource, owner.name));
            }
        }
    }
}

/// Whether a change may call for a decision; the many status updates of a Pod don't.
fn concerns(old: Option<&ObjectView>, new: &ObjectView) -> bool {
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
