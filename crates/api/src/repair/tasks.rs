//! Repeats or gives up single tasks of an Indexed Job.

use proto::batch_v1::Job;
use proto::raftsman_v1::PlannedRun;

use super::Refusal;
use crate::indexes::{Indexes, is_indexed};
use crate::meta::Object;
use crate::{checkpoint, retry};

/// The annotation with the indexes that a person has given up. The Job controller lists them in `status.skippedIndexes`.
pub const SKIP_ANNOTATION: &str = "raftsman.io/skip-indexes";
/// Bytes of a list of indexes in a request, and of the annotation.
pub const LIST_BYTES_MAX: usize = 64 << 10;

/// Why indexes cannot be selected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("invalid indexes: expected a list such as 3 or 0-9,20, in ascending order and of at most 64 KiB")]
    Syntax,
    #[error("it is not an Indexed Job, so it has no single tasks; use --rerun to repeat it")]
    NotIndexed,
    #[error("its Pods run as one gang, so single ones cannot be repeated, skipped or corrected; use --rerun")]
    Gang,
    #[error("it has only the indexes {0}")]
    OutOfRange(String),
    #[error("index {0} has succeeded, so it cannot be skipped")]
    Succeeded(i32),
    #[error("index {0} cannot be skipped, because this retry repeats it or corrects its row")]
    Both(i32),
    #[error("index {0} is skipped by the sweep that it follows; use --index {0} on that one, which repeats both")]
    SkippedUpstream(i32),
    #[error("no task would remain; to count the whole Job as done, use --accept")]
    NoneLeft,
}

/// Reads a list from a request. It may be empty.
///
/// # Errors
/// If it is malformed or too long.
pub fn parse(text: &str) -> Result<Indexes, Error> {
    match text.len() {
        0 => Ok(Indexes::default()),
        1..=LIST_BYTES_MAX => Indexes::parse(text, i32::MAX).map_err(|_| Error::Syntax),
        _ => Err(Error::Syntax),
    }
}

/// The number of indexes, if the Job has any.
pub fn count(job: &Job) -> Option<i32> {
    job.spec.as_ref().filter(|spec| is_indexed(spec))?.completions
}

/// Checks that the Job has these indexes, and that they can run apart from the others.
///
/// # Errors
/// If not.
pub fn require(job: &Job, indexes: &Indexes) -> Result<(), Error> {
    if indexes.is_empty() {
        return Ok(());
    }
    let all = Indexes::between(0, count(job).ok_or(Error::NotIndexed)?);
    if retry::runs_as_one(job) {
        return Err(Error::Gang);
    }
    if indexes.common(&all) == *indexes { Ok(()) } else { Err(Error::OutOfRange(all.to_string())) }
}

fn without(indexes: &Indexes, removed: &Indexes) -> Indexes {
    indexes.common(&removed.missing(i32::MAX))
}

/// The indexes that have succeeded.
pub fn completed(job: &Job) -> Indexes {
    Indexes::known(job.status.as_ref().map_or("", |status| &status.completed_indexes), i32::MAX)
}

/// The tasks whose files from earlier attempts are no result of this one, because it has not completed them. Empty if a record has
/// lost the list.
pub fn without_result(job: &Job) -> Indexes {
    let completed = completed(job);
    let is_listed = job.status.as_ref().is_some_and(|status| i64::from(status.succeeded) == completed.len());
    count(job).filter(|_| is_listed).map(|count| completed.missing(count)).unwrap_or_default()
}

/// The indexes that the annotation lists.
pub fn given_up(job: &Job) -> Indexes {
    Indexes::known(job.annotation(SKIP_ANNOTATION).unwrap_or_default(), count(job).unwrap_or_default())
}

/// The indexes that the Job skips, by itself or with a sweep that it follows.
pub(super) fn skipped(job: &Job) -> Indexes {
    Indexes::known(job.status.as_ref().map_or("", |status| &status.skipped_indexes), i32::MAX).union(&given_up(job))
}

/// Of the indexes that the sweep `upstream` of a new attempt skips, those that the attempt cannot run.
pub(super) fn passed_on(attempt: &Job, upstream: &Indexes) -> Indexes {
    completed(attempt).missing(count(attempt).unwrap_or_default()).common(upstream)
}

/// Checks that a planned attempt runs the indexes that it is meant to repeat.
///
/// # Errors
/// If a dependency makes it skip one.
pub fn require_repeated(planned: &PlannedRun, repeated: &Indexes) -> Result<(), Error> {
    let skipped = Indexes::known(&planned.skipped_indexes, i32::MAX).common(repeated);
    skipped.iter().next().map_or(Ok(()), |index| Err(Error::SkippedUpstream(index)))
}

/// The indexes that a new attempt will run.
pub(super) fn unfinished(job: &Job) -> Indexes {
    completed(job).union(&given_up(job)).missing(count(job).unwrap_or(1))
}

fn set_given_up(job: &mut Job, indexes: &Indexes) {
    let annotations = &mut job.metadata.get_or_insert_default().annotations;
    annotations.remove(SKIP_ANNOTATION);
    annotations.extend((!indexes.is_empty()).then(|| (SKIP_ANNOTATION.to_owned(), indexes.to_string())));
}

/// Makes a new attempt run these indexes, although it has inherited their success or skips them.
pub(crate) fn repeat(attempt: &mut Job, indexes: &Indexes) {
    let kept = without(&completed(attempt), indexes);
    set_given_up(attempt, &without(&given_up(attempt), indexes));
    let status = attempt.status.get_or_insert_default();
    status.succeeded = i32::try_from(kept.len()).unwrap_or(i32::MAX);
    status.completed_indexes = kept.to_string();
    status.outputs.retain(|output| output.index.is_none_or(|index| !indexes.contains(index)));
}

/// Makes a new attempt complete without these indexes. `repeated` are those that the same request repeats.
///
/// # Errors
/// If one of them has succeeded, or none would remain.
pub fn skip(attempt: &mut Job, indexes: &Indexes, repeated: &Indexes) -> Result<(), Error> {
    if indexes.is_empty() {
        return Ok(());
    }
    require(attempt, indexes)?;
    if let Some(index) = indexes.common(repeated).iter().next() {
        return Err(Error::Both(index));
    }
    if let Some(index) = indexes.common(&completed(attempt)).iter().next() {
        return Err(Error::Succeeded(index));
    }
    let all = given_up(attempt).union(indexes);
    if all.missing(count(attempt).unwrap_or_default()).is_empty() {
        return Err(Error::NoneLeft);
    }
    set_given_up(attempt, &all);
    Ok(())
}

/// Keeps the `restarted` tasks of a new attempt from continuing their checkpoints. A Job has one series for all tasks.
/// `stored` returns the indexes that have checkpoints in a series.
///
/// # Errors
/// If other tasks would lose theirs.
pub fn drop_checkpoints(
    attempt: &mut Job,
    restarted: &Indexes,
    stored: &dyn Fn(&str) -> Indexes,
) -> Result<(), Refusal> {
    let Some(series) = checkpoint::id(attempt).filter(|_| !restarted.is_empty()) else { return Ok(()) };
    let resumed = stored(series).common(&unfinished(attempt));
    let Some(index) = resumed.common(restarted).iter().next() else { return Ok(()) };
    if let Some(other) = without(&resumed, restarted).iter().next() {
        return Err(Refusal::new(
            format!(
                "index {index} of {} must start without its checkpoint, but index {other} needs its own",
                attempt.name()
            ),
            "finish the other tasks first with --skip-index, or add --from-checkpoint none to start all without one",
        ));
    }
    attempt.status.get_or_insert_default().checkpoints = None;
    Ok(())
}
