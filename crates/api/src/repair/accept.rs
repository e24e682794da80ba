//! Accepts a failed Job whose work a person has done by hand: its new attempt succeeds without a Pod.

use proto::batch_v1::{Job, JobDependency};

use super::{Refusal, tasks};
use crate::dependency::{self, FAILED};
use crate::indexes::Indexes;
use crate::job_state::JobState;
use crate::meta::{self, Object};
use crate::time::Instant;
use crate::why::reason;
use crate::{condition, files, job_record, retry, text};

/// Bytes of the reason.
pub const REASON_BYTES_MAX: usize = 300;
/// Bytes of the user's name in the message.
const USER_BYTES_MAX: usize = 80;

/// The reason is not acceptable.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the reason for accepting a Job must be one line of at most {REASON_BYTES_MAX} bytes")]
pub struct InvalidReason;

/// # Errors
/// If the reason is blank, too long or not printable.
pub fn validate(reason: &str) -> Result<(), InvalidReason> {
    let is_valid = !reason.trim().is_empty() && reason.len() <= REASON_BYTES_MAX && !reason.contains(char::is_control);
    if is_valid { Ok(()) } else { Err(InvalidReason) }
}

/// Checks that no dependent needs what `attempt` has not made. A dependent may be the next run of a CronJob.
/// `stored` returns the indexes that have files under an ID.
///
/// # Errors
/// If one mounts its files or names its outputs, or if a repeated task still has its earlier files.
pub fn check<'a>(
    attempt: &Job,
    dependents: impl IntoIterator<Item = &'a Job>,
    stored: &dyn Fn(&str) -> Indexes,
) -> Result<(), Refusal> {
    let name = retry::known_as(attempt);
    let expected = tasks::given_up(attempt).missing(tasks::count(attempt).unwrap_or(1));
    let with_files = files::results_id(attempt).map(stored).unwrap_or_default();
    if let Some(index) = with_files.common(&expected).common(&tasks::without_result(attempt)).iter().next() {
        return Err(Refusal::new(
            format!(
                "index {index} of {name} was repeated, and the files of its earlier attempt would count as its result"
            ),
            "fix and retry it, or give up the task with --skip-index",
        ));
    }
    let has_files = with_files.common(&expected) == expected;
    let lacks_files = attempt.spec.as_ref().is_some_and(files::collects) && !has_files;
    let lacks_outputs = !tasks::unfinished(attempt).is_empty();
    let reads_it = |on: &JobDependency| {
        let is_next_run = on.name.is_empty() && job_record::cron_job(attempt) == Some(&on.cron_job);
        (on.name == name || is_next_run) && on.condition != FAILED
    };
    for dependent in dependents {
        let Some(on) = dependency::of(dependent).into_iter().find(reads_it) else { continue };
        let who = match dependent.name() {
            "" => format!("CronJob {}", job_record::cron_job(dependent).unwrap_or_default()),
            _ => retry::known_as(dependent).to_owned(),
        };
        let skip = if tasks::count(attempt).is_some() { ", give up the failed tasks with --skip-index" } else { "" };
        if lacks_files && on.files != Some(false) {
            return Err(Refusal::new(
                format!("{who} needs the files that {name} collects, and they are missing"),
                format!("fix and retry it{skip}, or set `files: false` in the dependsOn of {who}"),
            ));
        }
        if lacks_outputs && dependent.spec.as_ref().is_some_and(|spec| dependency::uses_outputs(spec, &on)) {
            let variable = dependency::output_variable(&on);
            return Err(Refusal::new(
                format!("{who} uses {variable}, which is missing"),
                format!("fix and retry {name}{skip}"),
            ));
        }
    }
    Ok(())
}

/// Checks that the dependents of an accepted `attempt` would not overtake the Jobs that it depends on.
pub(super) fn check_upstream(attempt: &Job, upstream: &retry::Current) -> Result<(), Refusal> {
    let dependencies = dependency::of(attempt);
    let mut parents = dependencies.iter().filter_map(|on| upstream.get(&on.name));
    let Some(parent) = parents.find(|parent| !JobState::of(parent).is_finished()) else { return Ok(()) };
    Err(Refusal::new(
        format!("{} depends on {}, which has not finished", retry::known_as(attempt), parent.name()),
        "accept it when that Job has finished",
    ))
}

/// Decides that a new attempt succeeds. All its tasks count as done, so a later dependent that mounts missing files fails.
pub fn apply(attempt: &mut Job, user: &str, why: &str, now: Instant) {
    let done = tasks::count(attempt).map(|count| tasks::given_up(attempt).missing(count));
    let completions = attempt.spec.as_ref().and_then(|spec| spec.completions).unwrap_or(1);
    let status = attempt.status.get_or_insert_default();
    status.succeeded = done.as_ref().map_or(completions, |done| i32::try_from(done.len()).unwrap_or(i32::MAX));
    status.completed_indexes = done.unwrap_or_default().to_string();
    let message = format!("accepted by {}: {}", text::printable(meta::cut(user, USER_BYTES_MAX)), why.trim());
    let accepted = condition::job(JobState::Succeeding.word(), true, reason::ACCEPTED, &message, now);
    condition::set(&mut status.conditions, accepted, now);
}
