//! Whether a set of victims is permitted, and whether it frees enough.
//!
//! A set is checked as a whole, because sparing one victim can make another one illegitimate.

use std::collections::BTreeMap;

use super::Preemptor;
use crate::amount::{Name, Slot};
use crate::balance::Balance;
use crate::candidates::{Excess, Leaving, Occupants, UnusedGrant, Victim};
use crate::nodes::{Nodes, Placement};
use crate::resource_quota::Headroom;
use crate::spec::Ground;
use crate::state::Holder;
use crate::unlisted::is_device;
use crate::workload::Id;

/// Which victims' quota counts as freed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Credit {
    /// Those that a queue's policy permits. This decides whether to preempt, because a PriorityClass gives no right to quota.
    ByPolicy,
    /// Also those that a PriorityClass evicts for their nodes. This only spares victims.
    All,
}

/// A slot in which quota lacks.
pub(super) struct Shortfall<'a> {
    pub slot: &'a Slot,
    /// Whether victims in other queues may provide it.
    pub others_help: bool,
}

/// The choice among one list of possible victims. A set of victims is a list of indices into it.
pub(super) struct Choice<'a, 'c> {
    pub preemptor: Preemptor<'a>,
    pub occupants: &'c Occupants<'a>,
    /// The Pods that it waits for, and all that are leaving. A queue does not borrow for the latter.
    pub leaving: &'c Leaving<'a>,
    pub all_leaving: &'c Leaving<'a>,
    /// These grants can still be revoked, or may replace work whose end has not been seen. So no other workload is evicted
    /// because its queue borrows for them.
    pub unused: &'c [UnusedGrant<'a>],
    pub across: Option<Ground>,
    pub victims: Vec<Victim>,
    /// When reclaiming: the needs that the queue's nominal quota covers, and for which it may therefore evict borrowers.
    pub owned: Vec<(usize, i128)>,
}

impl<'a> Choice<'a, '_> {
    /// Fills in `owned`. `None` if even all of the victims would not free the quota.
    pub fn prepare(mut self) -> Option<Self> {
        let (preemptor, all) = (self.preemptor, Vec::from_iter(0..self.victims.len()));
        if self.across == Some(Ground::Reclaim) {
            let (Preemptor { name, needs, .. }, now) = (preemptor, &self.leaving.balance);
            let without_own = self.balance(self.leaving, &all, |ground| ground == Ground::InQueue);
            let is_owned = |(index, need): &(usize, i128)| {
                let slot = preemptor.slot(*index);
                now.borrowed(name, slot) < 0 && without_own.borrowed(name, slot) + need <= 0
            };
            self.owned = needs.iter().copied().filter(is_owned).collect();
            if self.owned.len() < needs.len() {
                // It borrows something else, so unused memory quota, say, must not entitle it to a node with GPUs.
                let before = Balance::new(preemptor.engine, name, preemptor.reserved);
                self.owned.retain(|need| before.surplus(*need) < 0 || is_device(&preemptor.slot(need.0).resource));
            }
            self.owned.first()?;
        }
        self.lacking(&all, self.across, Credit::ByPolicy).is_empty().then_some(self)
    }

    /// Whether the preemptor reclaims, and borrows nothing itself.
    fn is_owner(&self) -> bool {
        self.preemptor.is_covered && !self.owned.is_empty() && self.owned.len() == self.preemptor.needs.len()
    }

    pub fn members<'s>(&'s self, set: &[usize]) -> impl Iterator<Item = &'s Victim> {
        set.iter().map(|index| &self.victims[*index])
    }

    pub fn holder(&self, victim: &Victim) -> Option<&'a Holder> {
        victim.workload.as_ref().map(|id| &self.preemptor.engine.holders[id])
    }

    fn balance(&self, leaving: &Leaving<'a>, set: &[usize], counts: impl Fn(Ground) -> bool) -> Balance<'a> {
        let mut balance = leaving.balance.clone();
        for victim in self.members(set).filter(|victim| counts(victim.ground)) {
            let Some(holder) = self.holder(victim) else { continue };
            if victim.pods.is_none() && holder.admitted.min_count > 0 {
                // Its leaving Pods have been credited already.
                let credited = leaving.holders.iter().filter(|(other, _)| std::ptr::eq(*other, holder));
                credited.for_each(|(_, pods)| balance.credit(holder, pods.map(|pods| -pods)));
            }
            balance.credit(holder, victim.pods);
        }
        balance
    }

    /// The quota that still lacks once these victims have stopped.
    pub fn lacking(&self, set: &[usize], across: Option<Ground>, credit: Credit) -> Vec<Shortfall<'a>> {
        let counts = |ground| ground != Ground::PodPriority || credit == Credit::All;
        let all = self.balance(self.leaving, set, counts);
        let own = self.balance(self.leaving, set, |ground| counts(ground) && Some(ground) != self.across);
        let lack = |need: &(usize, i128)| {
            let slot = self.preemptor.slot(need.0);
            let (lacks, others_help) = match across {
                Some(Ground::Reclaim) if !self.owned.contains(need) => (own.surplus(*need) < 0, false),
                Some(Ground::Reclaim) if all.borrowed(self.preemptor.name, slot) + need.1 > 0 => (true, false),
                _ => (all.surplus(*need) < 0, true),
            };
            lacks.then_some(Shortfall { slot, others_help })
        };
        self.preemptor.needs.iter().filter_map(lack).collect()
    }

    /// What is free in the preemptor's ResourceQuotas once these victims have stopped.
    pub fn headroom(&self, set: &[usize]) -> Headroom<'a> {
        let victims = self.members(set).filter_map(|victim| Some((self.holder(victim)?, victim.pods)));
        self.preemptor.headroom.clone().without(victims.chain(self.leaving.holders.iter().copied()))
    }

    pub fn permits(&self, set: &[usize]) -> bool {
        self.arrays_keep_their_minimum(set) && self.queues_keep_their_entitlement(set)
    }

    fn arrays_keep_their_minimum(&self, set: &[usize]) -> bool {
        let mut taken = BTreeMap::<&Id, i32>::new();
        for victim in self.members(set).filter(|victim| !victim.is_premature) {
            if let (Some(id), Some(pods)) = (&victim.workload, victim.pods)
                && self.preemptor.engine.holders[id].admitted.kept() > 0
            {
                *taken.entry(id).or_default() += pods;
            }
        }
        taken.iter().all(|(id, pods)| *pods <= self.occupants.spare(id))
    }

    /// Each other queue must still be over its entitlement before its last eviction, in some order of its victims.
    fn queues_keep_their_entitlement(&self, set: &[usize]) -> bool {
        let mut after = self.balance(self.all_leaving, set, |ground| Some(ground) == self.across);
        let unused = Vec::from_iter(self.remaining_unused(set));
        unused.iter().for_each(|(holder, pods)| after.credit(holder, *pods));
        let mut has_last = BTreeMap::<(&Name, &Excess), bool>::new();
        for victim in self.members(set).filter(|victim| Some(victim.ground) == self.across) {
            let Some(holder) = self.holder(victim) else { continue };
            let name = &holder.admitted.cluster_queue;
            match &victim.excess {
                // A victim that is charged nothing cannot reclaim what the preemptor borrows.
                Excess::Uncovered if self.is_owner() || holder.part(None).next().is_none() => {}
                Excess::Oversized(resource) if self.is_owner() => {
                    let found = has_last.entry((name, &victim.excess)).or_default();
                    *found = *found || self.overuses_before(victim, (name, resource), set, &unused);
                }
                _ => {
                    let slots = || holder.part(victim.pods).map(|it| it.0).filter(|slot| self.is_contested(slot));
                    if !slots().any(|slot| self.all_leaving.balance.borrowed(name, slot) > 0) {
                        return false;
                    }
                    let held = |slot: &Slot| holder.part(victim.pods).find(|it| it.0 == slot).map_or(0, |it| it.1);
                    let before = |slot: &Slot| after.borrowed(name, slot) + held(slot);
                    let is_over = || victim.ground == Ground::Reclaim || self.preemptor.is_over_share(name, &before);
                    let found = has_last.entry((name, &Excess::Borrowed)).or_default();
                    *found =
                        *found || (slots().any(|slot| before(slot) > 0) && is_over() && self.may_go_last(victim, set));
                }
            }
        }
        has_last.values().all(|found| *found)
    }

    /// The unused grants that these victims do not include.
    fn remaining_unused(&self, set: &[usize]) -> impl Iterator<Item = (&'a Holder, Option<i32>)> {
        let remaining = self.unused.iter().filter(|(id, ..)| {
            let revokes = |it: &Victim| it.workload.as_ref() == Some(id) && (it.pods.is_none() || it.is_premature);
            !self.members(set).any(revokes)
        });
        remaining.map(|(id, pods, _)| (&self.preemptor.engine.holders[*id], *pods))
    }

    /// An unused grant is revoked before its queue loses running work.
    fn may_go_last(&self, victim: &Victim, set: &[usize]) -> bool {
        let is_unused =
            |it: &Victim| self.unused.iter().any(|(id, pods, _)| it.workload.as_ref() == Some(id) && pods.is_none());
        let queue = |it: &Victim| self.holder(it).map(|holder| &holder.admitted.cluster_queue);
        let is_alike = |it: &&Victim| queue(it) == queue(victim) && it.excess == victim.excess;
        !is_unused(victim) || self.members(set).filter(is_alike).all(is_unused)
    }

    /// Whether the preemptor may evict those who borrow in this slot.
    fn is_contested(&self, slot: &Slot) -> bool {
        let needs = if self.across == Some(Ground::Reclaim) { &self.owned } else { self.preemptor.needs };
        needs.iter().any(|need| self.preemptor.slot(need.0) == slot)
            || (self.is_owner() && self.preemptor.queue().layout.omits(&slot.resource))
    }

    /// Whether a queue still uses too much of an unlisted resource when only `last` remains of the set.
    fn overuses_before(
        &self,
        last: &Victim,
        (name, resource): (&Name, &str),
        set: &[usize],
        unused: &[(&'a Holder, Option<i32>)],
    ) -> bool {
        let (engine, queue) = (self.preemptor.engine, &self.preemptor.engine.queues[name]);
        let earlier = self.members(set).filter(|it| !std::ptr::eq(*it, last));
        let gone = earlier.filter_map(|it| Some((self.holder(it)?, it.pods))).chain(self.all_leaving.holders.clone());
        let returned = gone.chain(unused.iter().copied()).filter_map(|(Holder { admitted, .. }, pods)| {
            let counts = admitted.cluster_queue == *name && queue.layout.covers(&admitted.requests);
            counts.then_some(admitted.requests.get(resource)? * i128::from(pods.unwrap_or(admitted.count)))
        });
        engine.overuse(queue, resource) > returned.sum::<i128>()
    }

    pub fn validate(&self, set: &[usize], credit: Credit, nodes: &mut dyn Nodes) -> Option<Placement> {
        self.permits(set).then(|| self.place(set, credit, nodes))?
    }

    /// Where the preemptor starts, if these victims free all that it needs.
    pub fn place(&self, set: &[usize], credit: Credit, nodes: &mut dyn Nodes) -> Option<Placement> {
        let Preemptor { ask, count, .. } = self.preemptor;
        let victims = || self.members(set);
        let across = self.across.filter(|across| victims().any(|victim| victim.ground == *across));
        let is_valid = self.lacking(set, across, credit).is_empty() && self.headroom(set).pods() >= count;
        let without = victims().flat_map(|victim| &victim.candidate.pods).chain(&self.leaving.pods);
        is_valid.then(|| nodes.fit(ask, (count, count), &Vec::from_iter(without.cloned())))?
    }
}
