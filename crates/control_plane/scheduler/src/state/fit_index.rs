//! Finds the parked queues that may fit in newly freed room, in scheduling order, without visiting the others.
//!
//! It is a tournament tree with one leaf for each queue. An inner entry summarizes its leaves as one imaginary Pod that is
//! at least as easy to place as any of them. If that Pod does not fit, the search skips the subtree.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::model::pod::Lifetime;
use crate::model::resources::Resources;

/// The scheduling order: priority, then the second of creation, then arrival at the scheduler. The smallest goes first.
pub type Rank = (Reverse<i32>, i64, u64);

/// A lower bound for a set of pending Pods.
#[derive(Debug, Clone, PartialEq)]
pub struct Summary {
    pub rank: Rank,
    pub requested: Resources,
    pub lifetime: Lifetime,
    pub preemption_priority: i32,
    /// One of the Pods may be the owner of a hold, or an executor that it exempts.
    pub may_pass_hold: bool,
}

impl Summary {
    fn merge(left: Option<&Self>, right: Option<&Self>) -> Option<Self> {
        let (Some(left), Some(right)) = (left, right) else { return left.or(right).cloned() };
        let mut requested = left.requested.clone();
        requested.lower_to(&right.requested);
        Some(Self {
            rank: left.rank.min(right.rank),
            requested,
            lifetime: left.lifetime.shorter(right.lifetime),
            preemption_priority: left.preemption_priority.max(right.preemption_priority),
            may_pass_hold: left.may_pass_hold || right.may_pass_hold,
        })
    }
}

#[derive(Debug, Default)]
pub struct FitIndex {
    /// Entry 1 is the root, entry `i` has the children `2i` and `2i + 1`, and the second half are the leaves.
    entries: Vec<Option<Summary>>,
}

impl FitIndex {
    pub fn set(&mut self, leaf: usize, summary: Option<Summary>) {
        if leaf >= self.leaves() {
            if summary.is_none() {
                return;
            }
            self.grow((leaf + 1).next_power_of_two());
        }
        let (mut entry, mut summary) = (self.leaves() + leaf, summary);
        while self.entries[entry] != summary {
            self.entries[entry] = summary;
            entry /= 2;
            if entry == 0 {
                break;
            }
            summary = self.merged(entry);
        }
    }

    /// The summary of all leaves.
    pub fn root(&self) -> Option<&Summary> {
        self.entries.get(1)?.as_ref()
    }

    /// Starts a search. The index must not change while the search is used.
    pub fn search(&self) -> Search {
        Search(self.root().map(|root| Reverse((root.rank, 1))).into_iter().collect())
    }

    fn leaves(&self) -> usize {
        self.entries.len() / 2
    }

    fn merged(&self, entry: usize) -> Option<Summary> {
        Summary::merge(self.entries[2 * entry].as_ref(), self.entries[2 * entry + 1].as_ref())
    }

    fn grow(&mut self, leaves: usize) {
        let old = self.entries.split_off(self.leaves());
        self.entries = vec![None; leaves];
        self.entries.extend(old);
        self.entries.resize(2 * leaves, None);
        for entry in (1..leaves).rev() {
            self.entries[entry] = self.merged(entry);
        }
    }
}

/// The entries that a search has yet to visit. It visits each at most once.
#[derive(Debug)]
pub struct Search(BinaryHeap<Reverse<(Rank, usize)>>);

impl Search {
    /// The next leaf that passes `test`, unless it is ranked after `limit`. If `test` fails for a summary, it must fail
    /// for all Pods in it.
    pub fn next(&mut self, index: &FitIndex, limit: Option<Rank>, test: impl Fn(&Summary) -> bool) -> Option<usize> {
        loop {
            let &Reverse((rank, entry)) = self.0.peek()?;
            if limit.is_some_and(|limit| rank > limit) {
                return None;
            }
            self.0.pop();
            if !index.entries[entry].as_ref().is_some_and(&test) {
                continue;
            }
            if entry >= index.leaves() {
                return Some(entry - index.leaves());
            }
            for child in [2 * entry, 2 * entry + 1] {
                self.0.extend(index.entries[child].as_ref().map(|summary| Reverse((summary.rank, child))));
            }
        }
    }
}
