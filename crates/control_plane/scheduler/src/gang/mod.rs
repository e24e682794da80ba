//! Gang scheduling: no Pod of a gang is bound until `minCount` of its Pods can be.
//!
//! ```text
//!  waiting Pods --quorum--> enough of them exist --fit--> placed in a trial --> bound together (`gang_writes`)
//!                                                  '--> rolled back: the gang takes no room, and may preempt or reserve
//! ```
//!
//! A gang that has some Pods bound but cannot place the rest is stopped as a whole (`stop`).

pub mod fit;
pub mod quorum;
pub mod stop;
pub mod topology;

use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use chrono::TimeDelta;
use queueing::Phase;

use self::fit::Misfit;
use self::quorum::{NotReady, Quorum};
use crate::pass::gang_state::{PassCache, Shape};
use crate::pass::round::{Attempt, Round};
use crate::placement::reserve::Demand;
use crate::state::cluster::Cluster;
use crate::state::pending::{Pending, QueueId};

/// The Pods of a large gang are created in several steps, so missing ones are reported only after this time.
const MISSING_GRACE: TimeDelta = TimeDelta::seconds(3);
/// A failed attempt that has examined more nodes than this is followed by a pause.
const PAUSE_FROM_WORK: usize = 10_000;
const PAUSE_MAX: TimeDelta = TimeDelta::seconds(10);

/// Runs at the start of each pass: fires timers, and continues to stop gangs.
pub fn tick(round: &mut Round) {
    round.state.this_pass = PassCache::default();
    let pending = &*round.pending;
    round.state.prune_victims(&round.trial, |uid| pending.get(uid).is_some(), round.now);
    while let Some(owner) = round.state.timers.pop_due(round.now) {
        round.pending.activate_owner(&owner);
    }
    stop::resume(round);
}

/// Places enough Pods of the gang that waits in this queue, or none.
pub fn attempt(round: &mut Round, queue: QueueId) -> Attempt {
    round.state.this_pass.misfit = None;
    let Some(key) = round.pending.head(queue).map(|head| Arc::clone(head.owner())) else {
        return Attempt::Unschedulable(None);
    };
    if stop::is_in_progress(round, &key, queue) {
        let message = "The gang is being stopped. Waiting for its earlier Pods to end.";
        return Attempt::Unschedulable(Some(Arc::new(message.into())));
    }
    if let Some(until) = round.state.placement_pauses.until(&key, round.now) {
        round.state.timers.set(&key, until);
        return Attempt::Unschedulable(round.pending.queue(queue).and_then(|queue| queue.gang_message.clone()));
    }
    let quorum = match Quorum::of(&round.trial, round.pending, queue) {
        Ok(quorum) => quorum,
        Err(NotReady::Binding) => return Attempt::Unschedulable(None),
        Err(NotReady::Missing { present, needed, newest }) => {
            discard_nominations(round, queue);
            if round.now < newest + MISSING_GRACE {
                round.state.timers.set(&key, newest + MISSING_GRACE);
                return Attempt::Unschedulable(None);
            }
            let message = format!("Waiting for the other Pods of the gang: only {present} of {needed} exist.");
            return Attempt::Unschedulable(Some(Arc::new(Diagnosis::new(
                message,
                CauseType::IncompleteGang.counted(present),
            ))));
        }
    };
    if stop::if_incomplete_for_too_long(round, &quorum) {
        return Attempt::Unschedulable(None);
    }
    place(round, queue, &quorum)
}

fn place(round: &mut Round, queue: QueueId, quorum: &Quorum) -> Attempt {
    let shape = shape(&round.trial, quorum);
    if let Some(message) = shape.as_ref().and_then(|shape| round.state.this_pass.misfits.get(shape)).cloned() {
        round.state.this_pass.misfit = Some(Arc::clone(&quorum.key));
        return Attempt::Unschedulable(Some(message));
    }
    let Misfit { partial, why: message, work } = match fit::place(&mut round.trial, quorum) {
        Ok(placements) => {
            placements.iter().for_each(|placement| round.accept(placement));
            round.pass.gangs.push(placements);
            return Attempt::Placed;
        }
        Err(misfit) => misfit,
    };
    if quorum.is_starting {
        // Other Pods of it already run, so it keeps what room there is.
        for (uid, node) in partial {
            if round.trial.nomination(&uid) != Some((node, Phase::Promised)) {
                round.nominate(&uid, node);
            }
        }
    } else if quorum.awaits_victims(&round.trial, round.state, round.now).is_none() {
        discard_nominations(round, queue);
    }
    if work > PAUSE_FROM_WORK {
        let pause = TimeDelta::microseconds(i64::try_from(work).unwrap_or(i64::MAX)).min(PAUSE_MAX);
        round.state.placement_pauses.begin(&quorum.key, pause, round.now);
    }
    // Without a message, it only waits for a volume binding.
    round.state.this_pass.misfit = message.is_some().then(|| Arc::clone(&quorum.key));
    round.state.this_pass.misfits.extend(shape.zip(message.clone()));
    Attempt::Unschedulable(message)
}

/// `None` if more than the shape decides where the gang fits.
fn shape(cluster: &Cluster, quorum: &Quorum) -> Option<Shape> {
    let head = quorum.pods.first()?;
    let is_plain = quorum.pods.iter().all(|pod| {
        Arc::ptr_eq(&pod.class, &head.class)
            && pod.lifetime == head.lifetime
            && !pod.has_relations()
            && cluster.nomination(&pod.uid).is_none()
    });
    (is_plain && quorum.bound == 0 && !quorum.is_starting).then(|| Shape {
        class: head.class.needs_id(),
        count: quorum.count,
        topology_key: quorum.topology_key.clone(),
        priorities: (head.priority, head.preemption_priority),
        lifetime: head.lifetime,
    })
}

/// Frees the room that the queue's Pods hold from a preemption or a stored reservation.
fn discard_nominations(round: &mut Round, queue: QueueId) {
    let uids = round.pending.pods(queue).map(|pod| &pod.uid);
    let nominated = uids.filter(|uid| matches!(round.trial.nomination(uid), Some((_, Phase::Promised))));
    for uid in nominated.cloned().collect::<Vec<_>>() {
        round.clear_nomination(&uid);
    }
}

/// What the gang must reserve. `None` while it could not start anyway.
pub fn demand(cluster: &Cluster, pending: &Pending, queue: QueueId) -> Option<Demand> {
    let quorum = Quorum::of(cluster, pending, queue).ok()?;
    let domains = topology::domains(cluster, &quorum);
    Some(Demand { pods: quorum.pods, count: quorum.count, domains })
}

#[cfg(test)]
mod simulation_tests;
#[cfg(test)]
mod tests;
