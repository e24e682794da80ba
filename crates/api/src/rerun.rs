//! The attempts of a rerun, and what it means to cancel one before it has started.
//!
//! Such an attempt is *withdrawn*. It has touched nothing, so it is no failure: no handler runs, and its name means the earlier
//! attempt again. Only the attempts of the same rerun that wait for it are withdrawn too.

use proto::batch_v1::Job;

use crate::cause::{CauseType, Diagnosed, Diagnosis};
use crate::job_state::JobState;
use crate::meta::Object;

/// The cluster version from which all controllers know withdrawn attempts.
pub const SINCE: u32 = 5;
/// The annotation that identifies the rerun to which an attempt belongs.
pub const ANNOTATION: &str = "raftsman.io/rerun";

/// Makes a new attempt part of the rerun `id`.
pub fn mark(job: &mut Job, id: &str) {
    job.metadata.get_or_insert_default().annotations.insert(ANNOTATION.to_owned(), id.to_owned());
}

/// Whether the attempt after `previous` belongs to the rerun that creates it. One that replaces a waiting Job of no rerun does
/// not: that work was due anyway, and cancelling the rerun must not lose it.
pub fn takes_over(previous: &Job) -> bool {
    JobState::of(previous).is_finished() || !is_untouched(previous) || previous.annotation(ANNOTATION).is_some()
}

/// Whether the Job has failed or is still working, so that its handlers must run even if its rerun is cancelled.
pub fn needs_handlers(job: &Job) -> bool {
    match JobState::of(job).is_finished() {
        true => crate::verdict::has_failed(job),
        false => !is_withdrawn(job) && !is_untouched(job),
    }
}

/// Whether the Job has never had a Pod. A suspension or an eviction clears the start time of one that had, and a retry inherits
/// successes.
pub fn is_untouched(job: &Job) -> bool {
    job.status.as_ref().is_none_or(|status| {
        let was_evicted = status.queue.as_ref().is_some_and(|queue| queue.evictions > 0);
        let has_pods = status.active > 0 || status.failed > 0 || status.terminating > Some(0) || status.usage.is_some();
        status.start_time.is_none() && !has_pods && !was_evicted && status.earlier_run_seconds == 0
    })
}

/// Whether cancelling the Job now would withdraw it.
pub fn can_withdraw(job: &Job) -> bool {
    job.annotation(ANNOTATION).is_some() && is_untouched(job)
}

/// Why a withdrawn attempt has ended.
pub fn diagnosis(message: impl Into<String>) -> Diagnosis {
    Diagnosis::new(message, CauseType::Withdrawn)
}

/// Whether the Job, or the Job of a record, was withdrawn.
pub fn is_withdrawn(job: &Job) -> bool {
    let Some(status) = &job.status else { return false };
    let end = JobState::Failed.condition(status).or_else(|| JobState::Failing.condition(status));
    end.is_some_and(|end| end.diagnosis().has(CauseType::Withdrawn))
}

/// Whether `dependent` is withdrawn along with `attempt`, which is the latest attempt of one of its dependencies.
pub fn withdraws(attempt: &Job, dependent: &Job) -> bool {
    can_withdraw(dependent)
        && attempt.annotation(ANNOTATION) == dependent.annotation(ANNOTATION)
        && is_withdrawn(attempt)
}

/// `dependent` as a Job of no rerun, if one of its `parents` would withdraw it although it has to handle another. Its dependency on
/// the withdrawn attempt then means the earlier one.
pub fn as_spared_handler<'a>(dependent: &Job, parents: impl Fn(&str) -> Option<&'a Job>) -> Option<Job> {
    let rerun = dependent.annotation(ANNOTATION)?;
    let dependencies = crate::dependency::of(dependent);
    let is_withdrawn =
        dependencies.iter().filter_map(|on| parents(&on.name)).any(|parent| withdraws(parent, dependent));
    let mut handled =
        dependencies.iter().filter(|on| crate::dependency::is_handler(on)).filter_map(|on| parents(&on.name));
    if !is_withdrawn || !handled.any(|parent| parent.annotation(ANNOTATION) == Some(rerun) && needs_handlers(parent)) {
        return None;
    }
    let mut handler = dependent.clone();
    handler.metadata.get_or_insert_default().annotations.remove(ANNOTATION);
    Some(handler)
}
