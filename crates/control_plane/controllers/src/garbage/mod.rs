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
//! deleted on the condition that it is unchanged and its owner is absent (or another object has the owner's name), and the store
//! checks that. And an owner that waits for its dependents is let go only when all informers know everything up to its deletion.
//!
//! This follows Kubernetes, except where a foreground deletion would never end there: in a cycle whose members are all being
//! deleted, and with a dependent that has an owner which cannot be looked up.

mod decide;
mod graph;

use std::sync::{Arc, Weak};

use api::kind::KindInfo;
use api::proto::meta_v1::OwnerReference;
use chrono::{DateTime, Utc};
use client::WorkQueue;
use parking_lot::Mutex;

use crate::cache::informers::{Informers, OWNER};
use crate::cache::object_view::ObjectView;
use crate::runtime::driver::Controller;
use crate::runtime::footing::Footing;
use crate::runtime::plan::Plan;
use crate::runtime::rejected::Rejected;
use graph::Graph;

pub struct Garbage {
    informers: Arc<Informers>,
    /// The last owner that was found in no namespace. Its dependents are reconciled in a row, and the search is made once.
    last_absent: Mutex<Option<OwnerReference>>,
}

impl Garbage {
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue) -> Self {
        for (_, informer) in &informers.all {
            let (informers, queue) = (Arc::downgrade(informers), queue.clone());
            informer.follow(Box::new(move |old, new| {
                if let Some(garbage) = Weak::upgrade(&informers).map(Garbage::new) {
                    graph::affected(&garbage, old, new).into_iter().for_each(|key| queue.add(key));
                }
            }));
        }
        Self::new(Arc::clone(informers))
    }

    fn new(informers: Arc<Informers>) -> Self {
        Self { informers, last_absent: Mutex::default() }
    }
}

impl Graph for Garbage {
    fn kind(&self, reference: &OwnerReference) -> Option<&'static KindInfo> {
        let kind = self.informers.kind(&reference.api_version, &reference.kind)?;
        (kind.api_version() == reference.api_version).then_some(kind)
    }

    fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<ObjectView> {
        self.informers.view(resource, namespace, name)
    }

    fn dependents(&self, uid: &str, max: usize, wanted: &dyn Fn(&ObjectView) -> bool) -> Vec<ObjectView> {
        self.informers.views_where(OWNER, uid, max, wanted)
    }

    fn exists_anywhere(&self, kind: &KindInfo, reference: &OwnerReference) -> bool {
        if self.last_absent.lock().as_ref() == Some(reference) {
            return false;
        }
        let is_in = |namespace: &Arc<str>| {
            self.get(kind.resource, namespace, &reference.name).is_some_and(|owner| owner.uid == reference.uid)
        };
        let exists = self.informers.namespaces.keys().iter().any(is_in);
        if !exists {
            *self.last_absent.lock() = Some(reference.clone());
        }
        exists
    }
}

impl Controller for Garbage {
    fn plan(&self, key: &str, _now: DateTime<Utc>, rejected: &Rejected) -> Plan {
        let Some(object) = graph::by_key(self, key) else { return Plan::nothing("it is gone") };
        decide::decide(self, &object, rejected)
    }

    /// It goes when it has no dependents any more. So all that were made before its deletion must be known here.
    fn footing(&self, key: &str) -> Option<Footing> {
        let object =
            graph::by_key(self, key).filter(|object| graph::is_waiting(object) || graph::is_orphaning(object))?;
        Some(Footing::on_absence(&object.resource_version))
    }
}

#[cfg(test)]
mod decide_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod world_tests;
