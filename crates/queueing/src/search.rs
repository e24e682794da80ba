//! Finds how one workload can start: with which flavors, how many Pods, and which victims.

use std::sync::Arc;

use crate::fit::{Assignment, Fit, Request};
use crate::room::{self, Hold, Rooms};
use crate::state::{Engine, Place, Queue};
use crate::workload::Id;

/// The classes behind a queue's first workload that may preempt in one search.
const PREEMPTORS_MAX: usize = 8;

pub(crate) struct Start {
    pub id: Id,
    pub fit: Arc<Fit>,
    pub assignment: Assignment,
    /// `None` if it fits now. Otherwise it starts after these workloads, and those that are already stopping, have stopped.
    pub victims: Option<Vec<Id>>,
}

/// A search in one queue.
pub(crate) struct Search<'a> {
    pub engine: &'a Engine,
    pub queue: &'a Queue,
    pub rooms: &'a Rooms,
    pub hold: Option<&'a Hold>,
}

type Head<'a> = (&'a Place, &'a Arc<Fit>);

impl Search<'_> {
    /// Tries the queue's first workload.
    pub fn first(&self) -> Option<Start> {
        let head = self.queue.heads.first_key_value()?;
        self.try_preempting(head, self.hold.is_none())
    }

    /// Finds the earliest workload that can pass the first.
    pub fn later(&self) -> Option<Start> {
        let preemptors = if self.queue.spec.preempts() { PREEMPTORS_MAX } else { 0 };
        let mut heads = self.queue.heads.iter().skip(1);
        let early = heads.by_ref().take(preemptors).find_map(|head| self.try_preempting(head, false));
        if early.is_some() || self.rooms.excludes_all(&self.queue.layout, &self.queue.minima) {
            return early;
        }
        let fits = |(_, fit): &Head| {
            let rooms = self.rooms.for_limit(fit.shape.time_limit);
            fit.is_within(|index| rooms[index].all)
        };
        self.largest(heads.find(fits)?, false)
    }

    /// Only the workload that `is_next` may claim the quota of stopping workloads without evicting any itself.
    fn try_preempting(&self, head: Head, is_next: bool) -> Option<Start> {
        let start = self.largest(head, self.queue.spec.preempts() && !head.1.shape.never_preempts)?;
        if is_next || start.victims.as_ref().is_none_or(|victims| !victims.is_empty()) {
            Some(start)
        } else {
            self.largest(head, false)
        }
    }

    /// The start with the most Pods.
    fn largest(&self, head: Head, may_preempt: bool) -> Option<Start> {
        let shape = &head.1.shape;
        let mut best = self.start(head, shape.min_count, may_preempt)?;
        let mut too_many = i64::from(shape.count) + 1;
        while i64::from(best.assignment.count) + 1 < too_many {
            let middle = i64::from(best.assignment.count).midpoint(too_many);
            match self.start(head, middle as i32, may_preempt) {
                Some(start) => best = start,
                None => too_many = middle,
            }
        }
        Some(best)
    }

    fn start(&self, ((_, id), fit): Head, count: i32, may_preempt: bool) -> Option<Start> {
        let rooms = self.rooms.for_limit(fit.shape.time_limit);
        let choose = |request: &Request| room::choose(self.queue, request, count, rooms);
        let start = |assignment, victims| Start { id: id.clone(), fit: fit.clone(), assignment, victims };
        let fitting: Option<Vec<usize>> = fit.requests.iter().map(choose).collect();
        let fitting = fitting.map(|flavors| Assignment { flavors, count });
        if !may_preempt || (fitting.is_some() && !self.queue.spec.prefers_preempting) {
            return fitting.map(|assignment| start(assignment, None));
        }
        let (preemptor, reserved) = (&self.engine.waiting[id], self.hold.map(|hold| &hold.totals));
        let victims = |needs: &[(usize, i128)]| self.engine.victims(&fit.queue, preemptor, needs, reserved);
        let flavor = |request: &Request| {
            let fits = choose(request);
            if fits.is_some() && !self.queue.spec.prefers_preempting {
                return fits;
            }
            if let [only] = request.flavors[..] {
                return Some(only);
            }
            let mut earlier = request.flavors.iter().copied().take_while(|flavor| Some(*flavor) != fits);
            earlier.find(|flavor| victims(&Vec::from_iter(request.amounts(*flavor, count))).is_some()).or(fits)
        };
        let preempting = Assignment { flavors: fit.requests.iter().map(flavor).collect::<Option<_>>()?, count };
        let needs = fit.amounts(&preempting);
        let is_only_reserved = needs.iter().all(|(index, amount)| *amount <= self.rooms.free[*index].all);
        // Evicting does not help if the quota is free and only a reservation is in the way.
        match (!is_only_reserved).then(|| victims(&needs)).flatten() {
            Some(victims) => Some(start(preempting, Some(victims))),
            None => fitting.map(|assignment| start(assignment, None)),
        }
    }
}
