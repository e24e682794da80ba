//! Keeps `status.queue.interruptions`, and remembers that a work queue has lost a worker.

use api::job_demand::{INTERRUPTION_NODES_MAX, INTERRUPTIONS_MAX, WORKER_INTERRUPTED};
use api::proto::batch_v1::JobInterruption;
use api::proto::meta_v1::Time;
use api::why::failure::MESSAGE_MAX;
use api::{text, time};

use super::fate::Pods;
use super::turn::Turn;
use crate::cache::pod_view::PodView;

/// Pods that are stopped for the same reason within so many seconds share an entry.
const OCCASION_SECONDS: i64 = 5;

/// An entry without Pods.
pub(super) fn occasion(reason: &str, message: &str, time: Option<Time>) -> JobInterruption {
    let (reason, message) = (text::line(reason, MESSAGE_MAX), text::line(message, MESSAGE_MAX));
    JobInterruption { reason, message, time, ..JobInterruption::default() }
}

pub(super) fn of_pod(pod: &PodView) -> Option<JobInterruption> {
    pod.disruption.as_ref().map(|it| occasion(&it.reason, &it.message, it.last_transition_time))
}

fn entries<'t>(turn: &'t mut Turn<'_>) -> Option<&'t mut Vec<JobInterruption>> {
    turn.status.queue.as_mut().map(|queue| &mut queue.interruptions)
}

pub(super) fn begin(turn: &mut Turn<'_>, occasion: JobInterruption) {
    if let Some(entries) = entries(turn) {
        entries.push(occasion);
        entries.drain(..entries.len().saturating_sub(INTERRUPTIONS_MAX));
    }
}

/// Adds a Pod that is released uncounted to its occasion, if it has one.
pub(super) fn add(turn: &mut Turn<'_>, pod: &PodView) {
    let eviction = turn.status.queue.as_ref().and_then(|queue| queue.eviction.as_ref());
    let evicted = || eviction.map(|it| occasion(&it.reason, &it.message, it.time));
    let Some(new) = of_pod(pod).or_else(evicted).or_else(|| turn.occasion.clone()) else { return };
    let second = |it: &JobInterruption| time::opt(&it.time).map_or(0, |at| at.timestamp());
    let is_same =
        |it: &JobInterruption| it.reason == new.reason && (second(it) - second(&new)).abs() <= OCCASION_SECONDS;
    if entries(turn).is_some_and(|entries| !entries.iter().any(is_same)) {
        begin(turn, new.clone());
    }
    let end = pod.finished.filter(|_| pod.is_terminal()).unwrap_or(turn.snapshot.now);
    let Some(entry) = entries(turn).and_then(|entries| entries.iter_mut().rfind(|it| is_same(it))) else { return };
    entry.pods = entry.pods.saturating_add(1);
    entry.run_seconds = entry.run_seconds.max(pod.started.map_or(0, |started| (end - started).num_seconds()));
    if !pod.node.is_empty() && !entry.nodes.contains(&pod.node) {
        entry.nodes.push(pod.node.clone());
        entry.nodes.sort_unstable();
        entry.nodes.truncate(INTERRUPTION_NODES_MAX);
    }
}

/// A worker that is stopped may hold an unfinished item, so a work queue that requeues starts another even after a success.
/// So does one whose worker needs more memory.
pub(super) fn note_lost_worker(turn: &mut Turn<'_>) {
    let is_suspended = turn.spec.suspend == Some(true) && !turn.is_paused_by_restore();
    let is_lost = |pod: &PodView| pod.interrupted || pod.disruption.is_some() || (is_suspended && !pod.is_terminal());
    let requeues = api::requeue::limit(&turn.snapshot.job).is_some();
    let stops_early = api::job_gang::is_preempted_whole(turn.spec) || super::memory::has_other_containers(turn.spec);
    let is_replaced =
        |pod: &PodView| (requeues && is_lost(pod)) || (pod.is_outgrown() && (pod.is_terminal() || stops_early));
    if turn.spec.completions.is_none() && turn.snapshot.pods.iter().any(|pod| pod.is_tracked() && is_replaced(pod)) {
        turn.set_condition(WORKER_INTERRUPTED, true, "PodInterrupted", "A worker was stopped, and must run again");
    }
}

/// Only a worker that starts after the lost ones have ended is sure to find their items.
pub(super) fn note_new_worker(turn: &mut Turn<'_>, pods: &Pods<'_>) {
    if turn.active_change > 0 && pods.lingering() == 0 {
        turn.status.conditions.retain(|condition| condition.r#type != WORKER_INTERRUPTED);
    }
}
