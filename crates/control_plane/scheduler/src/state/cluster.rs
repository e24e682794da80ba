//! The nodes, the Pods on them and the room held on them, updated incrementally.
//!
//! A Pod that the scheduler has placed counts at once, before the watch shows its bind. [`Cluster::forget`] removes it if
//! the bind fails. The cluster also records which changes may let a pending Pod fit ([`Changes`]).

use std::collections::{BTreeMap, BTreeSet, HashMap, btree_map};
use std::mem;
use std::sync::Arc;

use api::meta::Object;
use api::proto::core_v1::Node;
use chrono::{DateTime, Utc};
use queueing::Phase;

use crate::model::class::Class;
use crate::model::marks::Labels;
pub use crate::model::node::{NodeIndex, Placed};
use crate::model::node::{NodeState, Offer};
use crate::model::pod::{SeenPod, Uid};
use crate::state::census::Census;
use crate::state::holds::{Hold, Holds};
use crate::state::storage::Storage;

/// What has happened since the last pass that may let a parked Pod fit.
#[derive(Debug, Default)]
pub struct Changes {
    /// The nodes that have gained room, or have changed.
    pub opened: BTreeSet<NodeIndex>,
    /// Something has changed that inter-Pod affinity, topology spread or volumes depend on.
    pub relations: bool,
}

#[derive(Debug, Default)]
struct Groups(HashMap<Arc<str>, BTreeMap<u64, Arc<Placed>>>);

impl Groups {
    fn members<'g>(&'g self, key: &str) -> btree_map::Values<'g, u64, Arc<Placed>> {
        self.0.get(key).map(BTreeMap::values).unwrap_or_default()
    }

    fn insert(&mut self, key: Option<&Arc<str>>, placed: &Arc<Placed>) {
        if let Some(key) = key {
            self.0.entry(Arc::clone(key)).or_default().insert(placed.serial, Arc::clone(placed));
        }
    }

    fn remove(&mut self, key: Option<&Arc<str>>, placed: &Placed) {
        if let Some(key) = key
            && let Some(members) = self.0.get_mut(key)
        {
            members.remove(&placed.serial);
            if members.is_empty() {
                self.0.remove(key);
            }
        }
    }
}

#[derive(Debug, Default)]
pub struct Cluster {
    nodes: Vec<NodeState>,
    index_of: HashMap<String, NodeIndex>,
    vacant: Vec<NodeIndex>,
    placed: HashMap<Uid, Arc<Placed>>,
    /// The placed members of each gang, by serial number.
    gangs: Groups,
    /// The same for the Pods of each queued workload, and for its stand-ins.
    workloads: Groups,
    stand_ins: Groups,
    /// How many placed Pods have each preemption priority.
    priorities: BTreeMap<i32, usize>,
    pub(crate) holds: Holds,
    census: Census,
    pub(crate) storage: Storage,
    pub(crate) changes: Changes,
    pub(crate) strategy: crate::settings::Strategy,
    version: u64,
    /// Grow when a Node has changed, and when a claim, volume or class has.
    pub(crate) nodes_version: u64,
    pub(crate) storage_version: u64,
    next_serial: u64,
}

impl Cluster {
    /// A node was added or updated. Most updates are heartbeats, which change nothing here.
    pub fn node_changed(&mut self, node: &Node) {
        let offer = Some(Offer::of(node));
        let index = self.index(node.name());
        if self.nodes[index].offer != offer {
            self.set_offer(index, offer);
        }
    }

    pub fn node_gone(&mut self, name: &str) {
        let Some(index) = self.index_of(name) else { return };
        self.set_offer(index, None);
        self.release_if_unused(index);
    }

    /// The watch shows the Pod on this node.
    pub fn place(&mut self, pod: &Arc<SeenPod>, node_name: &str, now: DateTime<Utc>) {
        let is_here = |known: &&Arc<Placed>| self.nodes[known.node].name == node_name;
        let Some(known) = self.placed.get(&pod.uid).filter(is_here).cloned() else {
            self.forget(&pod.uid);
            let node = self.index(node_name);
            let placed = self.admit(pod, node, now);
            self.record(&placed, false);
            return;
        };
        let since = pod.started.unwrap_or(known.since);
        let end = pod.lifetime.end(since);
        let placed = Arc::new(Placed { pod: Arc::clone(pod), since, end, node: known.node, serial: known.serial });
        if Arc::ptr_eq(&known.pod.class, &pod.class) && known.pod.marks == pod.marks && known.end == end {
            self.unlink(&known);
            self.link(&placed);
        } else {
            self.learn(&pod.class);
            self.detach(&known);
            self.attach(&placed);
            self.record(&known, true);
            self.record(&placed, false);
        }
    }

    /// The Pod has ended or is gone, or its bind has failed.
    pub fn forget(&mut self, uid: &str) {
        let Some(placed) = self.placed.get(uid).cloned() else { return };
        if !placed.pod.class.claims.is_empty() {
            self.storage.abort_binding(uid);
        }
        self.detach(&placed);
        self.record(&placed, true);
        self.release_if_unused(placed.node);
    }

    /// Starts to count the Pods that the rules of this class select.
    pub fn learn(&mut self, class: &Class) {
        self.census.learn(class, || self.placed.values().map(|placed| (&placed.pod.marks, placed.node)));
    }

    /// A namespace has these labels. A deleted one has none.
    pub fn namespace_changed(&mut self, name: &str, labels: Labels) {
        let before = self.census.version();
        self.census.namespace_changed(name, labels, self.placed.values().map(|it| (&it.pod.marks, it.node)));
        if self.census.version() != before {
            self.relations_changed();
        }
    }

    /// Holds room for a pending Pod, in place of any that it held before.
    pub fn hold(&mut self, hold: Hold) {
        let before = self.holds.remove(&hold.pod.uid);
        self.holds.insert(hold);
        self.version += 1;
        before.into_iter().for_each(|hold| self.hold_ended(&hold));
    }

    /// Ends the Pod's hold. Returns whether it had one.
    pub fn release(&mut self, uid: &str) -> bool {
        self.holds.remove(uid).inspect(|hold| self.hold_ended(hold)).is_some()
    }

    pub fn holds(&self) -> &Holds {
        &self.holds
    }

    /// Where a pending Pod holds room.
    pub fn nomination(&self, uid: &str) -> Option<(NodeIndex, Phase)> {
        self.holds.of_pod(uid).map(|hold| (hold.node, hold.kind))
    }

    pub fn census(&self) -> &Census {
        &self.census
    }

    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    pub fn storage_mut(&mut self) -> &mut Storage {
        self.storage_version += 1;
        self.relations_changed();
        &mut self.storage
    }

    /// Grows with each change that was not rolled back.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Higher than the serial number of every placed Pod.
    pub fn next_serial(&self) -> u64 {
        self.next_serial
    }

    /// Whether a Node of this name exists.
    pub fn is_registered(&self, name: &str) -> bool {
        self.index_of(name).is_some_and(|index| self.nodes[index].offer.is_some())
    }

    pub fn is_placed(&self, uid: &str) -> bool {
        self.placed.contains_key(uid)
    }

    pub fn placed(&self, uid: &str) -> Option<&Arc<Placed>> {
        self.placed.get(uid)
    }

    /// The Pods that the scheduler has placed, but that the watch does not show as bound.
    pub fn assumed(&self) -> impl Iterator<Item = &Arc<Placed>> {
        self.placed.values().filter(|placed| placed.pod.stored().is_some())
    }

    pub fn placed_count(&self) -> usize {
        self.placed.len()
    }

    /// The gang's placed Pods, including those that terminate.
    pub fn gang_members<'c>(&'c self, key: &str) -> impl Iterator<Item = &'c Arc<Placed>> + use<'c> {
        self.gangs.members(key)
    }

    /// The placed Pods of a queued workload.
    pub fn pods_of<'c>(&'c self, workload: &str) -> btree_map::Values<'c, u64, Arc<Placed>> {
        self.workloads.members(workload)
    }

    /// Its placed stand-ins, oldest first.
    pub fn stand_ins_of<'c>(&'c self, workload: &str) -> btree_map::Values<'c, u64, Arc<Placed>> {
        self.stand_ins.members(workload)
    }

    /// All placed Pods and stand-ins, node by node.
    pub fn all_placed(&self) -> impl Iterator<Item = &Arc<Placed>> {
        self.nodes.iter().flat_map(|node| &node.pods)
    }

    /// The lowest preemption priority of any placed Pod.
    pub fn lowest_priority(&self) -> Option<i32> {
        self.priorities.keys().next().copied()
    }

    /// The registered nodes.
    pub fn offers(&self) -> impl Iterator<Item = (NodeIndex, &NodeState, &Offer)> {
        let nodes = self.nodes.iter().enumerate().inspect(|_| crate::steps::count());
        nodes.filter_map(|(index, node)| Some((index, node, node.offer.as_ref()?)))
    }

    /// Includes nodes that Pods name but that are not registered.
    pub fn node_count(&self) -> usize {
        self.index_of.len()
    }

    pub fn node(&self, index: NodeIndex) -> &NodeState {
        crate::steps::count();
        &self.nodes[index]
    }

    pub fn index_of(&self, name: &str) -> Option<NodeIndex> {
        self.index_of.get(name).copied()
    }

    pub(crate) fn take_changes(&mut self) -> Changes {
        mem::take(&mut self.changes)
    }

    /// Attaches a Pod that was not placed before.
    pub(crate) fn admit(&mut self, pod: &Arc<SeenPod>, node: NodeIndex, now: DateTime<Utc>) -> Arc<Placed> {
        let (since, serial) = (pod.started.unwrap_or(now), self.next_serial);
        self.next_serial += 1;
        let placed = Arc::new(Placed { pod: Arc::clone(pod), node, since, end: pod.lifetime.end(since), serial });
        self.learn(&pod.class);
        self.attach(&placed);
        placed
    }

    /// Counts the Pod on its node. [`Cluster::detach`] undoes exactly this. Neither records a change.
    pub(crate) fn attach(&mut self, placed: &Arc<Placed>) {
        let Placed { pod, node, .. } = &**placed;
        self.census.count(&pod.class, &pod.marks, *node, 1);
        self.storage.add_user(&pod.class.claims, *node);
        self.nodes[*node].load.take(&pod.class);
        self.nodes[*node].version += 1;
        self.link(placed);
    }

    pub(crate) fn detach(&mut self, placed: &Placed) {
        let Placed { pod, node, .. } = placed;
        self.census.count(&pod.class, &pod.marks, *node, -1);
        self.storage.remove_user(&pod.class.claims, *node);
        self.nodes[*node].load.give_back(&pod.class);
        self.nodes[*node].version += 1;
        self.unlink(placed);
    }

    /// Records that the Pod has come to its node or left it.
    pub(crate) fn record(&mut self, placed: &Placed, has_left: bool) {
        self.version += 1;
        self.changes.relations |= self.has_relations(&placed.pod);
        if has_left {
            self.changes.opened.insert(placed.node);
        }
    }

    fn has_relations(&self, pod: &SeenPod) -> bool {
        !pod.class.rules.is_empty() || !pod.class.claims.is_empty() || !self.census.concerns(&pod.marks).is_empty()
    }

    fn relations_changed(&mut self) {
        self.version += 1;
        self.changes.relations = true;
    }

    fn hold_ended(&mut self, hold: &Hold) {
        self.version += 1;
        self.changes.relations |= self.has_relations(&hold.pod);
        self.changes.opened.insert(hold.node);
        self.release_if_unused(hold.node);
    }

    fn set_offer(&mut self, index: NodeIndex, offer: Option<Offer>) {
        self.nodes[index].offer = offer;
        self.nodes_version += 1;
        self.nodes[index].version += 1;
        self.changes.opened.insert(index);
        self.relations_changed();
    }

    fn by_workload(&mut self, pod: &SeenPod) -> &mut Groups {
        if pod.role().is_some() { &mut self.stand_ins } else { &mut self.workloads }
    }

    fn link(&mut self, placed: &Arc<Placed>) {
        let pods = &mut self.nodes[placed.node].pods;
        pods.insert(pods.partition_point(|other| other.serial < placed.serial), Arc::clone(placed));
        self.gangs.insert(placed.pod.gang.as_ref().map(|gang| &gang.key), placed);
        self.by_workload(&placed.pod).insert(placed.pod.workload.as_ref(), placed);
        *self.priorities.entry(placed.pod.preemption_priority).or_default() += 1;
        self.placed.insert(Arc::clone(&placed.pod.uid), Arc::clone(placed));
    }

    fn unlink(&mut self, placed: &Placed) {
        let pods = &mut self.nodes[placed.node].pods;
        if let Ok(position) = pods.binary_search_by_key(&placed.serial, |other| other.serial) {
            pods.remove(position);
        }
        self.gangs.remove(placed.pod.gang.as_ref().map(|gang| &gang.key), placed);
        self.by_workload(&placed.pod).remove(placed.pod.workload.as_ref(), placed);
        match self.priorities.get_mut(&placed.pod.preemption_priority) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.priorities.remove(&placed.pod.preemption_priority)),
        }
        self.placed.remove(&placed.pod.uid);
    }

    fn index(&mut self, name: &str) -> NodeIndex {
        if let Some(index) = self.index_of(name) {
            return index;
        }
        let index = self.vacant.pop().unwrap_or_else(|| {
            self.nodes.push(NodeState::default());
            self.nodes.len() - 1
        });
        self.nodes[index].name = name.to_owned();
        self.index_of.insert(name.to_owned(), index);
        index
    }

    fn release_if_unused(&mut self, index: NodeIndex) {
        let state = &self.nodes[index];
        if state.offer.is_none() && state.pods.is_empty() && self.holds.on_node(index).is_empty() {
            self.index_of.remove(&state.name);
            self.nodes[index] = NodeState::default();
            self.vacant.push(index);
        }
    }
}
