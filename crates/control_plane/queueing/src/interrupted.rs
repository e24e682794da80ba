//! A gang that a node has interrupted keeps free room for a short time, although it returns its quota. Otherwise one small Job
//! on a surviving node would delay its restart by hours. This follows from the Job's status, so a new leader needs nothing else.

use api::proto::batch_v1::{JobSpec, JobStatus};
use api::time::{self, Instant};
use api::{condition, job_gang};

use crate::balance::Balance;
use crate::bookings::Booking;
use crate::fit::Fit;
use crate::kept::{Kept, Phase};
use crate::nodes::{Ask, Nodes};
use crate::notice::reason;
use crate::state::Engine;
use crate::workload::{Admitted, Id, Waiting};

/// How long it keeps room while its Pods stop, which takes minutes on a lost node, and how long afterwards.
const STOPPING_SECONDS: i64 = 600;
const WAITING_SECONDS: i64 = 120;
/// The reasons of the evictions that nodes cause.
const REASONS: [&str; 6] = [
    api::drain::EVICTION,
    reason::UNSCHEDULABLE,
    "DeletionByPodGC",
    "DeletionByTaintManager",
    api::requeue::NODE_FAILURE,
    "TerminationByKubelet",
];

/// `None` unless the Job is an interrupted gang.
pub fn keeps_room_until(spec: &JobSpec, status: &JobStatus) -> Option<Instant> {
    let place = status.queue.as_ref()?;
    let evicted = time::opt(&place.eviction.as_ref().filter(|it| REASONS.contains(&it.reason.as_str()))?.time)?;
    job_gang::min_count(spec).filter(|count| *count > 1 && spec.suspend != Some(true))?;
    if place.admission.is_some() {
        return Some(time::later(evicted, STOPPING_SECONDS));
    }
    let released = condition::find(&status.conditions, condition::ADMITTED);
    Some(time::later(released.and_then(|it| time::opt(&it.last_transition_time)).unwrap_or(evicted), WAITING_SECONDS))
}

/// A workload in one combination of flavors.
type Contender<'a> = (&'a Id, (&'a Fit, &'a [usize]));

impl Engine {
    /// Gives free room to the workloads that have lost nodes, before any other can take it.
    pub(crate) fn follow_nodes(&mut self, nodes: &mut dyn Nodes) {
        let reshaped = std::mem::take(&mut self.reshaped);
        nodes.relocate(&Vec::from_iter(reshaped.iter().filter_map(|id| self.ask_as_holder(id))));
        for id in self.interrupted.clone() {
            if self.keep_vacated(&id, nodes).is_none() {
                self.kept.remove(Phase::Vacated, &id);
                nodes.release_vacated(&id);
            }
        }
    }

    /// `None` if it keeps nothing now.
    fn keep_vacated(&mut self, id: &Id, nodes: &mut dyn Nodes) -> Option<()> {
        self.interrupted.remove(id);
        let stopping = self.ask_as_holder(id).filter(|_| self.holders[id].admitted.stopping);
        let waiting = self.waiting.get(id).filter(|_| !self.holders.contains_key(id));
        let shape = waiting.or(stopping.as_ref().map(|ask| &ask.waiting))?.shape.clone();
        let until = shape.keeps_room_until.filter(|until| self.now < *until)?;
        self.interrupted.insert(id.clone());
        let fit = self.evaluate(&shape).0.filter(|_| !self.kept[Phase::Promised].contains_key(id))?;
        let mut options = fit.flavorings();
        options.sort_by_key(|flavors| self.kept[Phase::Vacated].get(id).is_none_or(|it| it.room.flavors != *flavors));
        let flavors = options.into_iter().find(|flavors| {
            stopping.is_some()
                || (Balance::new(self, &fit.queue, None).fits(&fit.amounts(flavors, shape.min_count))
                    && self.headroom(id, &fit).pods() >= shape.min_count
                    && nodes.obstacle(&self.ask(id, &fit, flavors, nodes, self.now)).is_none_or(|it| it.is_temporary))
        })?;
        self.kept.insert(id.clone(), Kept::vacate(Booking::new(fit.clone(), flavors.clone()), self.now));
        let (mut ask, count) = match stopping {
            Some(ask) => {
                (Ask { rivals: self.rivals(id, (&fit, &flavors), nodes), ..ask }, self.holders[id].admitted.count)
            }
            None => (self.ask(id, &fit, &flavors, nodes, self.now), shape.min_count),
        };
        // It takes the room of another such gang only in order to start.
        ask.rivals.retain(|(other, _)| !self.kept[Phase::Vacated].contains_key(other));
        nodes.hold_vacated(&ask, count - nodes.pods(id) as i32);
        self.wake_at(&fit.queue, until);
        Some(())
    }

    /// Whether one has the higher priority class in the same queue, or owns quota that the other must borrow.
    pub(crate) fn outranks(&self, one: Contender, other: Contender) -> bool {
        let priority = |(id, _): Contender| {
            self.waiting
                .get(id)
                .map(Waiting::preemption_priority)
                .or(self.admitted(id).map(Admitted::preemption_priority))
        };
        let owns = |(id, (fit, flavors)): Contender| {
            let queue = &self.queues[&fit.queue];
            if self.waiting.contains_key(id) { queue.owns(fit, flavors) } else { queue.borrowed().next().is_none() }
        };
        if one.1.0.queue == other.1.0.queue { priority(one) > priority(other) } else { owns(one) && !owns(other) }
    }
}
