//! `stallDeadlineSeconds` in a gang, where often only one rank prints: the attempt is stopped when all its ranks are silent.
//!
//! The exit of a rank counts as output. Otherwise the quiet ranks would be stopped as soon as the one that prints has finished.

use api::kind::Kind;
use api::proto::core_v1::Pod;
use api::time::{self, to_time};
use api::why::reason::STALLED;
use api::{job_gang, stall};

use super::fate::Pods;
use super::turn::Turn;
use crate::runtime::plan::Write;

/// Asks the agents of a silent gang to stop their Pods. If this writes Pods, the reconcile must end.
pub(super) fn stop(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    let template = turn.spec.template.as_ref().and_then(|template| template.spec.as_ref());
    let deadline = template.and_then(|pod| pod.stall_deadline_seconds);
    let Some(seconds) = deadline.filter(|_| job_gang::min_count(turn.spec).is_some()) else { return };
    let snapshot = turn.snapshot;
    let exited = snapshot.pods.iter().filter(|pod| pod.is_tracked() && pod.has_run && !pod.holds_resources());
    // The ranks of a large gang are stopped in several Commits, and the first exits must not spare the others.
    let exits = exited.filter(|pod| !pod.is_stopped_as_stalled).filter_map(|pod| pod.finished);
    let last_exit = exits.max().max(time::opt(&turn.status.last_rank_exit_time));
    turn.status.last_rank_exit_time = last_exit.map(to_time);

    let mut ranks = pods.active.clone();
    ranks.retain(|pod| pod.holds_resources() && !pod.is_stopped_as_stalled);
    if ranks.is_empty() || !ranks.iter().all(|pod| pod.is_silent()) {
        return;
    }
    // The node's clock dates the exit. One that is a day ahead must not disable the deadline for a day.
    let last_exit = last_exit.filter(|at| !api::clock::is_future(*at, snapshot.now));
    if let Some(due) = last_exit.map(|at| time::later(at, seconds)).filter(|due| *due > snapshot.now) {
        return turn.look_at(due);
    }
    for pod in ranks {
        if turn.room() > 0 && turn.may_write(pod) {
            turn.write(Write::disown(Pod::INFO, &pod.seen(), Vec::new()).annotated(stall::STOP_REQUEST, &pod.uid));
        }
    }
    if turn.has_writes() {
        let why = stall::diagnose(seconds, true);
        turn.warning(STALLED, &format!("Stopping the gang, because all its Pods {why}"));
    }
}
