//! Asks the agents to give up Pods that they cannot start, if another node might. `api::relocation` has the protocol.

use std::time::Duration;

use api::avoidance::{self, LIST_MAX};
use api::cause::CauseType;
use api::job_gang;
use api::kind::Kind;
use api::proto::batch_v1::JobBlockedNode;
use api::proto::core_v1::Pod;
use api::relocation::{self, MOVES_MAX, REQUEST};
use api::time::{self, Instant, to_time};
use api::why::reason::RELOCATED;
use chrono::TimeDelta;

use super::fate::Pods;
use super::turn::Turn;
use super::{requeue, room};
use crate::cache::pod_view::PodView;
use crate::runtime::plan::Write;

/// Shorter waits often pass by themselves.
const MOVE_AFTER: TimeDelta = TimeDelta::seconds(15);
const BLOCKED_MAX: Duration = Duration::from_secs(3600);
/// How long the Job avoids the node, by the task's earlier moves. A short outage must not idle the only free node for long,
/// and a lasting fault must not use up the moves while the other nodes are busy.
const BLOCKED_FOR: pacing::Backoff = pacing::Backoff::new(Duration::from_secs(60), BLOCKED_MAX);
/// A node that joins or recovers triggers no reconcile.
pub(super) const NODES_POLL: Duration = Duration::from_secs(15);

/// If this writes Pods, the reconcile must end.
pub(super) fn request(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    expire_blocks(turn);
    let now = turn.snapshot.now;
    let destinations = Destinations::of(turn);
    for pod in &pods.active {
        if pod.is_asked_to_move || !may_move(turn, pod) {
            continue;
        }
        let due = pod.stalled_since(None, now) + move_after(turn);
        if !destinations.exist_for(pod) {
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
    let destinations = Destinations::of(turn);
    let will_move = |pod: &PodView| pod.is_asked_to_move || (destinations.exist_for(pod) && may_move(turn, pod));
    let is_moving = active.iter().any(|pod| pod.is_stuck_on_node() && will_move(pod));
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
    let counts = turn.status.avoidance.as_ref().map_or(&[][..], |memory| &memory.relocations);
    // Without avoidance, only the taint of a broken disk keeps the replacement off the node.
    pod.is_stuck_on_node()
        && (avoidance::is_enabled(turn.spec) || has_broken_disk(pod))
        && turn.spec.suspend != Some(true)
        && requeue::is_below(counts, MOVES_MAX, turn.spec, pod)
}

fn has_broken_disk(pod: &PodView) -> bool {
    pod.stall().is_some_and(|wait| wait.why.has(CauseType::NodeDisk))
}

/// Whether other nodes could hold a Pod, or its whole gang, once they are free.
#[derive(Default)]
struct Destinations {
    at_all: bool,
    without_avoided: bool,
}

impl Destinations {
    fn of(turn: &Turn<'_>) -> Destinations {
        let alternatives = &turn.snapshot.nodes.alternatives;
        if alternatives.is_empty() {
            return Destinations::default();
        }
        let needed = i64::from(job_gang::min_count(turn.spec).unwrap_or(1));
        let has_room_without = |excluded: &[String]| {
            let usable = alternatives.iter().filter(|(node, _)| !excluded.contains(node));
            usable.map(|(_, pods)| *pods).fold(0, i64::saturating_add) >= needed
        };
        let avoided = avoidance::nodes(&turn.snapshot.job, &turn.status, false).unwrap_or_default();
        Destinations { at_all: has_room_without(&[]), without_avoided: has_room_without(&avoided.broken) }
    }

    /// A node that is out of service for everyone is worse than one that the Job avoids.
    fn exist_for(&self, pod: &PodView) -> bool {
        if has_broken_disk(pod) { self.at_all } else { self.without_avoided }
    }
}

fn ask(turn: &mut Turn<'_>, pod: &PodView) {
    turn.write(Write::disown(Pod::INFO, &pod.seen(), Vec::new()).annotated(REQUEST, &pod.uid));
    let memory = turn.status.avoidance.get_or_insert_default();
    let earlier_moves = requeue::per_task(&memory.relocations, turn.spec, pod);
    requeue::increment(&mut memory.relocations, pod, &turn.counted.settled());
    if avoidance::is_enabled(turn.spec) {
        let period = BLOCKED_FOR.delay(earlier_moves.try_into().unwrap_or_default());
        block(&mut memory.blocked, &pod.node, turn.snapshot.now + period);
    }
    let why = pod.stall().map_or("", |wait| &wait.why.message);
    requeue::report(
        turn,
        pod,
        RELOCATED,
        &format!("it could not start on node {}, which used no retry: {why}", pod.node),
    );
}

/// Never shortens the period of a node that is blocked already.
fn block(blocked: &mut Vec<JobBlockedNode>, name: &str, until: Instant) {
    let known = blocked.extract_if(.., |node| node.name == name).filter_map(|node| time::opt(&node.until));
    let until = known.fold(until, Instant::max);
    blocked.sort_by_key(|node| std::cmp::Reverse(time::opt(&node.until)));
    blocked.truncate(LIST_MAX - 1);
    blocked.push(JobBlockedNode { name: name.to_owned(), until: Some(to_time(until)) });
    // Pods are replaced when their list of nodes differs.
    blocked.sort_by(|one, other| one.name.cmp(&other.name));
}

fn expire_blocks(turn: &mut Turn<'_>) {
    let now = turn.snapshot.now;
    let Some(memory) = &mut turn.status.avoidance else { return };
    // The clock may have been set back.
    memory
        .blocked
        .retain(|node| time::opt(&node.until).is_some_and(|until| now < until && until < now + BLOCKED_MAX * 2));
    if let Some(next) = memory.blocked.iter().filter_map(|node| time::opt(&node.until)).min() {
        turn.look_at(next);
    }
}
