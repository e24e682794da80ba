//! Why a Pod waits for its files or has failed because of them, and what to do.

use proto::batch_v1::{Job, JobFailure, JobStatus, JobWaiting};
use proto::core_v1::{PodCondition, PodStatus};

use super::failure::MESSAGE_MAX;
use super::{Finding, RESUBMIT};
use crate::advice::Command;
use crate::cause::CauseType::*;
use crate::cause::{Diagnosed, Diagnosis};
use crate::files::{STORED_CONDITION, STORING};
use crate::job_state::JobState;
use crate::meta::Object;
use crate::{checkpoint, condition, text, time};

/// Starts the message of a transfer that has the cause `TransferRetrying`.
pub const RETRYING: &str = "retrying: ";

/// The condition of a Pod whose containers have exited, while its node stores its results or its checkpoint.
pub fn storing(status: &PodStatus) -> Option<&PodCondition> {
    // A rank of a gang stores its checkpoint after its results.
    let mut found = [STORED_CONDITION, checkpoint::CONDITION].into_iter();
    found.find_map(|kind| condition::find(&status.conditions, kind).filter(|stored| stored.reason == STORING))
}

/// The wait of a failing Job for its last files, unless that wait had begun before and so may explain the failure.
pub fn late_wait(status: &JobStatus) -> Option<&JobWaiting> {
    let failing_since = time::opt(&JobState::Failing.condition(status)?.last_transition_time);
    status.waiting.as_ref().filter(|waiting| waiting.reason == STORING && time::opt(&waiting.since) >= failing_since)
}

/// Puts a wait for files before what else is known of a Job that is failing, suspended or evicted.
pub(super) fn add_storing(job: &Job, found: Finding) -> Finding {
    let waiting = job.status.as_ref().and_then(|status| match JobState::Failing.condition(status) {
        Some(_) => late_wait(status).filter(|_| !JobState::of(job).is_finished()),
        None => status.waiting.as_ref(),
    });
    let Some(waiting) = waiting.filter(|waiting| waiting.reason == STORING && found.reason != STORING) else {
        return found;
    };
    let why = waiting.diagnosis();
    let line = storing_line(&why.message);
    let next_step = storing_step(job, &why);
    if found.line.is_empty() {
        return Finding::new(STORING, line, next_step).because(&why);
    }
    let next_step = format!("{next_step} {}", found.next_step);
    Finding { line: format!("{line}; {}", found.line), next_step, ..found }.because(&why)
}

pub(super) fn storing_line(message: &str) -> String {
    format!("waits for its results to be stored: {message}")
}

/// What became of the Pod's checkpoint, if its Job should show that.
pub fn checkpoint_incident(status: &PodStatus) -> Option<JobFailure> {
    let PodCondition { reason, message, causes, .. } =
        condition::find(&status.conditions, checkpoint::CONDITION)?.clone();
    let is_notable = [checkpoint::CONTINUED, checkpoint::NOT_CONTINUED, checkpoint::FAILED, checkpoint::BAD]
        .contains(&reason.as_str());
    is_notable.then(|| JobFailure {
        reason,
        message: text::line(&message, MESSAGE_MAX),
        causes,
        ..JobFailure::default()
    })
}

/// For a transfer in either direction.
pub(super) fn transfer_step(job: &Job, why: &Diagnosis) -> String {
    if why.has(TransferRetrying) {
        format!("{} The node keeps trying.", remedy(job, why))
    } else {
        "It continues by itself when the transfer is complete.".to_owned()
    }
}

pub(super) fn storing_step(job: &Job, why: &Diagnosis) -> String {
    let step = transfer_step(job, why);
    if why.has(TransferRetrying) && job.spec.as_ref().is_some_and(crate::files::collects) {
        format!("{step} It keeps the results of a finished task, which {} gets.", rescue(job))
    } else {
        step
    }
}

fn rescue(job: &Job) -> Command {
    Command::on("raftsman job download", job.name(), job.namespace()).words("--rescue")
}

fn list(job: &Job) -> Command {
    Command::within("raftsman files list", job.namespace())
}

fn remedy(job: &Job, why: &Diagnosis) -> String {
    if why.has(NodeDiskFull) {
        return "Free disk space on the Pod's node.".to_owned();
    }
    format!(
        "If there is no room, delete files (see {}), or have an administrator raise the limit. Otherwise check the \
         servers: `raftsman status`.",
        list(job)
    )
}

pub(super) fn unavailable_step(job: &Job, why: &Diagnosis) -> String {
    if why.has(ResultMissing) {
        format!("Run the Job that it depends on again, {RESUBMIT}.")
    } else if why.has(CheckpointMissing) {
        let retry = |start| {
            Command::on("raftsman job retry", job.name(), job.namespace()).words("--from-checkpoint").words(start)
        };
        format!("Go back one checkpoint with {}, or start without one: {}.", retry("previous"), retry("none"))
    } else if why.has(InvalidParameters) {
        "Submit the Job again with a table that has a valid row for every index; `raftsman job run --each-row` makes one."
            .to_owned()
    } else if why.has(FilesLost) {
        "Another attempt fetches the files again.".to_owned()
    } else {
        format!("Upload the files again {RESUBMIT}. {} shows what is stored.", list(job))
    }
}

/// Adds the command that gets the files which were not stored, if the node has them.
fn with_rescue(job: &Job, why: &Diagnosis, step: String) -> String {
    if why.has_any(&[FilesLost, SimulatedNode, crate::cause::CauseType::NodeDisk]) {
        return step;
    }
    format!("The node keeps the task's directory: get it with {}. {step}", rescue(job))
}

pub(super) fn checkpoint_step(job: &Job, why: &Diagnosis) -> String {
    let step = "The previous checkpoint, if there is one, stays current.";
    with_rescue(
        job,
        why,
        if why.has(TransferStalled) { format!("{step} {}", remedy(job, why)) } else { step.to_owned() },
    )
}

pub(super) fn collect_step(job: &Job, why: &Diagnosis) -> String {
    with_rescue(job, why, collect_remedy(job, why))
}

fn collect_remedy(job: &Job, why: &Diagnosis) -> String {
    let partial = Command::on("raftsman job download", job.name(), job.namespace()).words("--partial");
    if why.has(CollectPath) {
        "Make the program write that path inside the volume; only a new Job or template can correct --collect."
            .to_owned()
    } else if why.has(FilesLost) {
        "The task has to run again.".to_owned()
    } else if why.has(SimulatedNode) {
        "Run the Job on a node with real containers.".to_owned()
    } else if why.has(FilesTooLarge) {
        format!(
            "Collect less, or have an administrator raise that limit. The node then stores the files for {partial}."
        )
    } else if why.has(TransferStalled) {
        format!("{} The node then stores the files for {partial}.", remedy(job, why))
    } else {
        "Keep each task's results within 5 GiB and 200,000 files, and write larger ones to a claim: see `raftsman volume \
         create --help`."
            .to_owned()
    }
}
