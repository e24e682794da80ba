//! `spec.scheduling.restart: All`: the ranks of a gang succeed or fail together.
//!
//! An attempt is intact while each rank has an uncounted Pod, so a Pod that succeeds stays uncounted until all have. Counting
//! the first failure leaves a gap. That gap tells every later reconcile, of any leader, that the remaining Pods belong to a
//! broken attempt which has been paid for.

use api::job_demand::Work;
use api::job_state::JobState;
use api::pod_end::EndReason;
use api::{dependency, job_gang};

use super::fate::{Ended, Pods};
use super::turn::{Turn, count};
use crate::cache::pod_view::PodView;

/// Returns whether the attempt is broken. Then at most one Pod counts, as failed, and it comes first.
pub(super) fn judge(turn: &mut Turn<'_>, pods: &mut Pods<'_>) -> bool {
    if !job_gang::restarts_whole(turn.spec) || JobState::Succeeding.condition(&turn.status).is_some() {
        return false;
    }
    let (on, counted) = (dependency::of(&turn.snapshot.job), &turn.counted);
    let ranks = Work::of(turn.spec, &on, &turn.status, counted.succeeded(), &counted.settled()).together;
    let members = || turn.snapshot.pods.iter().filter(|pod| pod.is_tracked());
    let has_gap = count(members().count()) < ranks;
    // A large gang also has gaps while it is being created, but then no Pod has a node.
    let has_lost_rank = has_gap && members().any(|pod| !pod.node.is_empty());
    if !has_lost_rank && pods.ended.iter().all(|ended| ended.is_success()) {
        return false;
    }
    // The other ranks may have failed only because an interrupted one was gone.
    let order = |ended: &Ended<'_>| ended.failure().map(|it| (it.fails_job.is_none(), !ended.pod.interrupted));
    pods.ended.sort_by_key(|ended| (ended.failure().is_none(), order(ended)));
    let cause = pods.ended.first().filter(|ended| !has_gap && ended.failure().is_some()).map(|ended| ended.pod);
    excuse_all_but(pods, cause);
    if let Some(pod) = cause {
        turn.warning("GangFailed", &format!("Pod {} failed, so all Pods of the gang are stopped", pod.name));
    }
    true
}

/// Keeps successes from being counted before the Job succeeds. `has_ended`: it never will.
pub(super) fn withhold_successes(turn: &Turn<'_>, pods: &mut Pods<'_>, has_ended: bool) {
    if !job_gang::restarts_whole(turn.spec) || JobState::Succeeding.condition(&turn.status).is_some() {
        return;
    }
    if !has_ended {
        return pods.ended.retain(|ended| !ended.is_success());
    }
    let first_failure = pods.ended.iter().find(|ended| ended.failure().is_some()).map(|ended| ended.pod);
    excuse_all_but(pods, first_failure);
}

fn excuse_all_but(pods: &mut Pods<'_>, cause: Option<&PodView>) {
    pods.excuse(EndReason::PeerStopped, |ended| cause.is_none_or(|cause| cause.name != ended.pod.name));
}
