//! Grants and ends reservations, which keep small Pods from starving large Pods and gangs.
//!
//! [`Kept`] decides when one yields. This module chooses its nodes, reports progress on them, and mirrors it in the cluster's holds.
//! A reservation also ends when its node is lost, or an earlier Pod needs that.

mod stalls;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use queueing::{Kept, Phase, Running};

use crate::gang;
use crate::model::pod::{SeenPod, earliest};
use crate::pace::Pace;
use crate::pass::round::Round;
use crate::placement::backfill::Applicant;
use crate::placement::reserve::{self, Demand, Limits, Plan};
use crate::placement::volume_needs::VolumeNeeds;
use crate::placement::{avoided, filter};
use crate::settings::Settings;
use crate::state::cluster::{Cluster, NodeIndex};
use crate::state::fit_index::Summary;
use crate::state::holds::Hold;
use crate::state::pending::{QueueId, Rank, WaitingPod};
use stalls::Stalls;

/// The most Pods and gangs that have a reservation at one time.
pub const RESERVATIONS_MAX: usize = 4;
/// A nomination ends when none of its nodes has had a terminating Pod for this long.
const NOMINATION_IDLE_SECONDS: i64 = 15;
/// A review spends about this many evaluations of nodes and Pods on plans that fail at the front of the backlog, and as
/// many further back.
const PLANNING_BUDGET: usize = 20_000;
/// What a plan costs at least.
const PLANNING_COST_MIN: usize = 1_000;
/// A reservation without progress checks whether it keeps out any of this many preemptors.
const PREEMPTORS_CHECKED: usize = 64;

/// The nodes that one Pod or gang has reserved.
#[derive(Debug)]
pub struct Site {
    owner: Arc<str>,
    rank: Rank,
    /// Not empty. As of the last review.
    holds: Vec<Hold>,
    pub nodes: BTreeSet<NodeIndex>,
    /// The number of Pods on them that it waits for.
    awaited: usize,
    /// See [`Kept::review`].
    latest: Option<DateTime<Utc>>,
}

impl Site {
    fn reserve(owner: Arc<str>, holds: Vec<Hold>, round: &Round) -> Kept<Site> {
        let (rank, start) = (holds.iter().map(|hold| hold.rank).min().unwrap_or_default(), holds[0].start);
        let nodes = holds.iter().map(|hold| hold.node).collect();
        let site = Site { owner, rank, holds, nodes, awaited: 0, latest: None };
        let mut kept = Kept::reserve(site, round.trial.next_serial(), round.now);
        (kept.start, kept.room.awaited) = (start, count_awaited(&kept, &round.trial));
        kept
    }

    fn members(&self) -> impl Iterator<Item = (&SeenPod, NodeIndex)> {
        self.holds.iter().map(|hold| (&*hold.pod, hold.node))
    }

    /// `None` unless it is for the stand-ins of a queued workload.
    pub fn workload(&self) -> Option<&Arc<str>> {
        self.holds[0].pod.role().and(self.holds[0].pod.workload.as_ref())
    }

    /// Whether it keeps a pending Pod out of free room. Anti-affinity can do that on any node.
    fn is_in_the_way(&self, round: &Round) -> bool {
        let excludes = |node: &NodeIndex| {
            let mut search = round.pending.index().search();
            let has_room = |summary: &Summary| round.trial.node(*node).has_free(&summary.requested);
            let mut parked = std::iter::from_fn(|| search.next(round.pending.index(), None, has_room));
            parked.any(|queue| round.permission(queue, *node) == Some(false))
        };
        let is_ruled = |hold: &Hold| round.pending.get(&hold.pod.uid).is_some_and(WaitingPod::is_ruled);
        self.nodes.iter().any(excludes) || (round.pending.has_blocked() && self.holds.iter().any(is_ruled))
    }

    /// Whether it keeps a later Pod out of room that the Pod could make by preemption.
    fn blocks_preemptor(&self, round: &Round) -> bool {
        let later = round.pending.heads(Some(self.rank)).map(|(_, head)| head);
        let preemptors = later.filter(|head| *head.owner() != self.owner && round.could_preempt(head));
        preemptors.take(PREEMPTORS_CHECKED).any(|pod| {
            let applicant = Applicant::of(pod, round.now);
            self.nodes.iter().any(|index| {
                let node = round.trial.node(*index);
                let Some(offer) = &node.offer else { return false };
                let mut load = node.load.clone();
                let lower = node.pods.iter().filter(|it| it.pod.preemption_priority < pod.preemption_priority);
                lower.for_each(|placed| load.give_back(&placed.pod.class));
                filter::fits(&pod.class, offer, &load)
                    && filter::admits(&pod.class, &node.name, offer).is_ok()
                    && !applicant.is_permitted(*index, &round.trial)
            })
        })
    }

    fn release(&self, round: &mut Round) {
        self.holds.iter().for_each(|hold| round.clear_nomination(&hold.pod.uid));
    }
}

#[derive(Debug, Default)]
pub struct Reservations {
    /// By rank. No two share a node.
    granted: Vec<Kept<Site>>,
    stalls: Stalls,
    /// By owner. A terminating Pod on one of its nodes counts as progress.
    nominations: HashMap<Arc<str>, Kept<()>>,
    /// Where the search for further candidates continues.
    cursor: Option<Rank>,
    pace: Pace<1000>,
    /// Counts the reviews.
    pub reviews: u64,
}

impl Reservations {
    /// Runs before Pods are placed: once a second, and when the Pods end behind which a reservation has stalled.
    pub fn review(&mut self, round: &mut Round, settings: &Settings) {
        let opened = round.trial.changes.opened.iter();
        let is_urgent = opened.filter(|node| self.stalls.update(**node, &round.trial)).count() > 0;
        let resumes =
            |it: &Kept<Site>| it.phase() == Phase::Yielded && count_awaited(it, &round.trial) < it.room.awaited;
        if self.pace.begin(round.now) || is_urgent || self.granted.iter().any(resumes) {
            self.reviews += 1;
            release_lost_nodes(round);
            self.expire_nominations(round);
            self.follow_holds(round, settings);
            self.stalls.retain_owners(|owner| queue_of(owner, round).is_some());
            if let Some(delay) = settings.reserve_after {
                self.check_progress(round, settings);
                self.grant(round, delay);
            }
        }
        if round.pending.heads(None).next().is_some() || !self.granted.is_empty() {
            round.pass.wake_by(self.pace.due(round.now));
        }
    }

    /// The number of reservations, and of their nodes.
    pub fn count(&self) -> (usize, usize) {
        (self.granted.len(), self.granted.iter().map(|reservation| reservation.room.nodes.len()).sum())
    }

    /// The reservation of the Pod or its gang, for its message.
    pub fn describe(&self, pod: &WaitingPod, cluster: &Cluster) -> Option<api::placement::Reservation> {
        let reservation = self.granted.iter().find(|reservation| reservation.room.owner == *pod.owner())?;
        let hold = cluster.holds().of_pod(&pod.uid).filter(|hold| hold.kind == Phase::Reserved)?;
        let node = cluster.node(hold.node).name.clone();
        Some(api::placement::Reservation { node, other_nodes: reservation.room.nodes.len() - 1, start: hold.start })
    }

    fn expire_nominations(&mut self, round: &mut Round) {
        let before = std::mem::take(&mut self.nominations);
        for (owner, holds) in round.trial.holds().by_owner(Phase::Promised) {
            let is_draining = |hold: &Hold| round.trial.node(hold.node).pods.iter().any(|it| it.pod.marks.leaving);
            let kept = before.get(&owner).filter(|it| it.since() <= round.now && !holds.iter().any(is_draining));
            let kept = kept.cloned().unwrap_or_else(|| Kept::promise((), None, round.now));
            if !kept.is_idle_for(NOMINATION_IDLE_SECONDS, round.now) {
                self.nominations.insert(owner, kept);
            } else {
                holds.iter().for_each(|hold| round.clear_nomination(&hold.pod.uid));
                round.pending.activate_owner(&owner);
            }
        }
    }

    /// Adopts the reservations of an earlier leader, and ends those that no longer cover their owner's demand.
    fn follow_holds(&mut self, round: &mut Round, settings: &Settings) {
        let mut before = std::mem::take(&mut self.granted);
        for (owner, holds) in round.trial.holds().by_owner(Phase::Reserved) {
            let demand = queue_of(&owner, round).and_then(|queue| demand(queue, round));
            let is_complete = demand.is_some_and(|demand| demand.count <= holds.len());
            let mut reservation = Site::reserve(owner, holds, round);
            let known = before
                .iter()
                .position(|old| old.room.owner == reservation.room.owner && old.room.nodes == reservation.room.nodes);
            if let Some(position) = known {
                before[position].room.holds = reservation.room.holds;
                reservation = before.swap_remove(position);
            }
            if is_complete && settings.reserve_after.is_some() {
                self.granted.push(reservation);
            } else {
                reservation.room.release(round);
            }
        }
        self.granted.sort_by_key(|reservation| reservation.room.rank);
    }

    fn check_progress(&mut self, round: &mut Round, settings: &Settings) {
        let (serial, now) = (round.trial.next_serial(), round.now);
        for mut kept in std::mem::take(&mut self.granted) {
            if count_awaited(&kept, &round.trial) < kept.room.awaited {
                kept.renew(serial, now);
            }
            // The expected start moves later only once it is overdue. Otherwise each backfilled Pod could make room for the next.
            let known = reserve::expected_start(kept.room.members(), &round.trial);
            let start = earliest(kept.start.filter(|start| now - *start < reserve::OVERDUE_AFTER), known);
            // Queued Jobs often run for hours, so one holds out for half as long as it has already waited for nodes. Only they
            // insist on a known start: the work that unqueued Pods wait for often has no time limit, and could never pass.
            let is_queued = kept.room.workload().is_some();
            let waited = if is_queued { kept.since().timestamp().saturating_sub(kept.room.rank.1) } else { 0 };
            let initial = settings.reservation_timeout.max(TimeDelta::seconds(waited) / 2);
            let timeout = self.stalls.timeout(&kept.room.owner).at_least(initial.to_std().unwrap_or_default());
            let mut latest = kept.room.latest;
            let pods = kept.room.nodes.clone().into_iter().flat_map(|node| &round.trial.node(node).pods);
            let running = pods.filter(|it| it.pod.role().is_none()).filter_map(|placed| {
                let (workload, account) = (placed.pod.workload.as_ref(), placed.pod.account.as_ref());
                Some(Running { serial: placed.serial, end: placed.end?, workload, account })
            });
            kept.expect_start(start.filter(|_| is_queued && known.is_some()), running);
            kept.review(timeout, &mut latest, serial, now);
            if !kept.binds() {
                if self.gives_up(&kept, start, timeout, round) {
                    continue;
                }
                kept.renew(serial, now);
            }
            kept.start = kept.start.or(start);
            (kept.room.latest, kept.room.awaited) = (latest, count_awaited(&kept, &round.trial));
            for hold in kept.room.holds.iter_mut().filter(|it| it.start != kept.start || it.awaited != kept.awaited) {
                (hold.start, hold.awaited) = (kept.start, Arc::clone(&kept.awaited));
                round.hold(hold.clone());
            }
            self.granted.push(kept);
        }
    }

    /// A stalled reservation releases its nodes if it is in the way, or if it has no end in sight and can move to others.
    fn gives_up(
        &mut self,
        kept: &Kept<Site>,
        start: Option<DateTime<Utc>>,
        timeout: Duration,
        round: &mut Round,
    ) -> bool {
        let site = &kept.room;
        let mut unready = reserve::unready(site.members(), &round.trial);
        if unready.is_empty() {
            unready.extend(&site.nodes);
        }
        // A queued workload also keeps quota, and those that it holds back are not pending here.
        let holds_back = site.workload().is_some() || round.state.held_back_at >= Some(kept.since());
        let is_in_the_way = holds_back || site.is_in_the_way(round) || site.blocks_preemptor(round);
        let gives_up = is_in_the_way || (start <= Some(round.now) && self.can_move(site, &unready, round));
        if gives_up {
            unready.iter().for_each(|node| self.stalls.add(*node, &site.holds, site.rank, timeout, &round.trial));
            round.pass.yields += usize::from(is_in_the_way);
            site.release(round);
        }
        gives_up
    }

    fn can_move(&self, site: &Site, unready: &[NodeIndex], round: &mut Round) -> bool {
        let demand = queue_of(&site.owner, round).and_then(|queue| demand(queue, round));
        let mut limits = self.limits(site.rank, None);
        limits.stalled.extend(unready.iter().map(|node| (*node, u64::MAX)));
        demand.is_some_and(|demand| reserve::plan(&mut round.trial, &demand, &limits).is_some())
    }

    /// Tries the front of the backlog in every review. Pods there that cannot reserve do not hide the others, because the
    /// search also continues where the last review left off.
    fn grant(&mut self, round: &mut Round, delay: TimeDelta) {
        let stopped_at = self.grant_from(None, round, delay);
        self.cursor = stopped_at.and_then(|rank| self.grant_from(self.cursor.max(Some(rank)), round, delay));
    }

    /// Returns the next rank to try if the budget has run out.
    fn grant_from(&mut self, mut from: Option<Rank>, round: &mut Round, delay: TimeDelta) -> Option<Rank> {
        let mut spent = 0;
        loop {
            let is_candidate = |(_, head): &(QueueId, &WaitingPod)| {
                round.now - head.created >= delay
                    && !self.nominations.contains_key(head.owner())
                    && self.granted.iter().all(|reservation| reservation.room.owner != *head.owner())
            };
            let (queue, head) = round.pending.heads(from).find(is_candidate)?;
            let rank = head.rank;
            if self.granted.get(RESERVATIONS_MAX - 1).is_some_and(|last| last.room.rank < rank) {
                return None;
            }
            if spent >= PLANNING_BUDGET {
                return Some(rank);
            }
            let cost = round.trial.node_count() + if head.has_relations() { round.trial.placed_count() } else { 0 };
            from = Some((rank.0, rank.1, rank.2 + 1));
            if !self.grant_to(queue, round) {
                spent += cost.max(PLANNING_COST_MIN);
            }
        }
    }

    /// Reserves nodes for the head of a queue, or its gang, if it can count on any.
    pub fn grant_to(&mut self, queue: QueueId, round: &mut Round) -> bool {
        let Some(head) = round.pending.head(queue) else { return false };
        let (rank, limits) = (head.rank, self.limits(head.rank, head.role().map(|_| head.owner())));
        let plan = demand(queue, round).and_then(|demand| reserve::plan(&mut round.trial, &demand, &limits));
        plan.map(|plan| self.add(plan, rank, round)).is_some()
    }

    /// As of the last review.
    pub fn granted(&self) -> &[Kept<Site>] {
        &self.granted
    }

    /// The owner no longer waits.
    pub fn end(&mut self, owner: &str) {
        self.granted.retain(|reservation| *reservation.room.owner != *owner);
    }

    /// With `only`, the stalls of other owners are ignored.
    fn limits(&self, rank: Rank, only: Option<&Arc<str>>) -> Limits {
        let earlier = self.granted.iter().filter(|reservation| reservation.room.rank < rank);
        Limits {
            closed: earlier.flat_map(|it| it.room.nodes.iter().copied()).collect(),
            stalled: self.stalls.for_rank(rank, only),
        }
    }

    /// Later reservations make way for it.
    fn add(&mut self, plan: Plan, rank: Rank, round: &mut Round) {
        let Some(owner) = plan.first().map(|(pod, _)| Arc::clone(pod.owner())) else { return };
        let start = reserve::expected_start(plan.iter().map(|(pod, node)| (&*pod.seen, *node)), &round.trial);
        let hold = |(pod, node): (WaitingPod, _)| Hold::new(pod.seen, node, Phase::Reserved, rank, start);
        let new = Site::reserve(owner, plan.into_iter().map(hold).collect(), round);
        new.room.holds.iter().for_each(|hold| round.hold(hold.clone()));
        self.granted
            .extract_if(.., |old| !old.room.nodes.is_disjoint(&new.room.nodes))
            .for_each(|old| old.room.release(round));
        self.granted.insert(self.granted.partition_point(|old| old.room.rank < rank), new);
        self.granted.drain(self.granted.len().min(RESERVATIONS_MAX)..).for_each(|old| old.room.release(round));
    }
}

/// What the head of the queue, or its gang, needs.
pub fn demand(queue: QueueId, round: &Round) -> Option<Demand> {
    let head = round.pending.head(queue)?;
    if head.gang.is_some() {
        return gang::demand(&round.trial, round.pending, queue);
    }
    Some(Demand { pods: vec![head.clone()], count: 1, domains: None })
}

fn count_awaited(kept: &Kept<Site>, cluster: &Cluster) -> usize {
    kept.room.nodes.iter().map(|node| stalls::count_before(kept.serial(), *node, cluster)).sum()
}

fn queue_of(owner: &str, round: &Round) -> Option<QueueId> {
    round.pending.queue_of(owner).or_else(|| round.pending.gang_queue(owner))
}

/// Whether the node cannot take the Pod at `start`, even if it is empty: it is gone, cordoned, tainted, relabelled, too small
/// or avoided.
pub fn is_lost(pod: &SeenPod, index: NodeIndex, start: DateTime<Utc>, cluster: &Cluster) -> bool {
    let (class, node) = (&pod.class, cluster.node(index));
    node.offer.as_ref().is_none_or(|offer| {
        filter::admits(class, &node.name, offer).is_err()
            || !filter::fits(class, offer, &Default::default())
            || filter::outlasts(pod, node, start)
            || VolumeNeeds::of(&class.claims, cluster)
                .is_ok_and(|volumes| avoided::Exclusions::of(pod, &volumes, cluster, start).closes(pod, index, cluster))
    })
}

fn release_lost_nodes(round: &mut Round) {
    let is_lost = |it: &&Hold| is_lost(&it.pod, it.node, it.start.unwrap_or_default().max(round.now), &round.trial);
    let lost: Vec<_> = round.trial.holds().iter().filter(is_lost).map(|hold| Arc::clone(&hold.pod)).collect();
    for pod in lost {
        round.clear_nomination(&pod.uid);
        round.pending.activate_owner(pod.owner());
    }
}
