//! Keeps `status.failures`, `status.usage` and the condition `UnsentData`. A Pod enters them in the Commit that counts it, and so
//! exactly once.

use api::job_state::JobState;
use api::proto::batch_v1::{JobFailure, JobStatus, JobUsage};
use api::time::{Instant, to_time};
use api::why::{self, reason};

use super::fate::Ended;
use crate::cache::pod_view::PodView;

/// The cluster version from which Jobs store `status.waiting`, `status.failures` and `status.usage`.
pub(super) const SINCE: u32 = 2;

pub(super) fn count(status: &mut JobStatus, ended: &Ended<'_>, now: Instant) {
    let pod = ended.pod;
    if pod.usage != JobUsage::default() {
        why::pod::add_usage(status.usage.get_or_insert_default(), &pod.usage);
    }
    if let Some(loss) = &pod.data_loss {
        why::unsent_data::record(status, &pod.name, loss, now);
    }
    let Some(failure) = ended.failure() else { return };
    let failure = JobFailure {
        pods: 1,
        ignored: failure.ignored,
        last_pod: pod.name.to_string(),
        last_node: pod.node.clone(),
        last_time: Some(to_time(pod.finished.filter(|_| pod.is_terminal()).unwrap_or(now))),
        ..cause(status, pod)
    };
    why::failure::record(&mut status.failures, failure);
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
        _ if job_failure == reason::DEADLINE_EXCEEDED => only(reason::DEADLINE_EXCEEDED),
        _ => only(reason::STOPPED),
    }
}
