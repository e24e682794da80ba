//! The attempts of a rerun, and what it means to cancel one before it has started.
//!
//! Such an attempt is *withdrawn*. It has touched nothing, so it is no failure: no handler runs, and its name means the earlier
//! attempt again. Only the attempts of the same rerun that wait for it are withdrawn too.

use chrono::TimeDelta;
use proto::batch_v1::{Job, JobDependency};

use crate::cause::{CauseType, Diagnosed, Diagnosis};
use crate::job_state::{JobState, ended_at};
use crate::meta::Object;
use crate::why::reason;
use crate::{dependency, time};

/// The annotation that identifies the rerun to which an attempt belongs.
pub const ANNOTATION: &str = "raftsman.io/rerun";
/// The annotation of an attempt that replaces one that was waiting: the time after which the first of them was created.
pub(crate) const WAITING_SINCE: &str = "raftsman.io/waiting-since";

/// Makes a new attempt part of the rerun `id`.
pub fn mark(job: &mut Job, id: &str) {
    job.metadata.get_or_insert_default().annotations.insert(ANNOTATION.to_owned(), id.to_owned());
}

/// Whether the Job is an attempt of a rerun.
pub fn is_attempt(job: &Job) -> bool {
    job.annotation(ANNOTATION).is_some()
}

/// Whether the attempt after `previous` belongs to the rerun that creates it. One that replaces a waiting Job of no rerun does
/// not: that work was due anyway, and cancelling the rerun must not lose it.
pub fn takes_over(previous: &Job) -> bool {
    JobState::of(previous).is_finished() || !is_untouched(previous) || is_attempt(previous)
}

/// Whether the dependent that waits `on` this Job is a handler that must run even if its rerun is cancelled: the Job has failed or
/// is still working, or it has run and the handler cleans up after any result.
pub fn needs_handler(job: &Job, on: &JobDependency) -> bool {
    if !dependency::is_handler(on) || is_withdrawn(job) {
        return false;
    }
    match JobState::of(job) {
        JobState::Complete => on.condition == dependency::FINISHED,
        JobState::Failed => crate::verdict::has_failed(job),
        _ => !is_untouched(job),
    }
}

/// Lets a new attempt of a rerun answer for the same upstream attempts as `previous`, if that was still waiting for its turn.
pub(crate) fn inherit_wait(new: &mut Job, previous: &Job) {
    if JobState::of(previous).is_finished() || !is_untouched(previous) {
        return;
    }
    // Times have whole seconds.
    let created = previous.created_at().map(|created| time::rfc3339(created - TimeDelta::seconds(1)));
    let since = previous.annotation(WAITING_SINCE).map(str::to_owned).or(created);
    new.metadata.get_or_insert_default().annotations.extend(since.map(|since| (WAITING_SINCE.to_owned(), since)));
}

/// Whether `attempt` has done work since `dependent` began to wait. The dependent then answers for it, even if a later attempt is
/// withdrawn.
pub fn has_run_since(attempt: &Job, dependent: &Job) -> bool {
    let since = dependent.annotation(WAITING_SINCE).and_then(time::parse_rfc3339).or(dependent.created_at());
    let is_recent = ended_at(attempt).is_none_or(|ended| Some(ended) > since);
    is_recent && !is_withdrawn(attempt) && !is_untouched(attempt)
}

/// Whether the Job has never had a Pod. A suspension or an eviction clears the start time of one that had, and a retry inherits
/// successes. A Job whose Pods are all rejected has a start time.
pub fn is_untouched(job: &Job) -> bool {
    job.status.as_ref().is_none_or(|status| {
        let was_evicted = status.queue.as_ref().is_some_and(|queue| queue.evictions > 0);
        let has_pods = status.active > 0 || status.failed > 0 || status.terminating > Some(0) || status.usage.is_some();
        let is_rejected = status.waiting.as_ref().is_some_and(|waiting| waiting.reason == reason::FAILED_CREATE)
            && status.incidents.is_empty()
            && status.uncounted_terminated_pods.as_ref().is_none_or(|pods| *pods == Default::default());
        (status.start_time.is_none() || is_rejected) && !has_pods && !was_evicted && status.earlier_run_seconds == 0
    })
}

/// Whether the Job has a start time, but all its Pods were rejected. A repair replaces it like one that has not started.
pub fn is_rejected(job: &Job) -> bool {
    job.status.as_ref().is_some_and(|status| status.start_time.is_some()) && is_untouched(job)
}

/// Whether cancelling the Job now would withdraw it.
pub fn can_withdraw(job: &Job) -> bool {
    is_attempt(job) && is_untouched(job)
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
    let dependencies = dependency::of(dependent);
    let is_withdrawn =
        dependencies.iter().filter_map(|on| parents(&on.name)).any(|parent| withdraws(parent, dependent));
    let is_own = |parent: &Job| parent.annotation(ANNOTATION) == Some(rerun) || has_run_since(parent, dependent);
    let is_needed =
        |on: &JobDependency| parents(&on.name).is_some_and(|parent| is_own(parent) && needs_handler(parent, on));
    if !is_withdrawn || !dependencies.iter().any(is_needed) {
        return None;
    }
    let mut handler = dependent.clone();
    handler.metadata.get_or_insert_default().annotations.remove(ANNOTATION);
    Some(handler)
}
