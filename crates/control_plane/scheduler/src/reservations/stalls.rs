//! Remembers the Pods behind which a reservation has made no progress.
//!
//! They may run forever, or wait for the very Pods that the reservation kept out. So neither its owner nor any later Pod
//! counts on them again. If enough of them do end, they were only slow, and the owner waits longer the next time. A Pod
//! behind long-running Pods therefore starts in the end, while a node that never drains is held only once.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use queueing::Timeout;

use crate::model::node::NodeState;
use crate::model::resources::Resources;
use crate::state::cluster::{Cluster, NodeIndex};
use crate::state::holds::Hold;
use crate::state::pending::Rank;

#[derive(Debug)]
struct Stall {
    owner: Arc<str>,
    rank: Rank,
    /// A queued workload heeds only its own stalls, because its timeout may be longer than that of others.
    is_queued: bool,
    /// It is about the node's Pods with a lower serial number.
    serial: u64,
    /// How many of them remain.
    pods: usize,
    /// What the owner had reserved on the node.
    wanted: Resources,
    /// The timeout that has expired.
    timeout: Duration,
}

impl Stall {
    fn has_made_room(&self, node: &NodeState) -> bool {
        let mut remaining = Resources::default();
        node.pods[..self.pods].iter().for_each(|placed| remaining.add(&placed.pod.class.requested));
        node.offer.as_ref().is_some_and(|offer| self.wanted.fits(&offer.allocatable, &remaining))
    }
}

#[derive(Debug, Default)]
pub struct Stalls {
    by_node: HashMap<NodeIndex, Vec<Stall>>,
    /// The timeouts that have grown, by owner.
    timeouts: HashMap<Arc<str>, Timeout>,
}

impl Stalls {
    /// The owner of these holds has waited for the present Pods of the node until its timeout.
    pub fn add(&mut self, node: NodeIndex, holds: &[Hold], rank: Rank, timeout: Duration, cluster: &Cluster) {
        let Some(owner) = holds.first().map(|hold| Arc::clone(hold.pod.owner())) else { return };
        let mut wanted = Resources::default();
        holds.iter().filter(|hold| hold.node == node).for_each(|hold| wanted.add(&hold.pod.class.requested));
        let (serial, pods) = (cluster.next_serial(), cluster.node(node).pods.len());
        let stalls = self.by_node.entry(node).or_default();
        stalls.retain(|stall| stall.rank < rank || (stall.is_queued && stall.owner != owner));
        let is_queued = holds[0].pod.role().is_some();
        stalls.push(Stall { owner, rank, is_queued, serial, pods, wanted, timeout });
    }

    /// For each node, the serial number below which a Pod of this rank does not count on Pods to end. The stalls of later
    /// Pods are ignored, because a stream of them could keep it from every node.
    pub fn for_rank(&self, rank: Rank, only: Option<&Arc<str>>) -> HashMap<NodeIndex, u64> {
        let counts = |stall: &&Stall| only.map_or(stall.rank <= rank, |owner| stall.owner == *owner);
        let serial = |stalls: &[Stall]| stalls.iter().filter(counts).map(|stall| stall.serial).max();
        self.by_node.iter().filter_map(|(node, stalls)| Some((*node, serial(stalls)?))).collect()
    }

    pub fn timeout(&self, owner: &str) -> Timeout {
        self.timeouts.get(owner).copied().unwrap_or_default()
    }

    /// Accounts for the Pods that have left the node. Returns whether some owner can now count on the node again.
    pub fn update(&mut self, node: NodeIndex, cluster: &Cluster) -> bool {
        let Some(stalls) = self.by_node.get_mut(&node) else { return false };
        let mut has_changed = false;
        for stall in stalls.iter_mut() {
            let pods = count_before(stall.serial, node, cluster);
            if std::mem::replace(&mut stall.pods, pods) > pods && stall.has_made_room(cluster.node(node)) {
                self.timeouts.entry(Arc::clone(&stall.owner)).or_default().grow(stall.timeout);
                has_changed = true;
            }
        }
        stalls.retain(|stall| stall.pods > 0);
        if stalls.is_empty() {
            self.by_node.remove(&node);
        }
        has_changed
    }

    pub fn retain_owners(&mut self, is_waiting: impl Fn(&str) -> bool) {
        self.timeouts.retain(|owner, _| is_waiting(owner));
        self.by_node
            .values_mut()
            .for_each(|stalls| stalls.retain(|stall| !stall.is_queued || is_waiting(&stall.owner)));
    }
}

/// The number of Pods on the node with a lower serial number.
pub fn count_before(serial: u64, node: NodeIndex, cluster: &Cluster) -> usize {
    cluster.node(node).pods.partition_point(|placed| placed.serial < serial)
}
