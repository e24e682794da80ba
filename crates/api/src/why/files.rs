//! Why a Pod waits for its files or has failed because of them, and what to do.

use proto::batch_v1::Job;
use proto::core_v1::{PodCondition, PodStatus};

use super::RESUBMIT;
use crate::advice::Command;
use crate::cause::CauseType::*;
use crate::cause::Diagnosis;
use crate::condition;
use crate::files::{STORED_CONDITION, STORING};
use crate::meta::Object;

/// Starts the message of a transfer that has the cause `TransferRetrying`.
pub const RETRYING: &str = "retrying: ";

/// The condition of a Pod whose containers have succeeded, while its node stores the results.
pub fn storing(status: &PodStatus) -> Option<&PodCondition> {
    condition::find(&status.conditions, STORED_CONDITION).filter(|stored| stored.reason == STORING)
}

/// For a transfer in either direction.
pub(super) fn transfer_step(job: &Job, why: &Diagnosis) -> String {
    if why.has(TransferRetrying) {
        format!("{} The node keeps trying.", remedy(job, why))
    } else {
        "It continues by itself when the transfer is complete.".to_owned()
    }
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
    } else if why.has(FilesLost) {
        "Another attempt fetches the files again.".to_owned()
    } else {
        format!("Upload the files again {RESUBMIT}. {} shows what is stored.", list(job))
    }
}

pub(super) fn collect_step(job: &Job, why: &Diagnosis) -> String {
    let partial = Command::on("raftsman job download", job.name(), job.namespace()).words("--partial");
    if why.has(CollectPath) {
        format!(
            "Make the program write that path inside the volume, or correct --collect. For the other files: {partial}."
        )
    } else if why.has(FilesLost) {
        "The task has to run again.".to_owned()
    } else if why.has(SimulatedNode) {
        "Run the Job on a node with real containers.".to_owned()
    } else if why.has(TransferStalled) {
        format!("{} The node then stores the files for {partial}.", remedy(job, why))
    } else {
        "Keep each task's results within 5 GiB and 200,000 files, and write larger ones to a claim: see `raftsman volume \
         create --help`."
            .to_owned()
    }
}
