//! What Pods and the task that owns the table tell each other.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::error::Error;
use super::inputs::{LocalPod, LocalPods};
use crate::cluster_view::{ClusterView, View};

/// Reports a problem of the node: a reason and a message. It is called once while the problem lasts.
pub type Warn = Box<dyn Fn(&'static str, &str) + Send + Sync>;

pub(super) struct State {
    pub view: ClusterView,
    pub wanted: Mutex<Wanted>,
    /// Signals a change of `wanted`.
    pub changed: Notify,
    /// Signals that a new Pod waits for the table.
    pub awaited: Notify,
    pub outcome: watch::Sender<Outcome>,
    /// Why the node has no table.
    pub problem: watch::Sender<Option<String>>,
}

#[derive(Default)]
pub(super) struct Wanted {
    pub pods: LocalPods,
    /// Grows with each change.
    pub version: u64,
    /// One entry for each address that has been used.
    versions: BTreeMap<Ipv4Addr, Versions>,
}

/// The values of [`Wanted::version`] at which an address last changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Versions {
    /// From this version on, tables include the Pod that has the address.
    pub added: u64,
    /// From this version on, tables have no rules for an earlier Pod at the address.
    pub cleared: u64,
}

impl Wanted {
    /// Changes nothing for a known Pod, so a retry waits for the same table as the first attempt.
    pub fn insert(&mut self, address: Ipv4Addr, pod: LocalPod) -> Versions {
        if self.pods.get(&address).is_none_or(|known| **known != pod) {
            self.remove(&pod.uid);
            self.version += 1;
            let versions = self.versions.entry(address).or_default();
            versions.added = self.version;
            if self.pods.insert(address, Arc::new(pod)).is_some() {
                versions.cleared = self.version;
            }
        }
        self.versions[&address]
    }

    /// Returns whether the Pod was known.
    pub fn remove(&mut self, uid: &str) -> bool {
        let Some((&address, _)) = self.pods.iter().find(|(_, pod)| pod.uid == uid) else { return false };
        self.pods.remove(&address);
        self.version += 1;
        self.versions.entry(address).or_default().cleared = self.version;
        true
    }
}

/// The result of the last attempt to bring the table up to date.
#[derive(Default)]
pub(super) struct Outcome {
    /// The [`Wanted::version`] that it was for.
    pub version: u64,
    pub error: Option<Error>,
    /// The table that is in place. After an error, that is an older one or none.
    pub loaded: Option<Loaded>,
}

/// What a loaded table was computed from, and the kernel's generation with it.
#[derive(Clone)]
pub(super) struct Loaded {
    pub view: Arc<View>,
    pub version: u64,
    pub generation: u32,
}

/// What a new Pod waits for.
pub(super) struct Requirement {
    /// The Pod's revision, and a view that has reached it.
    pub revision: i64,
    pub view: Arc<View>,
    pub versions: Versions,
    /// A policy selects the Pod, or it has a hostPort.
    pub needs_rules: bool,
    /// The kernel's generation when the wait began. Another program may have removed an earlier table.
    pub generation: u32,
}

impl Outcome {
    /// Whether the Pod may start. `None` while it must wait.
    pub fn admits(&self, pod: &Requirement) -> Option<Result<(), Error>> {
        let error = self.error.as_ref().filter(|_| self.version >= pod.versions.added);
        let covers = |table: &Loaded| {
            let is_in_place = table.generation.wrapping_sub(pod.generation) <= u32::MAX / 2;
            let is_current = table.view.revision >= pod.revision
                || (Arc::ptr_eq(&table.view.services, &pod.view.services)
                    && Arc::ptr_eq(&table.view.policies, &pod.view.policies));
            if pod.needs_rules {
                is_in_place && table.version >= pod.versions.added && table.view.revision >= pod.revision
            } else {
                // If no newer table can be loaded, an outdated one is enough.
                is_in_place && table.version >= pod.versions.cleared && (is_current || error.is_some())
            }
        };
        if self.loaded.as_ref().is_some_and(covers) { Some(Ok(())) } else { error.cloned().map(Err) }
    }
}
