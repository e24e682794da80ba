//! A gang that restarts whole does so with its finished ranks, and from the checkpoints of one attempt.
//!
//! Each start of all ranks gets a new `status.checkpoints.attempt`, by which the servers match their checkpoints. Ranks that ask to
//! be continued together form one such attempt, so it is enough that one of them has saved.

use api::checkpoint::{self, Outcome as Saved};
use api::job_gang;
use api::pod_end::EndReason;
use api::why::reason::{FAILED_CREATE, PODS_READY_TIMEOUT, UNSCHEDULABLE};
use chrono::TimeDelta;

use super::fate::{Ended, Pods};
use super::gang;
use super::turn::{Turn, count};
use crate::cache::pod_view::{Phase, PodView};

/// How long a rank that asks to be continued waits for its peers to exit. Then it is judged alone.
const PEERS_WAIT: TimeDelta = TimeDelta::seconds(10);
/// The same while no rank has saved. The one that does may take long, and alone the others would fail.
const SAVE_WAIT: TimeDelta = TimeDelta::minutes(10);
/// Attempts are exact as JSON numbers.
const ATTEMPT_MAX: u64 = 1 << 53;

pub(super) fn applies(turn: &Turn<'_>) -> bool {
    job_gang::is_interrupted_whole(turn.spec)
}

fn is_evicted(turn: &Turn<'_>) -> bool {
    turn.status.queue.as_ref().is_some_and(|queue| queue.eviction.is_some())
}

/// Whether its eviction interrupts the gang. One for a replacement that is rejected or does not start only returns the quota, unless
/// it stops a running rank.
fn is_interrupted_by_eviction(turn: &Turn<'_>, pods: &Pods<'_>) -> bool {
    let Some(eviction) = turn.status.queue.as_ref().and_then(|queue| queue.eviction.as_ref()) else { return false };
    let is_for_unstarted_pod = [FAILED_CREATE, UNSCHEDULABLE, PODS_READY_TIMEOUT].contains(&eviction.reason.as_str());
    !is_for_unstarted_pod || pods.active.iter().any(|pod| pod.phase == Phase::Running)
}

/// Holds back the ranks that have exited with the checkpoint's code until their peers have, and then continues them together.
pub(super) fn continue_together(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    let is_stopped = is_evicted(turn) || turn.spec.suspend == Some(true) || gang::displaced(turn).is_some();
    if !applies(turn) || is_stopped || super::decided_end(&turn.snapshot.job).is_some() {
        return;
    }
    let ranks = Vec::from_iter(turn.snapshot.pods.iter().filter(|pod| pod.is_tracked()));
    let asks =
        |pod: &PodView| pod.is_terminal() && !pod.interrupted && pod.checkpoint.is_some_and(Saved::asks_to_continue);
    let now = turn.snapshot.now;
    let ended_at = |pod: &PodView| pod.finished.unwrap_or(now).min(now);
    let Some(asked_at) = ranks.iter().filter(|pod| asks(pod)).map(|pod| ended_at(pod)).min() else { return };
    let outcomes = || ranks.iter().filter_map(|pod| pod.checkpoint);
    if ranks.iter().any(|pod| !pod.is_terminal()) {
        let until = asked_at + if outcomes().any(Saved::has_saved) { PEERS_WAIT } else { SAVE_WAIT };
        if now < until || ranks.iter().any(|pod| pod.only_stores()) {
            pods.defer(|ended| ended.pod.is_terminal() && !ended.pod.interrupted);
            if now < until {
                turn.look_at(until);
            }
        }
        return;
    }
    // A rank that fails later has probably lost its peers. One that has finished stays so, as when a failed rank is replaced.
    let has_finished = turn.counted.succeeded() > 0 || ranks.iter().any(|pod| pod.phase == Phase::Succeeded);
    let has_failed = ranks.iter().any(|pod| pod.phase == Phase::Failed && !asks(pod) && ended_at(pod) < asked_at);
    turn.continues_gang = checkpoint::made_progress(outcomes(), true)
        && !outcomes().any(|outcome| outcome == Saved::BeyondLimit)
        && !has_failed
        && (!has_finished || job_gang::restarts_whole(turn.spec));
}

/// Takes back the successes of a gang that is being stopped, because its other ranks will wait for these.
pub(super) fn reopen_finished_ranks(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    let has_lost_rank = || pods.ended.iter().any(|ended| ended.pod.result_unknown && ended.excuse().is_some());
    let is_suspended = turn.spec.suspend == Some(true) && (!turn.is_paused_by_restore() || has_lost_rank());
    let is_stopped = is_suspended || is_interrupted_by_eviction(turn, pods) || gang::displaced(turn).is_some();
    if !applies(turn) || !is_stopped || super::decided_end(&turn.snapshot.job).is_some() {
        return;
    }
    let successes = pods.ended.iter().filter(|ended| ended.is_success()).count();
    let finished = turn.counted.succeeded().saturating_add(count(successes));
    let mut all = turn.counted.clone();
    pods.ended.iter().for_each(|ended| all.add(ended));
    if finished == 0 || super::verdict::is_fulfilled(turn.spec, &all) || super::storing::is_job_finishing(turn) {
        return;
    }
    if turn.counted.succeeded() > 0 {
        let message = format!("The gang restarts whole, with the {finished} rank(s) that had succeeded");
        turn.normal("GangRestarted", &message);
    }
    pods.excuse(EndReason::PeerStopped, Ended::is_success);
    turn.counted.forget_successes();
    // A Job that waits in its queue does not write its ledger.
    turn.counted.write(&mut turn.status);
    turn.status.outputs.clear();
    turn.status.outputs_left_out = 0;
}

/// Starts a new attempt if the Pods that this reconcile is about to create are the only ones.
pub(super) fn begin_attempt(turn: &mut Turn<'_>) {
    let has_peers = turn.snapshot.pods.iter().any(|pod| pod.is_tracked() && pod.holds_resources());
    let is_new = !has_peers && turn.counted.succeeded() == 0;
    let attempt = if applies(turn) { (turn.snapshot.seed % ATTEMPT_MAX + 1).cast_signed() } else { 0 };
    if let Some(series) = turn.status.checkpoints.as_mut().filter(|_| is_new) {
        series.attempt = attempt;
    }
}
