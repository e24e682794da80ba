//! Finds how one workload can start: with which flavors, how many Pods, which nodes and which victims.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::time::Instant;

use crate::amount::Totals;
use crate::candidates::Occupants;
use crate::fit::{Fit, Flavoring};
use crate::kept::Kept;
use crate::nodes::{Ask, Nodes, Placement};
use crate::rank::{self, Head};
use crate::room::{Room, Rooms};
use crate::state::{Engine, Queue};
use crate::victims::{Effort, Preemption, Preemptor};
use crate::workload::Id;

/// The classes behind a queue's first workload that may preempt in one search, and are told why they wait.
const PREEMPTORS_MAX: usize = 8;
/// Behind those, a search tries this many classes on the nodes, and as many from where the last search has stopped.
const TRIALS_MAX: usize = 64;
/// The most Pods of an array that one step grants.
const BATCH_MAX: i32 = 1024;
/// The same for one preemption, whose cost is quadratic.
const PREEMPTING_MAX: i32 = 256;
/// Searches for victims may use this much of their delay without waiting.
const SEARCH_BURST: Duration = Duration::from_millis(250);
/// While others wait, an array grows by at most this part of its size before they are ranked again.
const BATCH_DIVISOR: i32 = 32;

pub(crate) struct Start {
    pub ask: Ask,
    pub fit: Arc<Fit>,
    pub flavors: Flavoring,
    pub way: Way,
}

pub(crate) enum Way {
    Fits(Placement),
    Preempts(Preemption),
}

impl Start {
    pub fn preempts(&self) -> bool {
        matches!(self.way, Way::Preempts(_))
    }
}

/// A workload that cannot start.
pub(crate) struct Blocked {
    pub id: Id,
    pub fit: Arc<Fit>,
    /// The flavors whose nodes it would fit if they were empty.
    pub possible: Vec<Flavoring>,
    /// Those of them in which its quota is free.
    pub with_quota: Vec<Flavoring>,
}

/// What a search has learned besides a start.
#[derive(Default)]
pub(crate) struct Findings {
    /// The first is the workload whose turn it is.
    pub blocked: Vec<Blocked>,
    /// For each full ResourceQuota, the first of the workloads before that one which it holds back.
    pub held_back: Vec<Blocked>,
    /// The admitted arrays without Pods that a ResourceQuota holds back.
    pub empty_arrays: Vec<(Id, Arc<Fit>)>,
    /// The workload that has reserved nodes for the queue cannot start before a ResourceQuota has room.
    pub is_reserver_held_back: bool,
    /// How many classes [`Search::first`] has looked at.
    examined: usize,
    /// Some workload had quota, but no nodes.
    pub lacks_nodes: bool,
    /// Some workload may find victims once Pods have changed.
    pub lacks_victims: bool,
    /// How many classes the next search skips; 0 if this one has reached the end.
    pub resume: Option<usize>,
    pub effort: Effort,
}

/// A search in one queue.
pub(crate) struct Search<'a> {
    pub engine: &'a Engine,
    pub queue: &'a Queue,
    pub rooms: &'a Rooms,
    pub hold: Option<&'a Kept<Totals>>,
    pub nodes: &'a mut dyn Nodes,
    pub findings: &'a mut Findings,
    /// Other queues or users are waiting too.
    pub is_contended: bool,
    pub now: Instant,
}

impl Search<'_> {
    /// Tries the workload whose turn it is. If that cannot start, it is the first of the findings.
    ///
    /// A full ResourceQuota must not block other namespaces. So a workload that it holds back only tries to preempt, and
    /// otherwise leaves the turn to the next. In a strict queue, that is the next one which those limits do not cover.
    pub fn first(&mut self) -> Option<Start> {
        let engine = self.engine;
        let queue = self.queue;
        // The limits that an earlier head waits for, and whether that head must respect their reservation.
        let mut awaited_limits = BTreeMap::new();
        let mut attempts = 0;
        for head @ ((_, id), fit) in rank::heads(queue, &engine.pools[&queue.pool], self.now) {
            self.findings.examined += 1;
            let limits = || fit.charge.limits().map(|limit| (fit.shape.namespace(), limit));
            // Where users are ranked, an earlier head may be waiting for the room that this one has reserved.
            let is_behind = limits()
                .filter_map(|limit| awaited_limits.get(&limit))
                .any(|&respects_reservation: &bool| !(respects_reservation && engine.has_reserved(id, fit)));
            let may_start = !(is_behind && queue.spec.strict);
            let is_next = self.hold.is_none() && !engine.is_behind_reservation(id, fit);
            if may_start && self.has_headroom(head) {
                return self.attempt(head, true, is_next).map_err(|blocked| self.findings.blocked.push(blocked)).ok();
            }
            self.findings.is_reserver_held_back |= queue.reserver.as_ref() == Some(id);
            if fit.shape.held.is_some() && engine.holders[id].admitted.count == 0 {
                self.findings.empty_arrays.push((id.clone(), fit.clone()));
            }
            let may_preempt = may_start && attempts < TRIALS_MAX && (!is_behind || attempts < PREEMPTORS_MAX);
            let blocked = if may_preempt {
                attempts += 1;
                match self.attempt(head, true, is_next && !is_behind) {
                    Ok(start) => return Some(start),
                    Err(blocked) => blocked,
                }
            } else if is_behind {
                continue;
            } else {
                Blocked { id: id.clone(), fit: fit.clone(), possible: fit.flavorings(), with_quota: Vec::new() }
            };
            if !is_behind {
                // One that cannot reserve leaves that to the next.
                let keeps_turn =
                    queue.spec.strict || attempts >= PREEMPTORS_MAX || engine.may_reserve_resource_quota(fit);
                let respects_reservation = engine.is_behind_reservation(id, fit);
                awaited_limits.extend(limits().filter(|_| keeps_turn).map(|limit| (limit, respects_reservation)));
                self.findings.held_back.push(blocked);
            }
        }
        None
    }

    /// Whether the workload's ResourceQuotas have room for it now.
    fn has_headroom(&self, ((_, id), fit): Head) -> bool {
        fit.charge.is_empty() || self.engine.unreserved_headroom(id, fit).pods() >= fit.shape.min_count
    }

    /// The preemption priority of the earliest workload above `priority` that may preempt and can start, with victims only if `with_victims`.
    pub fn startable_above(&mut self, priority: Option<i32>, with_victims: bool) -> Option<i32> {
        let (engine, queue) = (self.engine, self.queue);
        let heads = rank::heads(queue, &engine.pools[&queue.pool], self.now).enumerate();
        heads.take(if queue.spec.strict { 1 } else { 1 + PREEMPTORS_MAX }).find_map(
            |(position, head @ ((_, id), fit))| {
                let own = Some(engine.waiting[id].preemption_priority());
                own.filter(|_| {
                    own > priority
                        && !fit.shape.never_preempts
                        && self.attempt(head, with_victims, position == 0).is_ok()
                })
            },
        )
    }

    /// Finds the earliest workload that can pass the first.
    pub fn later(&mut self) -> Option<Start> {
        let (queue, rooms) = (self.queue, self.rooms);
        let mut heads =
            rank::heads(queue, &self.engine.pools[&queue.pool], self.now).enumerate().skip(self.findings.examined);
        let has_quota = |((_, id), fit): Head| fit.is_within(|index| rooms.for_workload(id, fit)[index].all);
        for (_, head) in heads.by_ref().take(PREEMPTORS_MAX).filter(|(_, it)| queue.spec.preempts() || has_quota(*it)) {
            // An earlier leader may have preempted for its PriorityClass, without storing the promise.
            match self.attempt(head, true, !self.engine.has_decided && head.1.shape.preempts_below > Some(0)) {
                Ok(start) => return Some(start),
                Err(blocked) => self.findings.blocked.push(blocked),
            }
        }
        if queue.heads.len() <= self.findings.examined + PREEMPTORS_MAX
            || rooms.excludes_all(&queue.layout, &queue.minima)
        {
            return None;
        }
        if queue.minima.fit_no_node(self.nodes) {
            self.findings.lacks_nodes = true;
            return None;
        }
        let mut trials = 0;
        for (position, head) in heads.filter(|(_, head)| has_quota(*head)) {
            if !self.has_headroom(head) {
                continue;
            }
            let is_too_large = head.1.per_pod.iter().any(|(resource, amount)| self.nodes.headroom(resource) < *amount);
            if is_too_large || (trials >= TRIALS_MAX && position < queue.sweep.0) {
                self.findings.lacks_nodes = true;
                continue;
            }
            if trials == 2 * TRIALS_MAX {
                self.findings.resume = Some(position);
                return None;
            }
            trials += 1;
            match self.attempt(head, false, false) {
                Ok(start) => return Some(start),
                Err(blocked) => self.findings.blocked.extend(blocked.possible.is_empty().then_some(blocked)),
            }
        }
        self.findings.resume = Some(0);
        None
    }

    /// Only the workload that `is_next` may claim what stopping workloads free without evicting any itself.
    fn attempt(&mut self, ((_, id), fit): Head, may_preempt: bool, is_next: bool) -> Result<Start, Blocked> {
        let (shape, rooms) = (&fit.shape, self.rooms.for_workload(id, fit));
        let ask = |flavors: Flavoring| (self.engine.ask(id, fit, &flavors, self.nodes, self.now), flavors);
        let mut options: Vec<(Ask, Flavoring)> = fit.flavorings().into_iter().map(ask).collect();
        options.retain(|(ask, _)| self.nodes.obstacle(ask).is_none());
        if options.len() > 1 {
            let mut drawbacks = |ask: &Ask| (self.nodes.runs_in_waves(ask), self.nodes.dropped_exclusions(ask));
            let least = options.iter().map(|(ask, _)| drawbacks(ask)).min();
            options.retain(|(ask, _)| Some(drawbacks(ask)) == least);
        }
        if self.queue.spec.avoids_borrowing {
            options.sort_by_key(|(_, flavors)| fit.most(flavors, |index| rooms[index].own) < shape.min_count);
        }
        let held = self.engine.holders.get(id).map(|holder| &holder.admitted);
        let wanted = self.engine.wanted(id);
        let wanted = if shape.is_array { wanted.min(BATCH_MAX.max(shape.min_count)) } else { wanted };
        let step = held.map_or(0, |held| held.count / BATCH_DIVISOR).max(shape.min_count);
        let batch = if shape.is_array && self.is_contended { step.min(wanted) } else { wanted };
        // An array stays in its first flavor, so that is chosen for all its Pods.
        let (free, with_quota) = self.fit_now(fit, rooms, &options, if options.len() > 1 { wanted } else { batch });
        let start = |(ask, flavors): &(Ask, Flavoring), way| Start {
            ask: ask.clone(),
            fit: fit.clone(),
            flavors: flavors.clone(),
            way,
        };
        if may_preempt && !shape.never_preempts {
            for (position, option) in options.iter().enumerate() {
                let least = match &free {
                    None => shape.min_count,
                    Some((chosen, placement)) if position < *chosen && self.queue.spec.prefers_preempting => {
                        placement.count
                    }
                    Some((_, placement)) if !shape.is_array && placement.count < wanted => placement.count + 1,
                    Some(_) => continue,
                };
                let Some(found) = self.preempt(fit, option, (least, wanted)) else { continue };
                // A smaller set may soon be enough.
                let is_premature = found.victims.iter().any(|victim| victim.is_premature);
                if is_premature || (found.victims.is_empty() && !is_next) {
                    break;
                }
                return Ok(start(option, Way::Preempts(found)));
            }
        }
        if let Some((chosen, mut placement)) = free {
            placement.count = placement.count.min(batch);
            placement.nodes.truncate(usize::try_from(batch).unwrap_or_default());
            return Ok(start(&options[chosen], Way::Fits(placement)));
        }
        self.findings.lacks_nodes |= !with_quota.is_empty();
        let possible = options.into_iter().map(|(_, flavors)| flavors).collect();
        Err(Blocked { id: id.clone(), fit: fit.clone(), possible, with_quota })
    }

    /// The first of the options in which the most Pods start now, and those that have quota but no nodes.
    fn fit_now(
        &mut self,
        fit: &Fit,
        rooms: &[Room],
        options: &[(Ask, Flavoring)],
        wanted: i32,
    ) -> (Option<(usize, Placement)>, Vec<Flavoring>) {
        let least = fit.shape.min_count;
        let (mut best, mut with_quota) = (None::<(usize, Placement)>, Vec::new());
        for (position, (ask, flavors)) in options.iter().enumerate() {
            let in_namespace = self.engine.unreserved_headroom(&ask.id, fit).pods();
            let most = fit.most(flavors, |index| rooms[index].all).min(wanted).min(in_namespace);
            let to_beat = best.as_ref().map_or(least - 1, |(_, placement)| placement.count);
            if most <= to_beat {
                continue;
            }
            match self.nodes.fit(ask, (least, most), &[]) {
                Some(placement) if placement.count > to_beat => best = Some((position, placement)),
                _ => with_quota.push(flavors.clone()),
            }
        }
        (best, with_quota)
    }

    /// The preemption for the most Pods from `least` to `most`.
    fn preempt(
        &mut self,
        fit: &Fit,
        (ask, flavors): &(Ask, Flavoring),
        (least, most): (i32, i32),
    ) -> Option<Preemption> {
        let (engine, now, reserved) = (self.engine, self.now, self.hold.map(|hold| &hold.room));
        let free = fit.most(flavors, |index| self.rooms.free[index].all);
        // Evicting does not help if the quota is free and only a reservation is in the way.
        if free >= least && fit.most(flavors, |index| self.rooms.for_workload(&ask.id, fit)[index].all) < least {
            return None;
        }
        let headroom = &engine.headroom(&ask.id, fit);
        if headroom.pods() >= least && engine.unreserved_headroom(&ask.id, fit).pods() < least {
            return None;
        }
        let not_before =
            fit.shape.preempts_from.max(Some(self.queue.searches_from.max(engine.searches_paid_until - SEARCH_BURST)));
        let most = if fit.shape.is_array { most.min(PREEMPTING_MAX.max(least)) } else { most };
        let occupants = OnceCell::new();
        let mut search = |count: i32| {
            let (needs, is_covered) = (&fit.amounts(flavors, count), fit.is_covered);
            let spares_peers = self.rooms.takes_reserved_nominal(self.queue, &ask.id, fit, needs);
            let preemptor = Preemptor {
                engine,
                name: &fit.queue,
                ask,
                count,
                needs,
                headroom,
                is_covered,
                spares_peers,
                reserved,
                now,
            };
            preemptor.grounds(self.nodes).first()?;
            self.findings.lacks_victims = true;
            let effort = &mut self.findings.effort;
            if not_before > Some(now) {
                effort.retry_by(not_before);
                return None;
            }
            preemptor.search(occupants.get_or_init(|| Occupants::of(engine, self.nodes)), self.nodes, effort)
        };
        let (mut best, mut too_many) = (search(least)?, i64::from(most) + 1);
        while i64::from(best.placement.count) + 1 < too_many {
            let middle = i64::from(best.placement.count).midpoint(too_many);
            match search(middle as i32) {
                Some(larger) => best = larger,
                None => too_many = middle,
            }
        }
        Some(best)
    }
}

impl Engine {
    /// The Pods for which a waiting workload asks.
    pub(crate) fn wanted(&self, id: &Id) -> i32 {
        self.holders.get(id).map_or(self.waiting[id].shape.count, |it| it.admitted.wanted - it.admitted.count)
    }

    /// Describes a waiting workload to the scheduler.
    pub(crate) fn ask(&self, id: &Id, fit: &Fit, flavors: &[usize], nodes: &dyn Nodes, now: Instant) -> Ask {
        let (queue, waiting) = (&self.queues[&fit.queue], &self.waiting[id]);
        let pool = &self.pools[&queue.pool];
        let spec = |index: &usize| self.flavors.get(&queue.layout.quotas[*index].0.flavor).cloned();
        Ask {
            id: id.clone(),
            waiting: waiting.clone(),
            flavors: flavors.iter().filter_map(spec).collect(),
            time_limit: fit.time_limit,
            since: pool.lacks_nodes_since.map_or(now, |since| since.max(waiting.since)),
            preferred: Vec::new(),
            rivals: self.rivals(id, (fit, flavors), nodes),
        }
    }
}
