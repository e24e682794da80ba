//! Checkpoints: a directory of a `files` volume that each attempt of a task passes on to the next.

use proto::batch_v1::{Job, JobCheckpoints, JobSpec};
use proto::core_v1::{FilesCheckpoint, PodSpec};

use crate::files;
use crate::meta::Object;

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
/// The directory could not be stored.
pub const FAILED: &str = crate::why::reason::CHECKPOINT_FAILED;

/// The default of `maxContinuations`.
pub const CONTINUATIONS_DEFAULT: i32 = 100;
/// Its largest value.
pub const CONTINUATIONS_MAX: i32 = 10_000;

/// Keeps the IDs of checkpoints apart from those of results.
const ID_SUFFIX: &str = "-checkpoint";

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

/// Starts a series of checkpoints for a new Job, unless it is a retry that continues one.
pub fn set_id(job: &mut Job) {
    if job.spec.as_ref().and_then(of_job).is_some() && id(job).is_none() {
        let id = format!("{}{ID_SUFFIX}", job.uid());
        job.status.get_or_insert_default().checkpoints = Some(JobCheckpoints { id, rewinds: 0 });
    }
}

/// Tells a new Pod where the checkpoints of its Job are.
pub fn stamp(pod: &mut PodSpec, series: Option<&JobCheckpoints>) {
    let sources = pod.volumes.iter_mut().filter_map(|volume| volume.volume_source.as_mut()?.files.as_mut());
    for checkpoint in sources.filter_map(|source| source.checkpoint.as_mut()) {
        JobCheckpoints { id: checkpoint.id, rewinds: checkpoint.rewinds } = series.cloned().unwrap_or_default();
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
