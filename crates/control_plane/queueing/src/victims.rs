//! Chooses one set of victims that frees both the nodes and the quota of a preemptor.
//!
//! ```text
//!  the scheduler's cheapest victims for the nodes --> more for the quota that still lacks --> put back the unnecessary
//! ```
//!
//! Each set that is kept is checked as a whole, because sparing one victim can make another one illegitimate.

use std::collections::BTreeMap;
use std::time::Duration;

use api::queue::JOBS;
use api::time::Instant;

use crate::amount::{Name, Slot, Totals};
use crate::balance::{Balance, Needs};
use crate::candidates::{Leaving, Occupants, UnusedGrant, Victim, allows};
use crate::nodes::{Ask, Nodes, Placement};
use crate::rank;
use crate::spec::{Ground, Policy};
use crate::state::{Engine, Holder, Queue};
use crate::workload::{Admitted, Id};

/// A preemptor takes other victims rather than wait longer than this for Pods that are terminating already.
const PATIENCE_SECONDS: i64 = 300;
/// Trying to put back each of the scheduler's victims takes quadratic time. Above this number, its own sparing must do.
const PUT_BACK_MAX: usize = 256;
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
    /// A victim is needed only because of a grant that its Job will probably refuse.
    pub may_be_needless: bool,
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
        let reclaims = queue.spec.reclaim != Policy::Never && self.needs.iter().any(|need| is_lent(self.slot(need.0)));
        let is_over = |other| self.is_over_share(other, &|slot| balance.borrowed(other, slot));
        let shares = queue.spec.policy.fair_preemption && others().any(is_over);
        let lowest = if queue.spec.within_queue == Policy::LowerOrNewerEqualPriority { usize::MAX } else { 1 };
        let mut own = queue.holders.iter().take(lowest).map(|(_, id)| &self.engine.holders[id].admitted);
        let outranks = own.any(|victim| allows(queue.spec.within_queue, waiting, victim))
            || (nodes.lowest_priority().is_some_and(|it| Some(it) < waiting.shape.preempts_below)
                && balance.fits(self.needs));
        let all = [(reclaims, Some(Ground::Reclaim)), (shares, Some(Ground::FairShare)), (outranks, None)];
        all.into_iter().filter_map(|(applies, ground)| applies.then_some(ground)).collect()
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
            && self.engine.promises.values().all(|it| self.engine.queues[&it.fit.queue].pool != self.queue().pool);
        let prompt = is_impatient.then(|| occupants.leaving(balance(), PATIENCE_SECONDS));
        let lacks_job = self.needs.iter().any(|it| &*self.slot(it.0).resource == JOBS && all.balance.surplus(*it) < 0);
        let must_go_whole = |it: &Admitted| it.min_count > i32::from(!lacks_job);
        let has_whole = self.engine.holders.values().any(|holder| must_go_whole(&holder.admitted));
        let unused = occupants.unused_grants(self.now);
        effort.retry_by(unused.iter().map(|(.., until)| *until).min());
        for (leaving, patience) in prompt.iter().map(|it| (it, PATIENCE_SECONDS)).chain([(&all, i64::MAX)]) {
            for across in self.grounds(nodes) {
                for whole in [false, true].into_iter().take(1 + usize::from(has_whole)) {
                    let is_whole = |it: &Admitted| whole && must_go_whole(it);
                    let (mut victims, more_at) = occupants.victims((self.name, self.ask), across, &is_whole, self.now);
                    victims.retain(|victim| victim.grace <= patience);
                    effort.work += occupants.count;
                    effort.retry_by(more_at);
                    let found = Choice::new(*self, occupants, (leaving, &all), &unused, across, victims)
                        .and_then(|it| it.choose(nodes));
                    if found.is_some() {
                        return found;
                    }
                }
            }
        }
        None
    }
}

/// Which victims' quota counts as freed.
#[derive(Clone, Copy, PartialEq)]
enum Credit {
    /// Those that a queue's policy permits. This decides whether to preempt, because a PriorityClass gives no right to quota.
    ByPolicy,
    /// Also those that a PriorityClass evicts for their nodes. This only spares victims.
    All,
}

/// The choice among one list of possible victims. A set of victims is a list of indices into it.
struct Choice<'a, 'c> {
    preemptor: Preemptor<'a>,
    occupants: &'c Occupants<'a>,
    /// The Pods that it waits for, and all that are leaving. A queue does not borrow for the latter.
    leaving: &'c Leaving<'a>,
    all_leaving: &'c Leaving<'a>,
    /// Their Jobs may still refuse these grants, so no other workload is evicted because its queue borrows for them.
    unused: &'c [UnusedGrant<'a>],
    across: Option<Ground>,
    victims: Vec<Victim>,
    /// When reclaiming: the needs that the queue's nominal quota covers, and for which it may therefore evict borrowers.
    owned: Vec<(usize, i128)>,
}

impl<'a, 'c> Choice<'a, 'c> {
    /// `None` if even all of the victims would not free the quota.
    fn new(
        preemptor: Preemptor<'a>,
        occupants: &'c Occupants<'a>,
        (leaving, all_leaving): (&'c Leaving<'a>, &'c Leaving<'a>),
        unused: &'c [UnusedGrant<'a>],
        across: Option<Ground>,
        victims: Vec<Victim>,
    ) -> Option<Self> {
        let mut choice =
            Choice { preemptor, occupants, leaving, all_leaving, unused, across, victims, owned: Vec::new() };
        let all = Vec::from_iter(0..choice.victims.len());
        if across == Some(Ground::Reclaim) {
            let (Preemptor { name, needs, .. }, now) = (preemptor, &leaving.balance);
            let without_own = choice.balance(leaving, &all, |ground| ground == Ground::InQueue);
            let is_owned = |(index, need): &(usize, i128)| {
                let slot = preemptor.slot(*index);
                now.borrowed(name, slot) < 0 && without_own.borrowed(name, slot) + need <= 0
            };
            choice.owned = needs.iter().copied().filter(is_owned).collect();
            if choice.owned.len() < needs.len() {
                // It borrows something else, so unused memory quota, say, must not entitle it to a node with GPUs.
                let before = Balance::new(preemptor.engine, name, preemptor.reserved);
                let is_device = |name: &str| name.contains('/') && name != JOBS;
                choice.owned.retain(|need| before.surplus(*need) < 0 || is_device(&preemptor.slot(need.0).resource));
            }
            choice.owned.first()?;
        }
        choice.lacking(&all, across, Credit::ByPolicy).is_empty().then_some(choice)
    }

    fn holder(&self, victim: &Victim) -> Option<&'a Holder> {
        victim.workload.as_ref().map(|id| &self.preemptor.engine.holders[id])
    }

    fn balance(&self, leaving: &Leaving<'a>, set: &[usize], counts: impl Fn(Ground) -> bool) -> Balance<'a> {
        let mut balance = leaving.balance.clone();
        for victim in set.iter().map(|index| &self.victims[*index]).filter(|victim| counts(victim.ground)) {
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

    /// The slots in which quota lacks without these victims, and whether victims in other queues would help.
    fn lacking(&self, set: &[usize], across: Option<Ground>, credit: Credit) -> Vec<(&'a Slot, bool)> {
        let counts = |ground| ground != Ground::PodPriority || credit == Credit::All;
        let all = self.balance(self.leaving, set, counts);
        let own = self.balance(self.leaving, set, |ground| counts(ground) && Some(ground) != self.across);
        let lack = |need: &(usize, i128)| {
            let slot = self.preemptor.slot(need.0);
            match across {
                Some(Ground::Reclaim) if !self.owned.contains(need) => {
                    (own.surplus(*need) < 0).then_some((slot, false))
                }
                Some(Ground::Reclaim) if all.borrowed(self.preemptor.name, slot) + need.1 > 0 => Some((slot, false)),
                _ => (all.surplus(*need) < 0).then_some((slot, true)),
            }
        };
        self.preemptor.needs.iter().filter_map(lack).collect()
    }

    /// Whether each array keeps its minimum, and each other queue is still over its entitlement before its last eviction.
    fn permits(&self, set: &[usize]) -> bool {
        let mut after = self.balance(self.all_leaving, set, |ground| Some(ground) == self.across);
        for (id, pods, _) in self.unused {
            let revokes = |it: &Victim| it.workload.as_ref() == Some(id) && (it.pods.is_none() || it.is_premature);
            if !set.iter().any(|index| revokes(&self.victims[*index])) {
                after.credit(&self.preemptor.engine.holders[*id], *pods);
            }
        }
        let (mut arrays, mut queues) = (BTreeMap::<&Id, i32>::new(), BTreeMap::<&Name, bool>::new());
        for victim in set.iter().map(|index| &self.victims[*index]) {
            let Some((id, holder)) = victim.workload.as_ref().zip(self.holder(victim)) else { continue };
            if let Some(pods) = victim.pods.filter(|_| holder.admitted.kept() > 0 && !victim.is_premature) {
                *arrays.entry(id).or_default() += pods;
            }
            if Some(victim.ground) != self.across {
                continue;
            }
            let name = &holder.admitted.cluster_queue;
            let held = |slot: &Slot| holder.part(victim.pods).find(|it| it.0 == slot).map_or(0, |it| it.1);
            let contested = if victim.ground == Ground::Reclaim { &self.owned } else { self.preemptor.needs };
            let slots = || contested.iter().map(|need| self.preemptor.slot(need.0)).filter(|slot| held(slot) > 0);
            if !slots().any(|slot| self.all_leaving.balance.borrowed(name, slot) > 0) {
                return false;
            }
            let before = |slot: &Slot| after.borrowed(name, slot) + held(slot);
            let can_be_last = queues.entry(name).or_default();
            *can_be_last = *can_be_last
                || (slots().any(|slot| before(slot) > 0)
                    && (victim.ground == Ground::Reclaim || self.preemptor.is_over_share(name, &before)));
        }
        queues.values().all(|it| *it) && arrays.iter().all(|(id, pods)| *pods <= self.occupants.spare(id))
    }

    /// Where the preemptor starts, if these victims are permitted and free all that it needs.
    fn validate(&self, set: &[usize], credit: Credit, nodes: &mut dyn Nodes) -> Option<Placement> {
        let Preemptor { engine, ask, count, .. } = self.preemptor;
        let victims = || set.iter().map(|index| &self.victims[*index]);
        let across = self.across.filter(|across| victims().any(|victim| victim.ground == *across));
        let gone = victims().filter_map(|victim| Some((self.holder(victim)?, victim.pods)));
        let is_valid = self.lacking(set, across, credit).is_empty()
            && self.permits(set)
            && engine.fits_namespace(
                &ask.waiting.shape,
                count,
                gone.chain(self.leaving.holders.iter().copied()),
                nodes,
            );
        let without = victims().flat_map(|victim| &victim.candidate.pods).chain(&self.leaving.pods);
        is_valid.then(|| nodes.fit(ask, (count, count), &Vec::from_iter(without.cloned())))?
    }

    fn choose(self, nodes: &mut dyn Nodes) -> Option<Preemption> {
        let (Preemptor { ask, count, .. }, leaving) = (self.preemptor, &self.leaving.pods);
        let candidates = Vec::from_iter(self.victims.iter().map(|victim| &victim.candidate));
        let mut set = nodes.make_room(ask, count, leaving, &candidates, &|set| self.permits(set))?;
        let settled = if set.len() > PUT_BACK_MAX { set.len() } else { 0 };
        let mut lacking = self.lacking(&set, self.across, Credit::ByPolicy);
        // A second round, because victims in its own queue can make those in other queues helpful.
        for (index, victim) in self.victims.iter().enumerate().cycle().take(2 * self.victims.len()) {
            let Some(holder) = self.holder(victim).filter(|_| victim.ground != Ground::PodPriority) else { continue };
            let helps = |(slot, is_shared): &(&Slot, bool)| {
                (*is_shared || victim.ground == Ground::InQueue) && holder.part(victim.pods).any(|it| it.0 == *slot)
            };
            if lacking.iter().any(helps) && !set.contains(&index) {
                set.push(index);
                if self.permits(&set) {
                    lacking = self.lacking(&set, self.across, Credit::ByPolicy);
                } else {
                    set.pop();
                }
            }
        }
        let mut placement = self.validate(&set, Credit::ByPolicy, nodes)?;
        let mut before = usize::MAX;
        // The victims of a PriorityClass sort last and are put back first, so they stay in the set only for their nodes.
        set[settled..].sort_unstable();
        while std::mem::replace(&mut before, set.len()) > set.len() {
            for position in (settled..set.len()).rev() {
                let spared = set.remove(position);
                match self.validate(&set, Credit::All, nodes) {
                    Some(other) => placement = other,
                    None => set.insert(position, spared),
                }
            }
        }
        let grace = set.iter().map(|index| self.victims[*index].grace).max().unwrap_or(self.leaving.grace);
        (!set.is_empty() || self.may_await()).then(|| Preemption {
            victims: self.finish(&set),
            placement,
            grace,
            may_be_needless: self.refusals_spare_a_victim(&set, nodes),
        })
    }

    fn refusals_spare_a_victim(self, set: &[usize], nodes: &mut dyn Nodes) -> bool {
        let is_victim = |id| set.iter().any(|index| self.victims[*index].workload.as_ref() == Some(id));
        let unused = self.unused.iter().filter(|(id, pods, _)| pods.is_none() && !is_victim(*id));
        let unused = Vec::from_iter(unused.map(|(id, ..)| *id));
        let Some(leaving) = &self.occupants.with_refusals(self.leaving, &unused, nodes) else { return false };
        let choice = Choice { leaving, ..self };
        (0..set.len())
            .rev()
            .take(PUT_BACK_MAX)
            .any(|spared| choice.validate(&[&set[..spared], &set[spared + 1..]].concat(), Credit::All, nodes).is_some())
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
        for victim in set.iter().map(|index| &self.victims[*index]) {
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
                workload
                    .as_ref()
                    .is_some_and(|id| *pods >= engine.holders[id].admitted.count && !engine.promises.contains_key(id))
            });
        }
        victims
    }
}
