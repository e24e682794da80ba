//! Keeps `status.failures`, `status.incidents`, `status.usage` and the condition `UnsentData`. A Pod enters them in the Commit
//! that releases it, and so exactly once.

use api::cause::CauseType;
use api::job_state::JobState;
use api::proto::batch_v1::{JobFailure, JobStatus, JobUsage};
use api::text;
use api::time::{self, to_time};
use api::why::{self, failure, reason};

use super::fate::Ended;
use super::turn::Turn;
use crate::cache::pod_view::PodView;

/// `failed_before`: `status.failed` before this Pod was counted.
pub(super) fn count(turn: &mut Turn<'_>, ended: &Ended<'_>, failed_before: i32) {
    let (pod, now) = (ended.pod, turn.snapshot.now);
    add_usage(turn, pod);
    if let Some(loss) = &pod.data_loss {
        why::unsent_data::record(&mut turn.status, &pod.name, loss, now);
    }
    let Some(judged) = ended.failure() else { return add_incidents(turn, pod, None, false) };
    let cause = cause(&turn.status, pod);
    let limit = turn.spec.backoff_limit.unwrap_or(6);
    let exceeds_limit = failed_before <= limit && turn.counted.failed() > limit && !failure::is_consequence(&cause);
    let is_decisive = judged.loses_index || judged.fails_job.is_some() || exceeds_limit;
    let counts = !judged.ignored && (is_decisive || turn.spec.backoff_limit_per_index.is_none());
    add_incidents(turn, pod, Some(&cause), counts);
    let cause = failure::attribute_to_oom_kill(&turn.snapshot.job, &turn.status, cause);
    let exited = time::opt(&cause.last_time).map(|at| at.min(now));
    let last_time = Some(to_time(pod.finished.filter(|_| pod.is_terminal()).or(exited).unwrap_or(now)));
    let failure = of_pod(pod, JobFailure { ignored: judged.ignored, last_time, ..cause }, is_decisive);
    failure::record(&mut turn.status.failures, failure);
}

/// For a Pod that is stopped without a result, as by a suspension.
pub(super) fn release_uncounted(turn: &mut Turn<'_>, pod: &PodView) {
    add_usage(turn, pod);
    add_incidents(turn, pod, None, false);
}

/// Adds what Pods have reported after their release. Repeating it changes nothing.
pub(super) fn add_stopped(turn: &mut Turn<'_>) {
    let is_known = turn.status.incidents.iter().any(|it| it.reason == api::checkpoint::FAILED);
    if let Some(pod) = turn.snapshot.stopped_with_incident.as_ref().filter(|_| !is_known) {
        add_incidents(turn, pod, None, false);
    }
    let peak_memory_bytes = turn.snapshot.stopped_peak;
    if peak_memory_bytes > 0 {
        let usage = JobUsage { peak_memory_bytes, cpu_milliseconds: 0, incomplete: true };
        why::usage::add(turn.status.usage.get_or_insert_default(), &usage);
    }
}

/// The whole Job is preempted, which does not count as a failure.
pub(super) fn add_preemption(turn: &mut Turn<'_>, message: &str) {
    let (reason, message) = (reason::PREEMPTED.to_owned(), text::line(message, failure::MESSAGE_MAX));
    let last_time = Some(to_time(turn.snapshot.now));
    let preemption = JobFailure { reason, message, pods: 1, last_time, ..JobFailure::default() };
    failure::record(&mut turn.status.incidents, preemption);
}

fn add_usage(turn: &mut Turn<'_>, pod: &PodView) {
    if pod.usage != JobUsage::default() {
        why::usage::add(turn.status.usage.get_or_insert_default(), &pod.usage);
    }
}

/// `cause` is left out, because `status.failures` has it. `counts`: the Pod's failure counts towards that of the Job.
fn add_incidents(turn: &mut Turn<'_>, pod: &PodView, cause: Option<&JobFailure>, counts: bool) {
    // The exit of a rank that continues with its gang is no fault, whether or not that rank has saved.
    let is_continued = turn.continues_gang && pod.checkpoint == Some(api::checkpoint::Outcome::NothingToContinue);
    let is_excused = is_continued || (pod.result_unknown && turn.is_paused_by_restore());
    let is_news = |incident: &&JobFailure| !is_excused && cause.is_none_or(|cause| !failure::is_same(incident, cause));
    // A task that grows runs again, also if the exit code of its kill could not continue it.
    let is_accurate =
        |incident: &&JobFailure| !(pod.is_outgrown() && incident.reason == api::checkpoint::NOT_CONTINUED);
    for incident in pod.incidents.iter().filter(is_news).filter(is_accurate) {
        let incident = of_pod(pod, incident.clone(), counts);
        failure::record(&mut turn.status.incidents, incident);
    }
}

fn of_pod(pod: &PodView, cause: JobFailure, is_decisive: bool) -> JobFailure {
    JobFailure {
        pods: 1,
        decisive_pods: is_decisive.into(),
        last_pod: pod.name.to_string(),
        last_index: pod.index,
        last_node: pod.node.clone(),
        ..cause
    }
}

/// Why a Pod counts as failed.
pub(super) fn cause(status: &JobStatus, pod: &PodView) -> JobFailure {
    let only = |reason: &str| JobFailure { reason: reason.to_owned(), ..JobFailure::default() };
    let has_ended = pod.is_terminal() || pod.deletion.is_some();
    let job_failure = JobState::Failing.condition(status).map_or("", |condition| &condition.reason);
    // The restarts of a container that runs again are what exceeds the backoffLimit.
    let counts_restarts = job_failure == "BackoffLimitExceeded";
    match pod.failure.as_deref() {
        Some(failure) if has_ended || !failure.is_past || counts_restarts => failure.cause.clone(),
        _ if pod.deletion.is_some() => only(reason::DELETED),
        _ if has_ended => only(reason::ERROR),
        // The Job is failing and stops this Pod, which is counted before it exits.
        _ if job_failure == reason::DEADLINE_EXCEEDED => {
            JobFailure { causes: vec![CauseType::JobDeadline.into()], ..only(reason::DEADLINE_EXCEEDED) }
        }
        _ => only(reason::STOPPED),
    }
}
