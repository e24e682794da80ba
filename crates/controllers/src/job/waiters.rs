//! What Jobs wait for outside their own objects, and who wakes them: room in a ResourceQuota, a change of the nodes, and the
//! turn to create a large gang.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object;
use api::proto::batch_v1::Job;
use api::proto::core_v1::Node;
use api::proto::kueue_v1beta2::ClusterQueue;
use api::time::Instant;
use chrono::Utc;
use client::{Informer, WorkQueue};
use parking_lot::Mutex;

use super::decide::Needs;
use crate::cache::informers::Informers;
use crate::job::quota_waiters::QuotaWaiters;

pub(super) struct Waiters {
    quotas: QuotaWaiters,
    nodes: Arc<Mutex<NodeWaiters>>,
    /// By namespace, the key of the Job whose gang is being created in several Commits.
    assembling: Mutex<HashMap<String, String>>,
    queue: WorkQueue,
}

#[derive(Default)]
struct NodeWaiters {
    changed: Option<Instant>,
    keys: HashSet<String>,
}

impl Waiters {
    pub(super) fn start(informers: &Arc<Informers>, queue: &WorkQueue) -> Waiters {
        let nodes = Arc::new(Mutex::new(NodeWaiters::default()));
        wake_on_change(&informers.nodes, &nodes, queue, offers_more);
        // A queued Job's flavors decide which nodes it can use.
        wake_on_change(&informers.queues.flavors, &nodes, queue, |old, new| old.spec != new.spec);
        wake_on_change(&informers.queues.cluster_queues, &nodes, queue, |old, new| flavors(old) != flavors(new));
        let quotas = QuotaWaiters::start(informers, queue.clone());
        Waiters { quotas, nodes, assembling: Mutex::default(), queue: queue.clone() }
    }

    /// When a node or flavor was last added, or changed in what it can run.
    pub(super) fn nodes_changed(&self) -> Option<Instant> {
        self.nodes.lock().changed
    }

    /// Whether another Job in this namespace is creating a gang.
    pub(super) fn is_other_assembling(&self, namespace: &str, key: &str) -> bool {
        self.assembling.lock().get(namespace).is_some_and(|holder| holder != key)
    }

    /// Records what a reconcile found. `nodes_changed` is the value that it saw.
    pub(super) fn record(&self, key: &str, job: &Job, needs: &Needs, nodes_changed: Option<Instant>) {
        if let Some((shortage, pods)) = &needs.quota {
            self.quotas.wait(job, shortage, *pods);
        }
        if needs.is_assembling {
            self.assembling.lock().insert(job.namespace().to_owned(), key.to_owned());
        } else {
            self.forget(key);
        }
        if needs.other_nodes {
            let mut nodes = self.nodes.lock();
            if nodes.changed == nodes_changed {
                nodes.keys.insert(key.to_owned());
            } else {
                self.queue.add(key);
            }
        }
    }

    /// The Job no longer waits for nodes or creates a gang.
    pub(super) fn forget(&self, key: &str) {
        self.assembling.lock().retain(|_, holder| holder != key);
        self.nodes.lock().keys.remove(key);
    }
}

/// Wakes the Jobs that wait for nodes when an object is added, or changes in a way that `matters`.
fn wake_on_change<K: Kind>(
    informer: &Informer<K>,
    waiters: &Arc<Mutex<NodeWaiters>>,
    queue: &WorkQueue,
    matters: fn(&K, &K) -> bool,
) {
    let (waiters, queue) = (waiters.clone(), queue.clone());
    informer.on_change(move |delta| {
        if delta.new.as_deref().is_some_and(|new| delta.old.as_deref().is_none_or(|old| matters(old, new))) {
            let mut waiters = waiters.lock();
            waiters.changed = Some(Utc::now());
            waiters.keys.drain().for_each(|key| queue.add(key));
        }
    });
}

fn flavors(queue: &ClusterQueue) -> Vec<&str> {
    let groups = queue.spec.iter().flat_map(|spec| &spec.resource_groups);
    groups.flat_map(|group| &group.flavors).map(|flavor| flavor.name.as_str()).collect()
}

/// Whether the node may now run a Pod that it could not run before, even when empty.
fn offers_more(old: &Node, new: &Node) -> bool {
    let allocatable = |node: &Node| node.status.as_ref().map(|status| status.allocatable.clone());
    let taints = |node: &Node| {
        let all = node.spec.iter().flat_map(|spec| &spec.taints);
        all.filter(|taint| !taint.key.starts_with("node.kubernetes.io/")).cloned().collect::<Vec<_>>()
    };
    old.meta().labels != new.meta().labels || allocatable(old) != allocatable(new) || taints(old) != taints(new)
}
