//! Checkpoints: a directory of a `files` volume that each attempt of a task passes on to the next.

use std::path::Path;

use proto::batch_v1::{Job, JobCheckpoints, JobSpec};
use proto::core_v1::{FilesCheckpoint, PodSpec, PodStatus};
use proto::meta_v1::ObjectMeta;

use crate::meta::Object;
use crate::{condition, files};

/// The Pod condition that says whether an attempt has stored a checkpoint. Its reasons follow.
pub const CONDITION: &str = "raftsman.io/CheckpointStored";
/// The next attempt starts with this Pod's directory.
pub const STORED: &str = "Stored";
/// The same, and the Pod does not count as a failure, because it exited with the checkpoint's `exitCode`.
pub const CONTINUED: &str = crate::why::reason::CONTINUED;
/// The Pod exited with that code, but saved nothing new or has reached `maxContinuations`.
pub const NOT_CONTINUED: &str = crate::why::reason::NOT_CONTINUED;
/// The directory is empty or unchanged.
pub const NOTHING_NEW: &str = "NothingNew";
/// A rank has stored no part of its gang's attempt, because its directory would not match those of its peers.
pub const BEHIND: &str = "Behind";
/// The directory could not be stored.
pub const FAILED: &str = crate::why::reason::CHECKPOINT_FAILED;

/// The attempt has failed right after it resumed, and its task has an older checkpoint left to try.
pub const BAD: &str = "BadCheckpoint";

/// The cluster version from which checkpoints are stored while their task runs, and may exceed 5 GiB.
pub const COPIES_SINCE: u32 = 6;
/// If a Pod has this annotation with the value `true` and is a rank, it also starts with the files of rank 0 that it lacks.
pub const SHARED_ANNOTATION: &str = "raftsman.io/checkpoint-of-rank-0";

/// The annotation of a Pod that its Job has continued with its gang, or past its queue's run time limit.
pub const CONTINUED_ANNOTATION: &str = "raftsman.io/continued";

/// The default of `maxContinuations`.
pub const CONTINUATIONS_DEFAULT: i32 = 100;
/// Its largest value.
pub const CONTINUATIONS_MAX: i32 = 10_000;

/// Keeps the IDs of checkpoints apart from those of results.
const ID_SUFFIX: &str = "-checkpoint";

/// Follows a checkpoint's ID in that of its collected files.
pub const COLLECTED_SUFFIX: &str = ".collected";
/// The warning of results that lack collected files.
pub const INCOMPLETE: &str = "these results may be incomplete: collected files of an earlier attempt could not be restored \
    with its checkpoint; `job download --list` shows what that attempt has left";

/// The checkpoint of the Python executor.
const EXECUTOR: &str = ".raftsman-results";
/// If the executor has created this directory, the rest of its checkpoint is bookkeeping.
pub const EXECUTOR_PROGRESS: &str = ".raftsman-results/progress";
/// The executor passes collected files on by its own rules, unless its only call has saved files here.
pub const EXECUTOR_SINGLE_CALL: &str = ".raftsman-results/progress/single";

/// The executor takes this file for the sign of a SIGKILL. Copies omit it, because a lost node is not the fault of a call.
pub const EXECUTOR_PASS: &str = ".raftsman-results/progress/pass";

/// Whether a checkpoint's path is that of the Python executor.
pub fn is_executor(path: &str) -> bool {
    Path::new(path) == Path::new(EXECUTOR)
}

/// The collected paths that are not part of the checkpoint at `path`.
pub fn collected_beside(path: &str, collected: &[String]) -> Vec<String> {
    let parts = |path| Path::new(".").join(path);
    collected.iter().filter(|other| !parts(other.as_str()).starts_with(parts(path))).cloned().collect()
}

/// What became of the checkpoint of one Pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// [`STORED`].
    Stored,
    /// [`CONTINUED`].
    Continued,
    /// [`NOT_CONTINUED`] with something new.
    BeyondLimit,
    /// [`NOTHING_NEW`].
    NothingNew,
    /// [`NOT_CONTINUED`] without anything new.
    NothingToContinue,
    /// [`BEHIND`].
    Behind,
    /// [`FAILED`].
    Failed,
    /// [`BAD`].
    Bad,
}

impl Outcome {
    const ALL: [Outcome; 8] = [
        Outcome::Stored,
        Outcome::Continued,
        Outcome::BeyondLimit,
        Outcome::NothingNew,
        Outcome::NothingToContinue,
        Outcome::Behind,
        Outcome::Failed,
        Outcome::Bad,
    ];

    /// `None` until the node has reported it.
    pub fn of(status: &PodStatus) -> Option<Outcome> {
        let found = condition::find(&status.conditions, CONDITION)?;
        let is_meant = |it: &Outcome| it.reason() == found.reason && it.has_saved() == (found.status == "True");
        Outcome::ALL.into_iter().find(is_meant)
    }

    /// The reason of the Pod's condition.
    pub fn reason(self) -> &'static str {
        match self {
            Outcome::Stored => STORED,
            Outcome::Continued => CONTINUED,
            Outcome::BeyondLimit | Outcome::NothingToContinue => NOT_CONTINUED,
            Outcome::NothingNew => NOTHING_NEW,
            Outcome::Behind => BEHIND,
            Outcome::Failed => FAILED,
            Outcome::Bad => BAD,
        }
    }

    /// The status of that condition: whether the program has saved something new, and that is stored.
    pub fn has_saved(self) -> bool {
        matches!(self, Outcome::Stored | Outcome::Continued | Outcome::BeyondLimit)
    }

    /// Whether the Pod has exited with the checkpoint's `exitCode`.
    pub fn asks_to_continue(self) -> bool {
        matches!(self, Outcome::Continued | Outcome::BeyondLimit | Outcome::NothingToContinue)
    }
}

/// Whether an attempt has made progress, from the outcomes of its Pods. In a gang, often only one rank saves, but all go back if
/// one cannot store its part.
pub fn made_progress(outcomes: impl IntoIterator<Item = Outcome>, is_gang: bool) -> bool {
    let outcomes = Vec::from_iter(outcomes);
    let lacks_part = outcomes.iter().any(|outcome| matches!(outcome, Outcome::Behind | Outcome::Failed));
    outcomes.iter().any(|outcome| outcome.has_saved()) && !(is_gang && lacks_part)
}

/// Whether the next attempt continues this Pod's work as planned, so that its end is no failure.
pub fn is_continued(meta: &ObjectMeta, status: &PodStatus) -> bool {
    meta.annotations.contains_key(CONTINUED_ANNOTATION) || Outcome::of(status) == Some(Outcome::Continued)
}

/// The Pod's checkpoint. There is at most one.
pub fn of_pod(spec: &PodSpec) -> Option<&FilesCheckpoint> {
    spec.volumes.iter().find_map(|volume| files::source(volume)?.checkpoint.as_ref())
}

/// The checkpoint in a Job's template.
pub fn of_job(spec: &JobSpec) -> Option<&FilesCheckpoint> {
    of_pod(spec.template.as_ref()?.spec.as_ref()?)
}

/// The ID under which the Job's checkpoints are stored.
pub fn id(job: &Job) -> Option<&str> {
    Some(&job.status.as_ref()?.checkpoints.as_ref()?.id)
}

/// Whether a group of bundles holds checkpoints.
pub fn is_id(group: &str) -> bool {
    group.ends_with(ID_SUFFIX)
}

/// The ID of the results of the Job that has started a series of checkpoints.
pub fn results_id_of(id: &str) -> &str {
    id.strip_suffix(ID_SUFFIX).unwrap_or(id)
}

/// The ID of the checkpoints of the Job that has started the results `results_id`.
pub fn id_beside(results_id: &str) -> String {
    format!("{results_id}{ID_SUFFIX}")
}

/// Starts a series of checkpoints for a new Job, unless it is a retry that continues one.
pub fn set_id(job: &mut Job) {
    if job.spec.as_ref().and_then(of_job).is_some() && id(job).is_none() {
        let id = id_beside(job.uid());
        job.status.get_or_insert_default().checkpoints = Some(JobCheckpoints { id, ..JobCheckpoints::default() });
    }
}

/// Tells a new Pod where the checkpoints of its Job are.
pub fn stamp(pod: &mut PodSpec, series: Option<&JobCheckpoints>) {
    let sources = pod.volumes.iter_mut().filter_map(|volume| volume.volume_source.as_mut()?.files.as_mut());
    for checkpoint in sources.filter_map(|source| source.checkpoint.as_mut()) {
        JobCheckpoints { id: checkpoint.id, rewinds: checkpoint.rewinds, attempt: checkpoint.attempt } =
            series.cloned().unwrap_or_default();
        checkpoint.ranks = 0;
    }
}

/// Tells a new Pod that [`stamp`] has given an attempt how many ranks take part in it.
pub fn stamp_ranks(pod: &mut PodSpec, ranks: i32) {
    let sources = pod.volumes.iter_mut().filter_map(|volume| volume.volume_source.as_mut()?.files.as_mut());
    for checkpoint in sources.filter_map(|source| source.checkpoint.as_mut()).filter(|it| it.attempt != 0) {
        checkpoint.ranks = ranks;
    }
}

/// The checkpoint with which the tasks of a retry start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The current one.
    Latest,
    /// The one from which the current one was made.
    Previous,
    /// An empty directory.
    None,
}

/// A retry cannot start from a checkpoint.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no checkpoint to choose: the Job was not run with --checkpoint, or this retry starts over")]
pub struct NoCheckpoints;

/// Applies the user's choice to a retry that has inherited `status.checkpoints`.
///
/// # Errors
/// If it has nothing to choose from.
pub fn start_from(retry: &mut Job, start: Start) -> Result<(), NoCheckpoints> {
    retry.spec.as_ref().and_then(of_job).ok_or(NoCheckpoints)?;
    match (start, &mut retry.status.get_or_insert_default().checkpoints) {
        (Start::None, series) => *series = None,
        (_, None) => return Err(NoCheckpoints),
        (Start::Latest, Some(_)) => {}
        (Start::Previous, Some(series)) => series.rewinds = series.rewinds.saturating_add(1),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Outcome::*;
    use super::*;

    #[test]
    fn a_gang_makes_progress_if_one_rank_saves_and_none_fails_to_store() {
        for (outcomes, alone, in_gang) in [
            (&[][..], false, false),
            (&[NothingNew, NothingToContinue], false, false),
            (&[NothingNew, Stored], true, true),
            (&[Continued, NothingToContinue], true, true),
            (&[Stored, Failed], true, false),
        ] {
            let judged = [false, true].map(|is_gang| made_progress(outcomes.iter().copied(), is_gang));
            assert_eq!(judged, [alone, in_gang], "{outcomes:?}");
        }
    }

    #[test]
    fn paths_within_the_checkpoint_are_not_stored_twice() {
        let collected = ["state", "./state/model", "states/", "results/", "."].map(String::from);
        assert_eq!(collected_beside("state/", &collected), ["states/", "results/", "."]);
    }
}
