//! Asks the agents to give up Pods that they cannot start, if another node might. `api::relocation` has the protocol.

use std::time::Duration;

use api::avoidance::{self, LIST_MAX};
use api::cause::CauseType;
use api::job_gang;
use api::kind::Kind;
use api::proto::batch_v1::JobBlockedNode;
use api::proto::core_v1::Pod;
use api::relocation::{self, MOVES_MAX, REQUEST};
use api::time::{self, to_time};
use api::why::reason::RELOCATED;
use chrono::TimeDelta;

use super::fate::Pods;
use super::turn::Turn;
use super::{requeue, room};
use crate::cache::pod_view::PodView;
use crate::runtime::plan::Write;

/// Shorter waits often pass by themselves.
const MOVE_AFTER: TimeDelta = TimeDelta::seconds(15);
const BLOCKED_FOR: TimeDelta = TimeDelta::minutes(10);
/// A node that joins or recovers triggers no reconcile.
pub(super) const NODES_POLL: Duration = Duration::from_secs(15);

/// If this writes Pods, the reconcile must end.
pub(super) fn request(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    expire_blocks(turn);
    let now = turn.snapshot.now;
    let has_destination = has_destination(turn);
    for pod in &pods.active {
        if pod.is_asked_to_move || !may_move(turn, pod) {
            continue;
        }
        let due = pod.stalled_since(None, now) + move_after(turn);
        if !has_destination {
            turn.look_again(NODES_POLL);
        } else if now < due {
            turn.look_at(due);
        } else if turn.room() > 0 && turn.may_write(pod) {
            ask(turn, pod);
        }
    }
}

/// Tells the Job's clients whether its wait will end with a move.
pub(super) fn announce(turn: &mut Turn<'_>, active: &[&PodView]) {
    let has_destination = has_destination(turn);
    let moves =
        |pod: &&PodView| pod.is_stuck_on_node() && (pod.is_asked_to_move || (has_destination && may_move(turn, pod)));
    let is_moving = active.iter().any(moves);
    if let Some(waiting) = &mut turn.status.waiting {
        waiting.causes.retain(|cause| cause.r#type != CauseType::Relocating.word());
        if is_moving && relocation::is_node_specific(&api::cause::Diagnosed::diagnosis(waiting)) {
            waiting.causes.push(CauseType::Relocating.into());
        }
    }
}

/// The Pod must move before its `startDeadlineSeconds` fails it.
fn move_after(turn: &Turn<'_>) -> TimeDelta {
    let deadline = turn.spec.start_deadline_seconds.or_else(|| room::pod_spec(turn)?.start_deadline_seconds);
    deadline.and_then(TimeDelta::try_seconds).map_or(MOVE_AFTER, |deadline| MOVE_AFTER.min(deadline / 2))
}

fn may_move(turn: &Turn<'_>, pod: &PodView) -> bool {
    let Some(wait) = pod.stall().filter(|_| pod.is_stuck_on_node()) else { return false };
    let counts = turn.status.avoidance.as_ref().map_or(&[][..], |memory| &memory.relocations);
    // Without avoidance, only the taint of a broken disk keeps the replacement off the node.
    (avoidance::is_enabled(turn.spec) || wait.why.has(CauseType::NodeDisk))
        && turn.snapshot.cluster_version >= relocation::SINCE
        && turn.spec.suspend != Some(true)
        && requeue::is_below(counts, MOVES_MAX, turn.spec, pod)
}

/// Whether the nodes that the Job has no reason to avoid could hold a Pod, or its whole gang, once they are free.
fn has_destination(turn: &Turn<'_>) -> bool {
    let alternatives = &turn.snapshot.nodes.alternatives;
    if alternatives.is_empty() {
        return false;
    }
    let avoided = avoidance::nodes(&turn.snapshot.job, &turn.status, false).unwrap_or_default();
    let usable = alternatives.iter().filter(|(node, _)| !avoided.broken.contains(node));
    usable.map(|(_, pods)| *pods).fold(0, i64::saturating_add) >= job_gang::min_count(turn.spec).unwrap_or(1).into()
}

fn ask(turn: &mut Turn<'_>, pod: &PodView) {
    turn.write(Write::disown(Pod::INFO, &pod.seen(), Vec::new()).annotated(REQUEST, &pod.uid));
    let memory = turn.status.avoidance.get_or_insert_default();
    requeue::increment(&mut memory.relocations, pod, &turn.counted.settled());
    if avoidance::is_enabled(turn.spec) {
        memory.blocked.retain(|node| node.name != pod.node);
        memory.blocked.sort_by_key(|node| std::cmp::Reverse(time::opt(&node.until)));
        memory.blocked.truncate(LIST_MAX - 1);
        memory
            .blocked
            .push(JobBlockedNode { name: pod.node.clone(), until: Some(to_time(turn.snapshot.now + BLOCKED_FOR)) });
        // Pods are replaced when their list of nodes differs.
        memory.blocked.sort_by(|one, other| one.name.cmp(&other.name));
    }
    let why = pod.stall().map_or("", |wait| &wait.why.message);
    requeue::report(
        turn,
        pod,
        RELOCATED,
        &format!("it could not start on node {}, which used no retry: {why}", pod.node),
    );
}

fn expire_blocks(turn: &mut Turn<'_>) {
    let now = turn.snapshot.now;
    let Some(memory) = &mut turn.status.avoidance else { return };
    // The clock may have been set back.
    memory
        .blocked
        .retain(|node| time::opt(&node.until).is_some_and(|until| now < until && until < now + BLOCKED_FOR * 2));
    if let Some(next) = memory.blocked.iter().filter_map(|node| time::opt(&node.until)).min() {
        turn.look_at(next);
    }
}
