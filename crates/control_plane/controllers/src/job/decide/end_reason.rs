//! Finds the reason for which a Pod has ended. `api::pod_end` says what that costs.

use api::pod_end::{Cost, EndReason, Terms, cost};
use api::why::reason::{PREEMPTED, RUN_TIME_LIMIT};

use super::requeue;
use super::turn::Turn;
use crate::cache::pod_view::PodView;

/// What has stopped the Pod from outside, or is stopping it.
pub(super) fn interruption(pod: &PodView) -> Option<EndReason> {
    if is_turned_away(pod) {
        return Some(EndReason::TurnedAway);
    }
    if pod.attributed.is_some() {
        return pod.attributed;
    }
    let Some(disruption) = &pod.disruption else {
        return pod.preempted.then_some(EndReason::PreemptedAfterFailure);
    };
    Some(if pod.started.is_none() && pod.deletion.is_none() {
        if found_no_room(pod) { EndReason::NoRoom } else { EndReason::LostBeforeStart }
    } else if pod.preempted {
        EndReason::Preempted
    } else if disruption.reason == api::drain::EVICTION {
        EndReason::Drained
    } else if pod.node_failure.is_some() {
        EndReason::NodeLost
    } else {
        EndReason::Disrupted
    })
}

/// The Pod's [`interruption`], if that costs no retry.
pub(super) fn displacement(pod: &PodView, terms: Terms) -> Option<EndReason> {
    interruption(pod).filter(|reason| cost(*reason, terms) != Cost::Retry)
}

/// Why all Pods of the Job are being stopped, if they are to run again.
pub(super) fn of_stop(turn: &Turn<'_>) -> Option<EndReason> {
    let eviction = turn.status.queue.as_ref().and_then(|queue| queue.eviction.as_ref());
    match eviction.map(|eviction| eviction.reason.as_str()) {
        _ if turn.continues_gang => Some(EndReason::Continued),
        Some(PREEMPTED) => Some(EndReason::Preempted),
        Some(RUN_TIME_LIMIT) => Some(EndReason::Continued),
        _ if turn.spec.suspend == Some(true) => Some(EndReason::Suspended),
        Some(_) => Some(EndReason::ReturnedToQueue),
        None => None,
    }
}

/// Why the Job stops a Pod that has not ended.
pub(super) fn of_release(turn: &Turn<'_>, pod: &PodView, is_gang_stopped: bool) -> EndReason {
    let otherwise = if is_gang_stopped { EndReason::PeerStopped } else { EndReason::NotNeeded };
    interruption(pod).or_else(|| of_stop(turn)).unwrap_or(otherwise)
}

/// Tells the Job's users of a Pod that its node has refused. It has no log, so nothing else would.
pub(super) fn report(turn: &mut Turn<'_>, pod: &PodView, reason: EndReason) {
    // A move was reported when the Job asked for it.
    let is_refused = matches!(reason, EndReason::TurnedAway | EndReason::NoRoom) && !pod.is_asked_to_move;
    if let Some(failure) = pod.failure.as_ref().filter(|_| is_refused) {
        let why = failure.cause.message.trim_end_matches(['.', ' ']);
        let message = format!("it could not start on node {}, which used no retry: {why}", pod.node);
        requeue::report(turn, pod, &failure.cause.reason, &message);
    }
}

/// Whether its node gave the Pod up before it started. That node is tainted or avoided, so the next Pod goes elsewhere.
pub(super) fn is_turned_away(pod: &PodView) -> bool {
    has_failed_with(pod, api::node_health::OUT_OF_SERVICE)
}

/// Whether its node has stored its checkpoint, and found a continuation left.
pub(super) fn is_continued(pod: &PodView) -> bool {
    has_failed_with(pod, api::checkpoint::CONTINUED)
}

fn has_failed_with(pod: &PodView, reason: &str) -> bool {
    pod.failure.as_ref().is_some_and(|failure| failure.cause.reason == reason)
}

/// The kubelet's reason is `OutOf` and the name of the resource.
fn found_no_room(pod: &PodView) -> bool {
    pod.failure.as_ref().is_some_and(|failure| failure.cause.reason.starts_with("OutOf"))
}
