//! A node's failure is not the Job's. Up to `spec.requeueLimit`, a Pod that it ends is treated like one that a drain has stopped.

use std::borrow::Cow;
use std::sync::Arc;

use api::deadline_signal::SIGNALED;
use api::indexes::{Indexes, is_indexed};
use api::meta::Object;
use api::pod_end::EndReason;
use api::proto::batch_v1::{JobFailure, JobSpec, JobTaskCount};
use api::proto::core_v1::PodCondition;
use api::relocation::NODE_UNHEALTHY;
use api::requeue::{self, LIMIT_EXCEEDED, NODE_FAILURE};
use api::time::{self, Instant, to_time};
use api::why::reason::{
    DEADLINE_EXCEEDED, EVICTED, NODE_NOT_FOUND, NODE_UNREACHABLE, PAUSED_BY_RESTORE, RUN_DEADLINE_EXCEEDED,
};
use api::why::{failure, pod::Failure};
use api::{job_demand, job_gang};
use chrono::TimeDelta;

use super::Snapshot;
use super::continuation::SLACK_SECONDS;
use super::turn::{Turn, exactly};
use super::unhealthy;
use crate::cache::pod_view::{Phase, PodView};

/// A Pod that has run again for this long since a reboot is not replaced any more, as after an upgrade.
const RECOVERED_AFTER: TimeDelta = TimeDelta::minutes(10);

/// With the default tolerations, a lost Pod is given up within this time.
pub(super) const LOSS_WITHIN: TimeDelta = TimeDelta::minutes(10);

const SIGNALED_EARLY: &str = "it got the signal for a time limit that a node failure has extended, which used no retry";
const LIMIT_RESTARTED: &str = "A node failure has restarted the time limit. Pods that are already running may outlast a \
    reservation or a planned cordon, and get any deadline signal before the old limit";

/// Whether the Job has Pods running on nodes that are not known to have failed.
pub(super) fn runs_elsewhere(snapshot: &Snapshot) -> bool {
    let mut running = snapshot.pods.iter().filter(|pod| pod.is_tracked() && pod.phase == Phase::Running);
    running.any(|pod| !pod.is_requeued() && !snapshot.nodes.reasons.contains_key(&pod.node))
}

/// The latest time from which the time limits of a Job may count while its other Pods run on. An array that loses a different
/// task each time gets no more than one task could.
fn last_restart(turn: &Turn<'_>) -> Option<Instant> {
    turn.started()?.checked_add_signed((time_limit(turn)? + LOSS_WITHIN).checked_mul(limit(turn.snapshot)?)?)
}

fn time_limit(turn: &Turn<'_>) -> Option<TimeDelta> {
    let deadline = job_demand::deadline_with(&turn.snapshot.job, &turn.status)?;
    Some(deadline - requeue::counted_from(&turn.status, turn.started()?))
}

/// The `jobDeadline` of a new Pod. While an expired limit waits for a node, the Pod survives only if that limit restarts. With
/// a deadline in the past it would be signaled at once, and fit before every reservation and planned cordon.
pub(super) fn pod_deadline(turn: &Turn<'_>) -> Option<Instant> {
    let (deadline, now) = (job_demand::deadline_with(&turn.snapshot.job, &turn.status)?, turn.snapshot.now);
    let restarted = time_limit(turn).filter(|_| turn.defers_limits && deadline <= now);
    Some(restarted.map_or(deadline, |limit| now + limit))
}

/// The Job's limit, if it has one and can still run.
pub(super) fn limit(snapshot: &Snapshot) -> Option<i32> {
    requeue::limit(&snapshot.job).filter(|_| super::decided_end(&snapshot.job).is_none())
}

/// Whether the Pod's task has not used up `limit`.
pub(super) fn is_below(counts: &[JobTaskCount], limit: i32, spec: &JobSpec, pod: &PodView) -> bool {
    per_task(counts, spec, pod) < limit
}

/// The count of the Pod's task. The tasks of a Job without indexes share one count equally.
pub(super) fn per_task(counts: &[JobTaskCount], spec: &JobSpec, pod: &PodView) -> i32 {
    let tasks = if is_indexed(spec) { 1 } else { spec.completions.or(spec.parallelism).unwrap_or(1).max(1) };
    count_of(counts, pod) / tasks
}

fn count_of(counts: &[JobTaskCount], pod: &PodView) -> i32 {
    let has_task = |it: &&JobTaskCount| Indexes::known(&it.indexes, i32::MAX).contains(pod.index.unwrap_or(0));
    counts.iter().find(has_task).map_or(0, |it| it.count)
}

/// Adds one to the count of the Pod's task, and forgets the `settled` tasks.
pub(super) fn increment(counts: &mut Vec<JobTaskCount>, pod: &PodView, settled: &Indexes) {
    let (count, task) = (count_of(counts, pod).saturating_add(1), Indexes::from_iter([pod.index.unwrap_or(0)]));
    if counts.iter().all(|it| it.count != count) {
        counts.push(JobTaskCount { indexes: String::new(), count });
    }
    let others = settled.union(&task).missing(i32::MAX);
    counts.retain_mut(|it| {
        let kept = Indexes::known(&it.indexes, i32::MAX).common(&others);
        it.indexes = if it.count == count { kept.union(&task) } else { kept }.to_string();
        !it.indexes.is_empty()
    });
}

/// Whether a failure of the Pod's node would be free.
pub(super) fn is_covered(snapshot: &Snapshot, spec: &JobSpec, pod: &PodView) -> bool {
    let restarts = snapshot.job.status.as_ref().and_then(|status| status.restarts.as_ref());
    limit(snapshot).is_some_and(|limit| is_below(restarts.map_or(&[], |it| &it.node_failures), limit, spec, pod))
}

fn cause(snapshot: &Snapshot, pod: &PodView) -> Option<PodCondition> {
    let has_recovered = !pod.has_unhealthy_node()
        && pod.ready
        && pod.ready_since.is_some_and(|since| snapshot.now - since > RECOVERED_AFTER);
    // A deleted Pod can stay uncounted after its node has reported the end. A later loss of that node did not cause it.
    let has_exit = pod.phase == Phase::Succeeded || (pod.phase == Phase::Failed && !pod.exits.is_empty());
    let had_ended = has_exit && !pod.result_unknown && pod.disruption.is_none();
    let is_given_up = pod.interrupted && !had_ended && snapshot.nodes.reasons.contains_key(&pod.node);
    let reported = pod.node_failure.as_deref().filter(|_| !has_recovered || pod.interrupted).cloned();
    reported.or_else(|| is_given_up.then(|| requeue::disruption(&pod.node, "became unreachable")))
}

/// A Pod's `jobDeadline` is immutable, so its signal comes early once a node failure has restarted the Job's limit. Returns a
/// disruption if the Pod failed after that signal, and before the one for the current limit was due.
fn early_signal(snapshot: &Snapshot, spec: &JobSpec, pod: &PodView) -> Option<PodCondition> {
    let restarted = time::opt(&snapshot.job.status.as_ref()?.restarts.as_ref()?.node_failure_time)?;
    let template = spec.template.as_ref()?.spec.as_ref()?;
    let lead = spec.deadline_signal.as_ref().or(template.deadline_signal.as_ref())?.seconds_before;
    let latest_signaled = time::later(pod.finished?, lead + SLACK_SECONDS).timestamp();
    let is_early = pod.created? < restarted
        && pod.job_deadline?.timestamp() <= latest_signaled
        && job_demand::deadline(&snapshot.job).is_none_or(|current| current.timestamp() > latest_signaled);
    let was_stopped =
        pod.interrupted || [DEADLINE_EXCEEDED, RUN_DEADLINE_EXCEEDED].contains(&&*pod.failure.as_ref()?.cause.reason);
    (is_early && pod.phase == Phase::Failed && pod.started.is_some() && !was_stopped).then(|| PodCondition {
        reason: SIGNALED.to_owned(),
        message: SIGNALED_EARLY.to_owned(),
        last_transition_time: Some(to_time(snapshot.now)),
        ..PodCondition::default()
    })
}

/// Marks each Pod that has failed with its node: as disrupted, or beyond the limit as failed for that reason. One that was
/// being drained or preempted anyway stays disrupted.
pub(super) fn attribute<'a>(snapshot: &'a Snapshot, spec: &JobSpec) -> Cow<'a, Snapshot> {
    let mut marked = Cow::Borrowed(snapshot);
    let Some(limit) = limit(snapshot) else { return marked };
    let is_paused = api::restore::is_paused(snapshot.job.meta(), spec.suspend);
    let is_meant = |pod: &PodView| pod.is_tracked() && !(is_paused && pod.result_unknown);
    for (at, pod) in snapshot.pods.iter().enumerate().filter(|(_, pod)| is_meant(pod)) {
        let Some(mut cause) = cause(snapshot, pod).or_else(|| unhealthy::cause(snapshot, spec, pod)) else {
            if let Some(signal) = early_signal(snapshot, spec, pod) {
                let pod = Arc::make_mut(&mut marked.to_mut().pods[at]);
                (pod.disruption, pod.failure, pod.exits) = (Some(Box::new(signal)), None, Vec::new());
                pod.attributed = Some(EndReason::SignaledEarly);
            }
            continue;
        };
        let pod = Arc::make_mut(&mut marked.to_mut().pods[at]);
        pod.interrupted = true;
        let is_news = |incident: &&JobFailure| incident.exit_code.is_none() && incident.reason != NODE_UNHEALTHY;
        pod.incidents = pod.incidents.iter().filter(is_news).cloned().collect();
        if is_covered(snapshot, spec, pod) {
            cause.last_transition_time = Some(to_time(snapshot.now));
            pod.disruption.get_or_insert_with(|| Box::new(cause.clone()));
            pod.attributed = Some(EndReason::NodeFailure);
            pod.node_failure = Some(Box::new(cause));
            pod.exits.clear();
        } else if !pod.preempted && pod.disruption.as_ref().is_none_or(|it| it.reason != api::drain::EVICTION) {
            let message = format!("{}, and the task has no requeue left (requeueLimit {limit})", cause.message);
            let message = api::text::line(&message, failure::MESSAGE_MAX);
            let cause = JobFailure { reason: LIMIT_EXCEEDED.to_owned(), message, ..JobFailure::default() };
            (pod.disruption, pod.failure) = (None, Some(Box::new(Failure { cause, is_past: false })));
        }
    }
    // The exit codes of ranks that have lost a peer must not match a FailJob rule.
    if job_gang::is_preempted_whole(spec) && marked.pods.iter().any(|pod| pod.is_requeued()) {
        let failed = marked.to_mut().pods.iter_mut().filter(|pod| !pod.exits.is_empty());
        failed.for_each(|pod| Arc::make_mut(pod).exits.clear());
    }
    marked
}

/// Records a Pod that is released to run again, and restarts the Job's time limits.
pub(super) fn count(turn: &mut Turn<'_>, pod: &PodView) {
    if pod.attributed == Some(EndReason::SignaledEarly) {
        turn.warning(SIGNALED, &format!("Pod {}: {SIGNALED_EARLY}", pod.name));
    }
    if pod.result_unknown && turn.is_paused_by_restore() {
        report(
            turn,
            pod,
            PAUSED_BY_RESTORE,
            "the restore has lost its outcome, so it runs again when the Job is resumed",
        );
    }
    // A queued Job lists this among its interruptions.
    let is_drained = pod.disruption.as_ref().is_some_and(|disruption| disruption.reason == api::drain::EVICTION);
    if is_drained && turn.status.queue.is_none() && !pod.node.is_empty() {
        report(turn, pod, EVICTED, &format!("node {} was drained, which used no retry", pod.node));
    }
    let Some(cause) = pod.node_failure.as_ref().filter(|_| pod.is_requeued()) else { return };
    increment(&mut turn.status.restarts.get_or_insert_default().node_failures, pod, &turn.counted.settled());
    restart_limits(turn);
    report(turn, pod, NODE_FAILURE, &format!("{}, which used no retry", cause.message));
}

pub(super) fn restart_limits(turn: &mut Turn<'_>) {
    // Running Pods get their deadlineSignal at the old limit, so a Job that continues past that limit keeps it.
    let keeps_limits = runs_elsewhere(turn.snapshot)
        && (super::continuation::applies_to_job(turn)
            || last_restart(turn).is_some_and(|last| last < turn.snapshot.now));
    let restarts = turn.status.restarts.get_or_insert_default();
    let now = exactly(turn.snapshot.now);
    if !keeps_limits && restarts.node_failure_time != Some(now) {
        restarts.node_failure_time = Some(now);
        if time_limit(turn).is_some() && runs_elsewhere(turn.snapshot) {
            turn.warning("TimeLimitRestarted", LIMIT_RESTARTED);
        }
    }
}

/// A node can also fail under a Pod that is already counted and stopping. If the whole Job waits for that Pod, this costs no time.
pub(super) fn excuse_wait(turn: &mut Turn<'_>, pods: &super::Pods<'_>) {
    let waiting = turn.status.waiting.as_ref().filter(|it| it.pods == 0 && pods.active.is_empty());
    let was_blocked = waiting.is_some_and(|it| [NODE_UNREACHABLE, NODE_NOT_FOUND].contains(&it.reason.as_str()));
    if !was_blocked || limit(turn.snapshot) == Some(0) {
        return;
    }
    if pods.leaving.iter().any(|pod| turn.snapshot.nodes.reasons.contains_key(&pod.node)) {
        turn.defers_limits = true;
    } else {
        turn.status.restarts.get_or_insert_default().node_failure_time = Some(exactly(turn.snapshot.now));
    }
}

/// Adds an event and an incident.
pub(super) fn report(turn: &mut Turn<'_>, pod: &PodView, reason: &str, message: &str) {
    turn.warning(reason, &format!("Pod {}: {message}", pod.name));
    let incident = JobFailure {
        reason: reason.to_owned(),
        message: api::text::line(message, failure::MESSAGE_MAX),
        pods: 1,
        last_pod: pod.name.clone(),
        last_index: pod.index,
        last_node: pod.node.clone(),
        last_time: Some(to_time(turn.snapshot.now)),
        ..JobFailure::default()
    };
    failure::record(&mut turn.status.incidents, incident);
}
