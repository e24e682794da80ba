//! The nodes that have room for a class of Pods, in a heap by score.
//!
//! Building the heap evaluates every node. After that, only the nodes that a trial has changed are scored again, and
//! their old entries are discarded when they reach the top. So a placement takes logarithmic time, whether it lowers the
//! node's score (spreading) or raises it (packing, rollback).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::model::class::Class;
use crate::placement::filter;
use crate::placement::score::{self, Leaning, Scale, Score};
use crate::state::cluster::{Cluster, NodeIndex};

#[derive(Debug)]
pub struct Ranking {
    heap: BinaryHeap<Entry>,
    scale: Scale,
    /// How many of the trial's changes are included.
    changes_seen: usize,
}

/// Ordered by score. Among equals, the node with the lowest index wins.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    score: Score,
    node: Reverse<NodeIndex>,
    /// The version of the node that was scored.
    version: u64,
}

impl Entry {
    fn is_current(&self, cluster: &Cluster) -> bool {
        cluster.node(self.node.0).version == self.version
    }
}

impl Ranking {
    /// Ranks all nodes. `changed` lists the node of each change that the trial has made.
    pub fn of(class: &Class, cluster: &Cluster, changed: &[NodeIndex]) -> Self {
        let ranking = Self::among(class, cluster, cluster.offers().map(|(index, ..)| index));
        Self { changes_seen: changed.len(), ..ranking }
    }

    /// Ranks some nodes, for one use.
    pub fn among(class: &Class, cluster: &Cluster, nodes: impl Iterator<Item = NodeIndex>) -> Self {
        let mut ranking = Self { heap: BinaryHeap::new(), scale: Scale::default(), changes_seen: 0 };
        ranking.add(class, cluster, nodes);
        ranking
    }

    /// Includes the changes that the trial has made since the last call.
    pub fn update(&mut self, class: &Class, cluster: &Cluster, changed: &[NodeIndex]) {
        let (mut nodes, scale) = (changed[self.changes_seen..].to_vec(), self.scale);
        self.changes_seen = changed.len();
        nodes.sort_unstable();
        nodes.dedup();
        self.add(class, cluster, nodes.into_iter());
        if self.scale != scale || self.heap.len() > 2 * cluster.node_count() {
            *self = Self::of(class, cluster, changed);
        }
    }

    pub fn best(&mut self, cluster: &Cluster) -> Option<NodeIndex> {
        while !self.heap.peek()?.is_current(cluster) {
            self.heap.pop();
        }
        self.heap.peek().map(|entry| entry.node.0)
    }

    /// All nodes with room, in no order.
    pub fn scores(&self, cluster: &Cluster) -> impl Iterator<Item = (NodeIndex, Score)> {
        self.heap.iter().filter(move |entry| entry.is_current(cluster)).map(|entry| (entry.node.0, entry.score))
    }

    fn add(&mut self, class: &Class, cluster: &Cluster, nodes: impl Iterator<Item = NodeIndex>) {
        let with_room = nodes.filter_map(|index| {
            let node = cluster.node(index);
            let offer = filter::with_room(class, node)?;
            Some((index, node, offer, score::leaning(class, &node.name, offer)))
        });
        let with_room: Vec<(_, _, _, Leaning)> = with_room.collect();
        with_room.iter().for_each(|(.., leaning)| self.scale.include(*leaning));
        let scale = self.scale;
        self.heap.extend(with_room.into_iter().map(|(index, node, offer, leaning)| Entry {
            score: score::score(class, offer, &node.load, leaning, scale, cluster.strategy),
            node: Reverse(index),
            version: node.version,
        }));
    }
}
