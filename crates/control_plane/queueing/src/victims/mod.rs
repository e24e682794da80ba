//! Finds the victims of a preemptor. This module lists the strategies, which are tried in order. For each, `candidates` lists
//! the possible victims, and `choose` picks a set that `rules` accepts.

mod choose;
mod rules;

use std::time::Duration;

use api::queue::JOBS;
use api::time::Instant;

use self::rules::Choice;
use crate::amount::{Name, Slot, Totals};
use crate::balance::{Balance, Needs};
use crate::candidates::{Occupants, Strategy, Victim, allows};
use crate::kept::Phase;
use crate::nodes::{Ask, Nodes, Placement};
use crate::rank;
use crate::resource_quota::Headroom;
use crate::spec::{Ground, Policy};
use crate::state::{Engine, Queue};

/// A preemptor takes other victims rather than wait longer than this for Pods that are terminating already.
const PATIENCE_SECONDS: i64 = 300;
/// The longest pause or delay that one search causes.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Each examined Pod delays the later searches of all queues by this.
const DELAY_PER_WORK: Duration = Duration::from_micros(5);

pub(crate) struct Preemption {
    /// Empty if the Pods that are leaving anyway suffice.
    pub victims: Vec<Victim>,
    pub placement: Placement,
    /// The seconds after which they have stopped.
    pub grace: i64,
}

/// What the searches of a pass have found besides victims.
#[derive(Default)]
pub(crate) struct Effort {
    /// The number of Pods that were examined.
    pub work: usize,
    /// When a search may succeed although nothing has changed.
    pub retry_at: Option<Instant>,
}

impl Effort {
    /// Until when this work delays later searches.
    pub fn paid_until(&self, from: Instant) -> Instant {
        from + (DELAY_PER_WORK * u32::try_from(self.work).unwrap_or(u32::MAX)).min(PAUSE_MAX)
    }

    pub fn retry_by(&mut self, at: Option<Instant>) {
        self.retry_at = self.retry_at.into_iter().chain(at).min();
    }
}

/// A workload that does not fit, in one combination of flavors and with one number of Pods.
#[derive(Clone, Copy)]
pub(crate) struct Preemptor<'a> {
    pub engine: &'a Engine,
    pub name: &'a Name,
    pub ask: &'a Ask,
    pub count: i32,
    pub needs: &'a Needs,
    /// What is free in its ResourceQuotas.
    pub headroom: &'a Headroom<'a>,
    /// See [`crate::unlisted`].
    pub is_covered: bool,
    /// It must not preempt in the other queues of its cohort.
    pub spares_peers: bool,
    pub reserved: Option<&'a Totals>,
    pub now: Instant,
}

impl<'a> Preemptor<'a> {
    fn queue(&self) -> &'a Queue {
        &self.engine.queues[self.name]
    }

    fn slot(&self, index: usize) -> &'a Slot {
        &self.queue().layout.quotas[index].0
    }

    /// The grounds against other queues that are worth a search, and `None` for a search that spares them. This is cheap.
    pub fn grounds(&self, nodes: &dyn Nodes) -> Vec<Option<Ground>> {
        let (queue, waiting) = (self.queue(), &self.ask.waiting);
        let balance = Balance::new(self.engine, self.name, self.reserved);
        let others = || self.engine.pools[&queue.pool].borrowers.iter().filter(|other| *other != self.name);
        let is_lent = |slot| balance.borrowed(self.name, slot) < 0 && others().any(|it| balance.borrowed(it, slot) > 0);
        let slots = || self.needs.iter().map(|need| self.slot(need.0));
        let is_unused = |slot: &Slot| queue.layout.lists(&slot.resource) && balance.borrowed(self.name, slot) < 0;
        let reclaims = queue.spec.reclaim != Policy::Never
            && (slots().any(is_lent) || (self.is_covered && slots().any(is_unused) && self.may_be_crowded_out()));
        let is_over = |other| self.is_over_share(other, &|slot| balance.borrowed(other, slot));
        let shares = queue.spec.policy.fair_preemption && others().any(is_over);
        let lowest = if queue.spec.within_queue == Policy::LowerOrNewerEqualPriority { usize::MAX } else { 1 };
        let mut own = queue.holders.iter().take(lowest).map(|(_, id)| &self.engine.holders[id].admitted);
        let outranks = own.any(|victim| allows(queue.spec.within_queue, waiting, victim))
            || (nodes.lowest_priority().is_some_and(|it| Some(it) < waiting.shape.preempts_below)
                && balance.fits(self.needs));
        let all = [(reclaims, Some(Ground::Reclaim)), (shares, Some(Ground::FairShare)), (outranks, None)];
        let applicable = all.into_iter().filter_map(|(applies, ground)| applies.then_some(ground));
        applicable.filter(|across| across.is_none() || !self.spares_peers).collect()
    }

    /// The other queues of its cohort.
    fn peers(&self) -> impl Iterator<Item = &'a Queue> {
        let members = self.engine.pools[&self.queue().pool].members.iter();
        members.filter(|name| *name != self.name).map(|name| &self.engine.queues[name])
    }

    /// Whether other queues take room on the nodes that they do not own, and that the preemptor's quotas do not count.
    fn may_be_crowded_out(&self) -> bool {
        let borrows = |it: &Queue| it.borrowed().any(|(slot, _)| self.queue().layout.omits(&slot.resource));
        self.peers().any(|it| it.unlisted.uncovered_workloads > 0 || borrows(it)) || self.may_take_oversized()
    }

    fn may_take_oversized(&self) -> bool {
        let requests = self.ask.waiting.shape.amounts();
        self.engine.oversized(self.queue(), &requests).next().is_none()
            && self.peers().any(|it| requests.keys().any(|resource| self.engine.overuse(it, resource) > 0))
    }

    /// Until when an owner of the same quota backs off. It would then reclaim what fair sharing takes now.
    fn owner_backs_off_until(&self) -> Option<Instant> {
        let is_needed = |slot: &Slot| self.needs.iter().any(|need| self.slot(need.0) == slot);
        let until = |queue: &Queue| {
            let fit = queue.heads.values().next().filter(|fit| fit.shape.preempts_from > Some(self.now))?;
            let owned = fit.flavorings().into_iter().filter(|flavors| queue.owns(fit, flavors));
            let competes = owned.flat_map(|it| fit.amounts(&it, 1)).any(|it| is_needed(&queue.layout.quotas[it.0].0));
            fit.shape.preempts_from.filter(|_| competes)
        };
        self.peers().filter(|queue| queue.spec.reclaim != Policy::Never).filter_map(until).min()
    }

    /// Whether a queue that borrows this much ranks behind the preemptor's, and has more than that would have afterwards.
    fn is_over_share(&self, other: &Name, borrowed: &dyn Fn(&Slot) -> i128) -> bool {
        let (own, other) = (self.queue(), &self.engine.queues[other]);
        let (pool, mut after) = (&self.engine.pools[&own.pool], own.used.clone());
        self.needs.iter().for_each(|(index, amount)| after.add(self.slot(*index), *amount));
        let after = after.iter().map(|(slot, used)| (&slot.resource, used - own.layout.quota(slot).limits.nominal));
        let before = other.used.iter().map(|(slot, _)| (&slot.resource, borrowed(slot)));
        let ranks_first =
            other.spec.weight == 0.0 || rank::share(own, pool, self.now) < rank::share(other, pool, self.now);
        ranks_first
            && rank::fraction(after, pool) * other.spec.weight
                < rank::fraction(before, pool) * own.spec.weight * rank::ALMOST_ONE
    }

    /// `None` if no permitted victims let it start.
    pub fn search(&self, occupants: &Occupants<'a>, nodes: &mut dyn Nodes, effort: &mut Effort) -> Option<Preemption> {
        let balance = || Balance::new(self.engine, self.name, self.reserved);
        let all = occupants.leaving(balance(), i64::MAX);
        // Another preemptor may be waiting for the slow ones, and this one must not evict on its behalf.
        let is_impatient = all.grace > PATIENCE_SECONDS
            && self
                .engine
                .kept
                .rooms(Phase::Promised)
                .all(|it| self.engine.queues[&it.fit.queue].pool != self.queue().pool);
        let prompt = is_impatient.then(|| occupants.leaving(balance(), PATIENCE_SECONDS));
        let lacks_job = self.needs.iter().any(|it| &*self.slot(it.0).resource == JOBS && all.balance.surplus(*it) < 0);
        let (strategies, unused) = (self.strategies(lacks_job, nodes, effort), &occupants.unused_grants(self.now));
        effort.retry_by(unused.iter().map(|(.., until)| *until).min());
        let mut search_within = |patience: i64, leaving| {
            strategies.iter().find_map(|strategy| {
                let (mut victims, more_at) = occupants.victims((self.name, self.ask), *strategy, self.now);
                victims.retain(|victim| victim.grace <= patience);
                effort.work += occupants.count;
                effort.retry_by(more_at);
                let (preemptor, across, owned) = (*self, strategy.across, Vec::new());
                let choice =
                    Choice { preemptor, occupants, leaving, all_leaving: &all, unused, across, victims, owned };
                choice.prepare()?.choose(nodes)
            })
        };
        prompt.as_ref().and_then(|it| search_within(PATIENCE_SECONDS, it)).or_else(|| search_within(i64::MAX, &all))
    }

    /// For each ground, the mildest first. `lacks_job`: a limit on the number of Jobs is in the way.
    fn strategies(&self, lacks_job: bool, nodes: &dyn Nodes, effort: &mut Effort) -> Vec<Strategy> {
        // An array with a minimum of 1 can lose all its Pods one by one, but still counts as a Job.
        let splits_up_to = if lacks_job { 0 } else { 1 };
        let has_whole = self.engine.holders.values().any(|holder| holder.admitted.min_count > splits_up_to);
        let mut strategies = Vec::new();
        let mut add = |shrink_arrays: Strategy| {
            let evict_arrays = Strategy { splits_up_to, ..shrink_arrays };
            strategies.push(shrink_arrays);
            strategies.extend(has_whole.then_some(evict_arrays));
        };
        for across in self.grounds(nodes) {
            let usual = Strategy { across, splits_up_to: i32::MAX, takes_uncovered: false, takes_oversized: false };
            match across {
                Some(Ground::Reclaim) if self.is_covered => {
                    add(Strategy { takes_uncovered: true, ..usual });
                    if self.may_take_oversized() {
                        add(Strategy { takes_uncovered: true, takes_oversized: true, ..usual });
                    }
                }
                Some(Ground::FairShare) => match self.owner_backs_off_until() {
                    None => add(usual),
                    until => effort.retry_by(until),
                },
                _ => add(usual),
            }
        }
        strategies
    }
}
