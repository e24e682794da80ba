//! Grants and ends reservations, which keep small Pods from starving large Pods and gangs.
//!
//! ```text
//!   waiting --(waited long, among the first few)--> reserved --(fits on any nodes)--> placed
//!      ^                                               |
//!      +--(node lost, an earlier Pod needs the node, or no progress: see `stalls`)--+
//! ```
//!
//! The holds in the cluster are the reservation. This module only tracks its progress.

mod stalls;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use chrono::{DateTime, TimeDelta, Utc};

use crate::gang;
use crate::model::pod::earliest;
use crate::pace::Pace;
use crate::pass::round::Round;
use crate::placement::backfill::Applicant;
use crate::placement::filter;
use crate::placement::reserve::{self, Demand, Limits, Plan};
use crate::settings::Settings;
use crate::state::cluster::{Cluster, NodeIndex};
use crate::state::fit_index::Summary;
use crate::state::holds::{Hold, HoldKind};
use crate::state::pending::{QueueId, Rank, WaitingPod};
use stalls::Stalls;

/// The most Pods and gangs that have a reservation at one time.
pub const RESERVATIONS_MAX: usize = 4;
/// A nomination ends when none of its nodes has had a terminating Pod for this long.
const NOMINATION_IDLE_MAX: TimeDelta = TimeDelta::seconds(15);
/// A review spends about this many evaluations of nodes and Pods on plans that fail at the front of the backlog, and as
/// many further back.
const PLANNING_BUDGET: usize = 20_000;
/// What a plan costs at least.
const PLANNING_COST_MIN: usize = 1_000;
/// A reservation without progress checks whether it keeps out any of this many preemptors.
const PREEMPTORS_CHECKED: usize = 64;

#[derive(Debug)]
struct Reservation {
    owner: Arc<str>,
    rank: Rank,
    /// Not empty. As of the last review.
    holds: Vec<Hold>,
    nodes: BTreeSet<NodeIndex>,
    /// The Pods that it waits for are those on its nodes with a lower serial number. Backfilled Pods are no progress.
    serial: u64,
    awaited: usize,
    progress_at: DateTime<Utc>,
    /// It has yielded to the Pods that end by then.
    extended_until: Option<DateTime<Utc>>,
}

impl Reservation {
    fn new(owner: Arc<str>, holds: Vec<Hold>, cluster: &Cluster, now: DateTime<Utc>) -> Self {
        let rank = holds.iter().map(|hold| hold.rank).min().unwrap_or_default();
        let nodes = holds.iter().map(|hold| hold.node).collect();
        let mut new = Self {
            owner,
            rank,
            holds,
            nodes,
            serial: cluster.next_serial(),
            awaited: 0,
            progress_at: now,
            extended_until: None,
        };
        new.awaited = new.count_awaited(cluster);
        new
    }

    fn count_awaited(&self, cluster: &Cluster) -> usize {
        self.nodes.iter().map(|node| stalls::count_before(self.serial, *node, cluster)).sum()
    }

    fn start(&self) -> Option<DateTime<Utc>> {
        self.holds.first()?.start
    }

    /// The expected start moves later only once it is overdue. Otherwise each backfilled Pod could make room for the next.
    fn update_start(&mut self, round: &mut Round) {
        let members = self.holds.iter().map(|hold| (&*hold.pod, hold.node));
        let promised = self.start().filter(|start| round.now - *start < reserve::OVERDUE_AFTER);
        let start = earliest(promised, reserve::expected_start(members, &round.trial));
        let start = start.map(|start| self.extended_until.map_or(start, |until| start.max(until)));
        for hold in self.holds.iter_mut().filter(|hold| hold.start != start) {
            hold.start = start;
            round.hold(hold.clone());
        }
    }

    fn is_queued(&self) -> bool {
        self.holds.iter().any(|hold| hold.pod.role().is_some())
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
    granted: Vec<Reservation>,
    stalls: Stalls,
    /// When each owner of a nomination last waited for a terminating Pod.
    nominations: HashMap<Arc<str>, DateTime<Utc>>,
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
        if self.pace.begin(round.now) || is_urgent {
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
        (self.granted.len(), self.granted.iter().map(|reservation| reservation.nodes.len()).sum())
    }

    /// The reservation of the Pod or its gang, for its message.
    pub fn describe(&self, pod: &WaitingPod, cluster: &Cluster) -> Option<api::placement::Reservation> {
        let reservation = self.granted.iter().find(|reservation| reservation.owner == *pod.owner())?;
        let hold = cluster.holds().of_pod(&pod.uid).filter(|hold| hold.kind == HoldKind::Reservation)?;
        let node = cluster.node(hold.node).name.clone();
        Some(api::placement::Reservation { node, other_nodes: reservation.nodes.len() - 1, start: hold.start })
    }

    fn expire_nominations(&mut self, round: &mut Round) {
        let before = std::mem::take(&mut self.nominations);
        for (owner, holds) in round.trial.holds().by_owner(HoldKind::Nomination) {
            let is_draining = |hold: &Hold| round.trial.node(hold.node).pods.iter().any(|it| it.pod.marks.leaving);
            let since = before.get(&owner).copied().filter(|_| !holds.iter().any(is_draining)).unwrap_or(round.now);
            if round.now - since < NOMINATION_IDLE_MAX {
                self.nominations.insert(owner, since);
            } else {
                holds.iter().for_each(|hold| round.clear_nomination(&hold.pod.uid));
                round.pending.activate_owner(&owner);
            }
        }
    }

    /// Adopts the reservations of an earlier leader, and ends those that no longer cover their owner's demand.
    fn follow_holds(&mut self, round: &mut Round, settings: &Settings) {
        let mut before = std::mem::take(&mut self.granted);
        for (owner, holds) in round.trial.holds().by_owner(HoldKind::Reservation) {
            let demand = queue_of(&owner, round).and_then(|queue| demand(queue, round));
            let is_complete = demand.is_some_and(|demand| demand.count <= holds.len());
            let mut reservation = Reservation::new(owner, holds, &round.trial, round.now);
            let known = before.iter().position(|old| old.owner == reservation.owner && old.nodes == reservation.nodes);
            if let Some(position) = known {
                reservation = Reservation { holds: reservation.holds, ..before.swap_remove(position) };
            }
            if is_complete && settings.reserve_after.is_some() {
                reservation.update_start(round);
                self.granted.push(reservation);
            } else {
                reservation.release(round);
            }
        }
        self.granted.sort_by_key(|reservation| reservation.rank);
    }

    /// A reservation without progress yields if it is in the way. If it is not, it moves to other nodes if it can.
    fn check_progress(&mut self, round: &mut Round, settings: &Settings) {
        for mut reservation in std::mem::take(&mut self.granted) {
            let awaited = reservation.count_awaited(&round.trial);
            if std::mem::replace(&mut reservation.awaited, awaited) > awaited || reservation.progress_at > round.now {
                reservation.progress_at = round.now;
            }
            let timeout = self.stalls.timeout(&reservation.owner).unwrap_or(settings.reservation_timeout);
            // Queued Jobs often run for hours, so one holds out for half as long as it has already waited for nodes.
            let waited = TimeDelta::seconds(reservation.progress_at.timestamp().saturating_sub(reservation.rank.1));
            let timeout = if reservation.is_queued() { timeout.max(waited / 2) } else { timeout };
            if round.now - reservation.progress_at < timeout {
                self.granted.push(reservation);
                continue;
            }
            // With a known start it yields only once, to work that at most doubles its remaining wait.
            let known = reserve::expected_start(reservation.holds.iter().map(|it| (&*it.pod, it.node)), &round.trial);
            if let Some(start) = known.filter(|_| reservation.is_queued()) {
                reservation
                    .extended_until
                    .get_or_insert(api::time::later(start, (start - round.now).num_seconds().max(0)));
                reservation.update_start(round);
                self.granted.push(reservation);
                continue;
            }
            let mut unready = reserve::unready(reservation.holds.iter().map(|it| (&*it.pod, it.node)), &round.trial);
            if unready.is_empty() {
                unready.extend(&reservation.nodes);
            }
            // A queued workload also keeps quota, and those that it holds back are not pending here.
            let holds_back = reservation.is_queued() || round.state.held_back_at >= Some(reservation.progress_at);
            let is_in_the_way = holds_back || reservation.is_in_the_way(round) || reservation.blocks_preemptor(round);
            if is_in_the_way || self.can_move(&reservation, &unready, round) {
                for node in unready {
                    self.stalls.add(node, &reservation.holds, reservation.rank, timeout, &round.trial);
                }
                round.pass.yields += usize::from(is_in_the_way);
                reservation.release(round);
            } else {
                self.granted.push(Reservation { progress_at: round.now, ..reservation });
            }
        }
    }

    fn can_move(&self, reservation: &Reservation, unready: &[NodeIndex], round: &mut Round) -> bool {
        let has_end_in_sight = reservation.start().is_some_and(|start| start > round.now);
        let demand = queue_of(&reservation.owner, round).and_then(|queue| demand(queue, round));
        let mut limits = self.limits(reservation.rank, None);
        limits.stalled.extend(unready.iter().map(|node| (*node, u64::MAX)));
        !has_end_in_sight && demand.is_some_and(|demand| reserve::plan(&mut round.trial, &demand, &limits).is_some())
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
                    && self.granted.iter().all(|reservation| reservation.owner != *head.owner())
            };
            let (queue, head) = round.pending.heads(from).find(is_candidate)?;
            let rank = head.rank;
            if self.granted.get(RESERVATIONS_MAX - 1).is_some_and(|last| last.rank < rank) {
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

    /// The holds of each reservation, as of the last review.
    pub fn holds(&self) -> impl Iterator<Item = &[Hold]> {
        self.granted.iter().map(|reservation| &*reservation.holds)
    }

    /// The owner no longer waits.
    pub fn end(&mut self, owner: &str) {
        self.granted.retain(|reservation| *reservation.owner != *owner);
    }

    /// With `only`, the stalls of other owners are ignored.
    fn limits(&self, rank: Rank, only: Option<&Arc<str>>) -> Limits {
        let earlier = self.granted.iter().filter(|reservation| reservation.rank < rank);
        Limits {
            closed: earlier.flat_map(|it| it.nodes.iter().copied()).collect(),
            stalled: self.stalls.for_rank(rank, only),
        }
    }

    /// Later reservations make way for it.
    fn add(&mut self, plan: Plan, rank: Rank, round: &mut Round) {
        let Some(owner) = plan.first().map(|(pod, _)| Arc::clone(pod.owner())) else { return };
        let start = reserve::expected_start(plan.iter().map(|(pod, node)| (&*pod.seen, *node)), &round.trial);
        let hold =
            |(pod, node): (WaitingPod, _)| Hold { pod: pod.seen, node, kind: HoldKind::Reservation, rank, start };
        let new = Reservation::new(owner, plan.into_iter().map(hold).collect(), &round.trial, round.now);
        new.holds.iter().for_each(|hold| round.hold(hold.clone()));
        self.granted.extract_if(.., |old| !old.nodes.is_disjoint(&new.nodes)).for_each(|old| old.release(round));
        self.granted.insert(self.granted.partition_point(|old| old.rank < rank), new);
        self.granted.drain(self.granted.len().min(RESERVATIONS_MAX)..).for_each(|old| old.release(round));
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

fn queue_of(owner: &str, round: &Round) -> Option<QueueId> {
    round.pending.queue_of(owner).or_else(|| round.pending.gang_queue(owner))
}

/// Ends the holds on nodes that are gone, cordoned, tainted, relabelled or too small.
fn release_lost_nodes(round: &mut Round) {
    let is_lost = |hold: &&Hold| {
        let (class, node) = (&hold.pod.class, round.trial.node(hold.node));
        node.offer.as_ref().is_none_or(|offer| {
            filter::admits(class, &node.name, offer).is_err() || !filter::fits(class, offer, &Default::default())
        })
    };
    let lost: Vec<_> = round.trial.holds().iter().filter(is_lost).map(|hold| Arc::clone(&hold.pod)).collect();
    for pod in lost {
        round.clear_nomination(&pod.uid);
        round.pending.activate_owner(pod.owner());
    }
}
