//! Chooses one set of victims that frees both the nodes and the quota, and destroys little work.
//!
//! ```text
//!  the scheduler's victims for the nodes --> more for the quota --> put back the unnecessary --> exchange for cheaper ones
//! ```

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::rules::{Choice, Credit, Shortfall};
use super::{Preemption, Preemptor};
use crate::balance::Balance;
use crate::candidates::{Excess, Victim, allows};
use crate::kept::Phase;
use crate::nodes::Nodes;
use crate::spec::Ground;

/// Trying to put back each of the scheduler's victims takes quadratic time. Above this number, its own sparing must do.
const PUT_BACK_MAX: usize = 256;
/// All exchanges together try about this many sets.
const EXCHANGE_TRIALS: usize = 256;

/// Removes each victim without which the set still `works`, from the last down to position `from`.
fn put_back(set: &mut Vec<usize>, from: usize, mut works: impl FnMut(&[usize]) -> bool) {
    for position in (from..set.len()).rev() {
        let spared = set.remove(position);
        if !works(set) {
            set.insert(position, spared);
        }
    }
}

impl Choice<'_, '_> {
    pub fn choose(self, nodes: &mut dyn Nodes) -> Option<Preemption> {
        let Preemptor { ask, count, .. } = self.preemptor;
        let candidates = Vec::from_iter(self.victims.iter().map(|victim| &victim.candidate));
        let mut set = nodes.make_room(ask, count, &self.leaving.pods, &candidates, &|set| self.permits(set))?;
        let settled = if set.len() > PUT_BACK_MAX { set.len() } else { 0 };
        self.add_for_resource_quota(&mut set);
        self.add_for_quota(&mut set);
        self.validate(&set, Credit::ByPolicy, nodes)?;
        self.minimize(&mut set, settled, nodes);
        self.exchange(&mut set, nodes);
        let placement = self.place(&set, Credit::All, nodes)?;
        let grace = self.members(&set).map(|victim| victim.grace).max().unwrap_or(self.leaving.grace);
        (!set.is_empty() || self.may_await()).then(|| Preemption { victims: self.finish(&set), placement, grace })
    }

    /// These victims come first, because they also return quota, whereas others may return nothing to its namespace.
    fn add_for_resource_quota(&self, set: &mut Vec<usize>) {
        let count = self.preemptor.count;
        let mut headroom = self.headroom(set);
        for (index, victim) in self.victims.iter().enumerate() {
            let relieves = self.holder(victim).is_some_and(|holder| headroom.is_relieved_by(holder, count));
            if relieves && victim.ground != Ground::PodPriority && !set.contains(&index) {
                set.push(index);
                if self.permits(set) {
                    headroom = self.headroom(set);
                } else {
                    set.pop();
                }
            }
        }
    }

    fn add_for_quota(&self, set: &mut Vec<usize>) {
        let mut lacking = self.lacking(set, self.across, Credit::ByPolicy);
        // A second round, because victims in its own queue can make those in other queues helpful.
        for index in (0..self.victims.len()).chain(0..self.victims.len()) {
            if lacking.iter().any(|it| self.relieves(&self.victims[index], it)) && !set.contains(&index) {
                set.push(index);
                if self.permits(set) {
                    lacking = self.lacking(set, self.across, Credit::ByPolicy);
                } else {
                    set.pop();
                }
            }
        }
    }

    fn relieves(&self, victim: &Victim, &Shortfall { slot, others_help }: &Shortfall) -> bool {
        let Some(holder) = self.holder(victim) else { return false };
        let borrows = || self.all_leaving.balance.borrowed(&holder.admitted.cluster_queue, slot) > 0;
        let gives_quota = match victim.ground {
            Ground::InQueue => true,
            Ground::Reclaim | Ground::FairShare => others_help && (victim.excess == Excess::Borrowed || borrows()),
            Ground::PodPriority => false,
        };
        gives_quota && holder.part(victim.pods).any(|it| it.0 == slot)
    }

    /// Spares the most valuable victims first. Those of a PriorityClass sort last, so they stay only for their nodes.
    fn minimize(&self, set: &mut Vec<usize>, settled: usize, nodes: &mut dyn Nodes) {
        set[settled..].sort_unstable();
        let mut before = usize::MAX;
        while set.len() < before {
            before = set.len();
            put_back(set, settled, |rest| self.validate(rest, Credit::All, nodes).is_some());
        }
    }

    /// Several cheap victims can lose more than one large one. Tries the newest workloads in place of those of the same rank.
    fn exchange(&self, set: &mut Vec<usize>, nodes: &mut dyn Nodes) {
        if set.len() < 2 || self.members(set).any(|victim| victim.ground == Ground::PodPriority) {
            return;
        }
        let loss = |set: &[usize], like: &Victim| -> i128 {
            let peers = self.members(set).filter(|it| it.candidate.rank == like.candidate.rank);
            peers.map(|it| it.candidate.loss).sum()
        };
        let (mut others, mut seen) = (Vec::from_iter(self.victims.iter().enumerate()), BTreeSet::new());
        others.retain(|&(index, it)| {
            let is_eligible = !it.is_premature && !matches!(it.excess, Excess::Oversized(_)) && !set.contains(&index);
            is_eligible && it.candidate.loss < loss(set, it) && seen.insert(&it.workload)
        });
        others.sort_by_key(|(_, it)| Reverse(it.candidate.since));
        for (index, victim) in others.into_iter().take(EXCHANGE_TRIALS / set.len()) {
            let mut other = [&[index], &set[..]].concat();
            put_back(&mut other, 1, |rest| self.place(rest, Credit::All, nodes).is_some());
            if loss(&other, victim) < loss(set, victim) && self.permits(&other) {
                self.minimize(&mut other, 0, nodes);
                *set = other;
            }
        }
    }

    /// Quota that is being returned anyway is divided by fair sharing, unless this workload could have caused that.
    fn may_await(&self) -> bool {
        let Preemptor { engine, name, ask, needs, reserved, .. } = self.preemptor;
        let policy = self.preemptor.queue().spec.within_queue;
        let mut leaving = self.leaving.holders.iter().map(|(holder, _)| &holder.admitted);
        self.across.is_some()
            || leaving.any(|it| it.cluster_queue == *name && allows(policy, &ask.waiting, it))
            || Balance::new(engine, name, reserved).fits(needs)
    }

    /// An array that loses all its Pods is evicted, so that it may continue in another flavor.
    fn finish(&self, set: &[usize]) -> Vec<Victim> {
        let mut victims: Vec<Victim> = Vec::new();
        for victim in self.members(set) {
            match victims.iter_mut().find(|known| known.pods.is_some() && known.workload == victim.workload) {
                Some(known) => {
                    known.candidate.pods.extend_from_slice(&victim.candidate.pods);
                    known.is_premature |= victim.is_premature;
                    known.pods = known.pods.map(|pods| pods + 1);
                }
                None => victims.push(victim.clone()),
            }
        }
        let engine = self.preemptor.engine;
        for Victim { workload, pods, .. } in &mut victims {
            pods.take_if(|pods| {
                workload.as_ref().is_some_and(|id| {
                    *pods >= engine.holders[id].admitted.count && !engine.kept[Phase::Promised].contains_key(id)
                })
            });
        }
        victims
    }
}
