//! Copies what the creator's other Jobs have learned to `status.avoidance.shared`.

use api::avoidance::{self, overlap};
use api::job_state::JobState;
use api::proto::batch_v1::{JobAvoidance, JobSharedNode};
use api::{job_demand, requeue};

use super::fate::Pods;
use super::ledger::Ledger;
use super::turn::Turn;
use super::{blame, slots};
use crate::cache::pod_view::{Phase, PodView};

/// `state` is what the Job would be without a queue. A Job that needs no node is not written for this.
pub(super) fn adopt(turn: &mut Turn<'_>, state: JobState, pods: &Pods<'_>, all: &Ledger) {
    let snapshot = turn.snapshot;
    let known = stored(turn).map_or(&[][..], |memory| &memory.shared);
    if state != JobState::Running || (known.is_empty() && snapshot.shared.is_empty()) {
        return;
    }
    let bound = pods.active.iter().filter(|pod| !pod.node.is_empty()).count();
    if known.is_empty() && bound >= slots::wanted(turn.spec, pods, all) {
        return;
    }
    let may_wait = may_wait(turn);
    let mut shared = Vec::new();
    for node in snapshot.shared.iter().filter(|node| !has_own_finding(turn, &node.name)) {
        let before = known.iter().find(|before| before.name == node.name && before.devices == node.devices);
        if before.is_some() || !pods.active.iter().any(|pod| runs_on(pod, node)) {
            // Other names of Jobs are not worth a write.
            shared.push(JobSharedNode { excluded: node.excluded && may_wait, ..before.unwrap_or(node).clone() });
        }
    }
    if shared != known {
        turn.status.avoidance.get_or_insert_default().shared = shared;
    }
}

/// Whether this reconcile has added an exclusion. The room for a grant may then be on that node or device.
pub(super) fn has_new_exclusion(turn: &Turn<'_>) -> bool {
    let mut shared = turn.status.avoidance.iter().flat_map(|memory| &memory.shared);
    shared.any(|node| node.excluded && stored(turn).is_none_or(|memory| !memory.shared.contains(node)))
}

fn stored<'a>(turn: &Turn<'a>) -> Option<&'a JobAvoidance> {
    turn.snapshot.job.status.as_ref()?.avoidance.as_ref()
}

/// The Job's own periods must not come back to it.
fn has_own_finding(turn: &Turn<'_>, name: &str) -> bool {
    stored(turn).iter().flat_map(|memory| &memory.nodes).any(|node| node.name == name && avoidance::has_periods(node))
}

/// A Job that runs there has better evidence than others can give it.
fn runs_on(pod: &PodView, node: &JobSharedNode) -> bool {
    let is_there = pod.node == node.name && (node.devices.is_empty() || overlap(&pod.devices, &node.devices));
    is_there && pod.phase == Phase::Running && blame::is_sound(pod)
}

/// Waiting for another node takes at most the first half of a time limit that is running.
fn may_wait(turn: &mut Turn<'_>) -> bool {
    let deadline = job_demand::deadline_with(&turn.snapshot.job, &turn.status);
    let Some((started, deadline)) = turn.started().zip(deadline) else { return true };
    let started = requeue::counted_from(&turn.status, started);
    let half = started + (deadline - started) / 2;
    if half > turn.snapshot.now {
        turn.look_at(half);
    }
    half > turn.snapshot.now
}
