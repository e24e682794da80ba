//! The nodes and what is placed on them, kept up to date change by change.
//!
//! A change costs the same however large the cluster is: a Pod that comes adds to the load of its node, and one that goes takes
//! the same from it. A Pod that the scheduler has just placed counts at once, long before the watch tells that the bind is
//! committed; [`Cluster::forget`] takes it back if the bind failed.

use std::collections::HashMap;
use std::sync::Arc;

use api::meta::Object;
use api::proto::core_v1::Node;

use crate::census::Census;
use crate::class::Class;
use crate::marks::{Labels, Marks};
use crate::node::{NodeState, Offer};
use crate::storage::Storage;

/// A node's number in the table. It stays the same as long as the node or a Pod on it is known.
pub type NodeIndex = usize;

#[derive(Debug, Default)]
pub struct Cluster {
    nodes: Vec<NodeState>,
    index_of: HashMap<String, NodeIndex>,
    vacant: Vec<NodeIndex>,
    placed: HashMap<String, Placed>,
    census: Census,
    storage: Storage,
}

#[derive(Debug)]
struct Placed {
    node: NodeIndex,
    class: Arc<Class>,
    marks: Marks,
}

impl Cluster {
    /// A node came or changed. Mostly it is only a heartbeat, and nothing that the scheduler weighs.
    pub fn node_changed(&mut self, node: &Node) {
        let offer = Offer::of(node);
        let index = self.index(node.name());
        let state = &mut self.nodes[index];
        if state.offer.as_ref() != Some(&offer) {
            state.offer = Some(offer);
            state.version += 1;
        }
    }

    pub fn node_gone(&mut self, name: &str) {
        let Some(&index) = self.index_of.get(name) else { return };
        self.nodes[index].offer = None;
        self.release_if_unused(index);
    }

    /// A Pod is on that node: the watch says so, or we have just decided it.
    pub fn place(&mut self, uid: &str, node_name: &str, class: &Arc<Class>, marks: &Marks) {
        let is_known = |known: &Placed| {
            self.nodes[known.node].name == node_name && Arc::ptr_eq(&known.class, class) && known.marks == *marks
        };
        if self.placed.get(uid).is_some_and(is_known) {
            return;
        }
        self.forget(uid);
        self.learn(class);
        let node = self.index(node_name);
        self.census.count(class, marks, node, 1);
        self.storage.add_user(&class.claims, node);
        let state = &mut self.nodes[node];
        state.load.take(class);
        state.version += 1;
        self.placed.insert(uid.to_owned(), Placed { node, class: Arc::clone(class), marks: marks.clone() });
    }

    /// The Pod has ended, is gone, or its bind failed.
    pub fn forget(&mut self, uid: &str) {
        let Some(Placed { node, class, marks }) = self.placed.remove(uid) else { return };
        self.census.count(&class, &marks, node, -1);
        self.storage.remove_user(uid, &class.claims, node);
        let state = &mut self.nodes[node];
        state.load.give_back(&class);
        state.version += 1;
        self.release_if_unused(node);
    }

    /// Hears of the rules that Pods of this class have about others.
    pub fn learn(&mut self, class: &Class) {
        self.census.learn(class, || self.placed.values().map(|pod| (&pod.marks, pod.node)));
    }

    /// A namespace has got these labels, or is gone and has none.
    pub fn namespace_changed(&mut self, name: &str, labels: Labels) {
        self.census.namespace_changed(name, labels, self.placed.values().map(|pod| (&pod.marks, pod.node)));
    }

    pub fn census(&self) -> &Census {
        &self.census
    }

    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    pub fn storage_mut(&mut self) -> &mut Storage {
        &mut self.storage
    }

    /// Whether a Node of this name exists.
    pub fn is_registered(&self, name: &str) -> bool {
        self.index_of.get(name).is_some_and(|index| self.nodes[*index].offer.is_some())
    }

    pub fn is_placed(&self, uid: &str) -> bool {
        self.placed.contains_key(uid)
    }

    /// The registered nodes; only these are candidates.
    pub fn offers(&self) -> impl Iterator<Item = (NodeIndex, &NodeState, &Offer)> {
        self.nodes.iter().enumerate().filter_map(|(index, node)| Some((index, node, node.offer.as_ref()?)))
    }

    pub fn node(&self, index: NodeIndex) -> &NodeState {
        &self.nodes[index]
    }

    fn index(&mut self, name: &str) -> NodeIndex {
        if let Some(&index) = self.index_of.get(name) {
            return index;
        }
        let state = NodeState { name: name.to_owned(), ..NodeState::default() };
        let index = match self.vacant.pop() {
            Some(index) => {
                self.nodes[index] = state;
                index
            }
            None => {
                self.nodes.push(state);
                self.nodes.len() - 1
            }
        };
        self.index_of.insert(name.to_owned(), index);
        index
    }

    fn release_if_unused(&mut self, index: NodeIndex) {
        let state = &self.nodes[index];
        if state.offer.is_none() && state.load.pods == 0 {
            self.index_of.remove(&state.name);
            self.nodes[index] = NodeState::default();
            self.vacant.push(index);
        }
    }
}
