//! Who may be preempted, and who is leaving anyway.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::queue_policy::MIN_RUN_SECONDS;
use api::time::{self, Instant};

use crate::amount::Name;
use crate::balance::Balance;
use crate::kept::Phase;
use crate::nodes::{Ask, Candidate, Nodes, Occupancy, Occupant};
use crate::spec::{Ground, Policy};
use crate::state::{Engine, Holder};
use crate::workload::{Admitted, Id, Waiting};

/// Kubernetes' default. A workload that stops even faster is not preferred as a victim for it.
const USUAL_GRACE_SECONDS: i64 = 30;
/// A Pod that has been granted is expected on its node within this time.
pub(crate) const DUE_SECONDS: i64 = 5;
/// How often a search is repeated while a grant is overdue and still not stored.
const UNSTORED_REVIEW_SECONDS: i64 = 1;
/// A Pod that is still there this long after its grace period is stuck, and nobody waits for it any more.
pub const STUCK_AFTER_SECONDS: i64 = 30;

/// From when a stopping Job is charged only for its remaining Pods, given the time from which one of them is stuck. Until then
/// it keeps all its quota, so that smaller Jobs do not take that piece by piece. An interrupted gang keeps it for longer.
pub fn shrinks_from(stuck_from: Option<Instant>, keeps_room_until: Option<Instant>) -> Option<Instant> {
    stuck_from.and(stuck_from.max(keeps_room_until))
}

/// Which victims one search considers, besides those that the preemptor outranks.
#[derive(Clone, Copy)]
pub(crate) struct Strategy {
    /// The ground against other queues of its pool.
    pub across: Option<Ground>,
    /// Arrays with at most this minimum lose single Pods, and others are evicted whole.
    pub splits_up_to: i32,
    pub takes_uncovered: bool,
    pub takes_oversized: bool,
}

/// What a victim in another queue of the pool has too much of. See [`crate::unlisted`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Excess {
    Borrowed,
    Uncovered,
    Oversized(Name),
}

#[derive(Clone, Debug)]
pub(crate) struct Victim {
    pub candidate: Candidate,
    pub ground: Ground,
    pub excess: Excess,
    /// The seconds that it may take to stop.
    pub grace: i64,
    /// It includes Pods of an array that are about to be created, and can only then be preempted one by one. Or it is evicted
    /// whole, and its charge differs from its stored admission.
    pub is_premature: bool,
    /// `None` for unqueued Pods.
    pub workload: Option<Id>,
    /// One Pod of an array, or `None` for the whole workload.
    pub pods: Option<i32>,
}

impl Victim {
    pub fn is_whole_workload(&self) -> bool {
        self.workload.is_some() && self.pods.is_none()
    }
}

pub(crate) fn allows(policy: Policy, preemptor: &Waiting, victim: &Admitted) -> bool {
    let (own, other) = (preemptor.preemption_priority(), victim.preemption_priority());
    let is_lower = preemptor.shape.priority_from_class && other < own;
    match policy {
        Policy::Never => false,
        Policy::LowerPriority => is_lower,
        Policy::LowerOrNewerEqualPriority => {
            let is_newer = victim.order.sequence > preemptor.order.sequence && victim.order > preemptor.order;
            is_lower || (other == own && is_newer)
        }
        Policy::Any => true,
    }
}

/// A grant that is not stored, or is recent and has no Pods: its workload, for how many Pods or `None` for all, and when that
/// may have changed.
pub(crate) type UnusedGrant<'a> = (&'a Id, Option<i32>, Instant);

/// Until when a Pod that has just been granted is expected.
fn due_until(pod: &Occupant, now: Instant) -> Option<Instant> {
    Some(time::later(pod.since, DUE_SECONDS)).filter(|until| pod.state == Occupancy::Expected && now < *until)
}

/// The occupants of all nodes, by group.
pub(crate) struct Occupants<'a> {
    engine: &'a Engine,
    groups: BTreeMap<Id, Vec<Occupant>>,
    pub count: usize,
    /// The Pods of an array that are charged but on no node are taken to have ended. A new leader has not seen them end.
    pub trusts_absence: bool,
}

/// The Pods that end without a further eviction, and the quota once they have.
#[derive(Clone)]
pub(crate) struct Leaving<'a> {
    pub pods: Vec<Id>,
    pub holders: Vec<(&'a Holder, Option<i32>)>,
    pub balance: Balance<'a>,
    /// The seconds until the last of them has ended.
    pub grace: i64,
}

impl<'a> Occupants<'a> {
    pub fn of(engine: &'a Engine, nodes: &dyn Nodes) -> Occupants<'a> {
        let mut groups: BTreeMap<Id, Vec<Occupant>> =
            engine.holders.keys().map(|id| (id.clone(), Vec::new())).collect();
        let all = nodes.occupants();
        let count = all.len();
        for occupant in all {
            groups.entry(occupant.group.clone()).or_default().push(occupant);
        }
        Occupants { engine, groups, count, trusts_absence: false }
    }

    /// Pods that may take longer than `patience` seconds are not counted on.
    pub fn leaving(&self, balance: Balance<'a>, patience: i64) -> Leaving<'a> {
        let mut leaving = Leaving { pods: Vec::new(), holders: Vec::new(), balance, grace: 0 };
        for (id, pods) in &self.groups {
            let holder = self.engine.holders.get(id);
            let is_stopping = holder.is_some_and(Holder::is_stopping);
            // A Job that is not an array replaces its Pods in the same place.
            if !is_stopping && holder.is_some_and(|holder| holder.admitted.min_count == 0) {
                continue;
            }
            let leaves = |pod: &&Occupant| {
                pod.grace <= patience
                    && (pod.state == Occupancy::Leaving || (is_stopping && pod.state != Occupancy::Stuck))
            };
            let mut going = Vec::from_iter(pods.iter().filter(leaves));
            let staying = (pods.len() - going.len()) as i32;
            if let Some(holder) = holder.filter(|_| !is_stopping) {
                // An array replaces the Pods that it needs for its minimum. A new leader has yet to keep room for those that ended.
                let charged = pods.len().max(holder.admitted.count as usize);
                going.truncate(charged.saturating_sub(holder.admitted.kept() as usize));
            }
            leaving.grace = going.iter().map(|pod| pod.grace).fold(leaving.grace, i64::max);
            leaving.pods.extend(going.iter().map(|pod| pod.uid.clone()));
            let Some(holder) = holder else { continue };
            let returned = if is_stopping {
                if self.shrinks(holder, pods) { holder.admitted.count - staying } else { 0 }
            } else {
                let absent = if self.trusts_absence { i32::MAX } else { going.len() as i32 };
                absent.min(holder.admitted.count - holder.admitted.kept().max(staying))
            };
            let is_whole = is_stopping && staying == 0;
            if is_whole || returned > 0 {
                let pods = (!is_whole).then_some(returned);
                leaving.balance.credit(holder, pods);
                leaving.holders.push((holder, pods));
            }
        }
        leaving
    }

    /// Whether the Job controller returns the quota of a stopping workload Pod by Pod.
    fn shrinks(&self, holder: &Holder, pods: &[Occupant]) -> bool {
        let now = self.engine.now;
        let stuck_from = pods.iter().any(|pod| pod.state == Occupancy::Stuck).then_some(now);
        let keeps_room_until = holder.admitted.shape.as_ref().and_then(|shape| shape.keeps_room_until);
        shrinks_from(stuck_from, keeps_room_until).is_some_and(|from| from <= now)
    }

    pub fn unused_grants(&self, now: Instant) -> Vec<UnusedGrant<'a>> {
        let unused = |(id, holder): (&'a Id, &Holder)| {
            let due = Vec::from_iter(self.groups[id].iter().filter_map(|pod| due_until(pod, now)));
            let Admitted { count, unstored, .. } = holder.admitted;
            let review = (unstored > 0).then(|| time::later(now, UNSTORED_REVIEW_SECONDS));
            let until = due.iter().copied().min().or(review).filter(|_| !holder.is_stopping())?;
            let is_whole = unstored == count || (!due.is_empty() && due.len() == self.groups[id].len());
            Some((id, (!is_whole).then_some(unstored.max(due.len() as i32)), until))
        };
        self.engine.holders.iter().filter_map(unused).collect()
    }

    /// How many Pods an array can lose without falling below its minimum. Those that are only expected may never be created.
    pub fn spare(&self, id: &Id) -> i32 {
        let staying =
            self.groups[id].iter().filter(|pod| !matches!(pod.state, Occupancy::Leaving | Occupancy::Expected));
        staying.count() as i32 - self.engine.holders[id].admitted.kept()
    }

    /// The possible victims of a workload of `queue`, in the order in which they are taken, and when there may be more.
    pub fn victims(
        &self,
        (queue, ask): (&Name, &Ask),
        strategy: Strategy,
        now: Instant,
    ) -> (Vec<Victim>, Option<Instant>) {
        let (mut victims, mut more_at) = (Vec::new(), None);
        let is_due = |pod: &Occupant| due_until(pod, now).is_some();
        for (id, pods) in self.groups.iter().filter(|(id, _)| **id != ask.id) {
            let holder = self.engine.holders.get(id);
            let admitted = holder.map(|holder| &holder.admitted);
            let excess = admitted.and_then(|victim| self.excess(&ask.waiting, victim, strategy));
            let across = strategy.across.filter(|_| excess.is_some());
            let Some((ground, priority)) = self.ground((queue, &ask.waiting), across, holder, pods) else { continue };
            let mut add = |unit: &[Occupant], pods: Option<i32>| {
                let since = unit.iter().map(|pod| pod.since).max().max(admitted.map(|it| it.since)).unwrap_or(now);
                let protected = admitted.filter(|_| ground == Ground::FairShare).map(|it| self.protection(queue, it));
                if let Some(until) = protected.map(|seconds| time::later(since, seconds)).filter(|until| *until > now) {
                    more_at = more_at.into_iter().chain([until]).min();
                    return;
                }
                let grace = unit.iter().map(|pod| pod.grace).max().unwrap_or_default();
                let is_array =
                    admitted.is_some_and(|it| it.min_count > 0 || it.shape.as_ref().is_some_and(|it| it.is_array));
                // Its size is about to change, or its stored admission will say that it can lose single Pods.
                let is_changing = admitted.is_some_and(|it| it.min_count == 0 && it.unstored > 0)
                    && unit.iter().any(|pod| pod.state != Occupancy::Expected);
                let is_premature = is_changing || (is_array && unit.iter().any(is_due));
                let uids = unit.iter().map(|pod| pod.uid.clone()).collect();
                // Taking back a grant without Pods destroys no work, unless others have been preempted for it.
                let is_free = !is_array
                    && !unit.is_empty()
                    && unit.iter().all(is_due)
                    && !self.engine.kept[Phase::Granted].contains_key(id);
                let cost = if is_free { 0 } else { grace.max(USUAL_GRACE_SECONDS) };
                let loss = unit.iter().map(|pod| pod.loss).sum();
                let candidate = Candidate { pods: uids, rank: (ground as u8, priority, cost), loss, since };
                victims.push(Victim {
                    candidate,
                    ground,
                    excess: excess.clone().unwrap_or(Excess::Borrowed),
                    is_premature,
                    grace,
                    workload: holder.map(|_| id.clone()),
                    pods,
                });
            };
            if admitted.is_some_and(|it| (1..=strategy.splits_up_to).contains(&it.min_count)) {
                pods.chunks(1)
                    .rev()
                    .filter(|pod| pod[0].state == Occupancy::Running || is_due(&pod[0]))
                    .for_each(|pod| add(pod, Some(1)));
            } else if pods.iter().all(|pod| pod.state != Occupancy::Stuck) {
                add(pods, None);
            }
        }
        let sequence = |it: &Victim| it.workload.as_ref().map(|id| self.engine.holders[id].admitted.order.sequence);
        victims.sort_by_cached_key(|it| {
            (it.candidate.rank, it.candidate.loss, Reverse((it.candidate.since, sequence(it))))
        });
        (victims, more_at)
    }

    /// `None` if the workload's queue is entitled to run it.
    fn excess(&self, preemptor: &Waiting, victim: &Admitted, strategy: Strategy) -> Option<Excess> {
        let (engine, queue) = (self.engine, &self.engine.queues[&victim.cluster_queue]);
        let is_contested =
            |name: &&str| preemptor.shape.requests.iter().any(|it| it.0 == *name) && engine.overuse(queue, name) > 0;
        if strategy.takes_uncovered && !queue.layout.covers(&victim.requests) {
            Some(Excess::Uncovered)
        } else if strategy.takes_oversized
            && let Some(resource) = engine.oversized(queue, &victim.requests).find(is_contested)
        {
            Some(Excess::Oversized(resource.into()))
        } else {
            engine.pools[&queue.pool].borrowers.contains(&victim.cluster_queue).then_some(Excess::Borrowed)
        }
    }

    /// The ground on which a group may be preempted, and its priority in that respect.
    fn ground(
        &self,
        (name, preemptor): (&Name, &Waiting),
        across: Option<Ground>,
        holder: Option<&Holder>,
        pods: &[Occupant],
    ) -> Option<(Ground, i32)> {
        let highest = pods.iter().filter(|pod| pod.state != Occupancy::Leaving).map(|pod| pod.priority).max();
        let by_class =
            highest.filter(|it| Some(*it) < preemptor.shape.preempts_below).map(|it| (Ground::PodPriority, it));
        let Some(holder) = holder else { return by_class };
        let (victim, queue) = (&holder.admitted, &self.engine.queues[name]);
        let priority = victim.preemption_priority();
        if holder.is_stopping() {
            None
        } else if victim.cluster_queue == *name {
            let in_queue = allows(queue.spec.within_queue, preemptor, victim).then_some((Ground::InQueue, priority));
            in_queue.or(by_class.filter(|_| priority <= preemptor.preemption_priority()))
        } else if self.engine.queues[&victim.cluster_queue].pool == queue.pool {
            let applies = |it: &Ground| *it == Ground::FairShare || allows(queue.spec.reclaim, preemptor, victim);
            across.filter(applies).map(|ground| (ground, priority))
        } else {
            by_class
        }
    }

    /// For how many seconds fair sharing spares a Pod. It grows with each lost run, so that every Job can finish.
    fn protection(&self, preemptor: &Name, victim: &Admitted) -> i64 {
        let [own, other] =
            [preemptor, &victim.cluster_queue].map(|name| self.engine.queues[name].spec.policy.min_run_time);
        own.max(other).unwrap_or(MIN_RUN_SECONDS).max(victim.longest_lost.saturating_mul(2))
    }
}
