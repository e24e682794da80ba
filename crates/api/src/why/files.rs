//! Why a Pod waits for its files or has failed because of them, and what to do.

use proto::batch_v1::Job;
use proto::core_v1::{PodCondition, PodStatus};

use super::RESUBMIT;
use crate::condition;
use crate::files::{STORED_CONDITION, STORING};
use crate::meta::Object;

/// Starts the message of a transfer that has met a problem. Any other message shows progress.
pub const RETRYING: &str = "retrying: ";

/// The condition of a Pod whose containers have succeeded, while its node stores the results.
pub fn storing(status: &PodStatus) -> Option<&PodCondition> {
    condition::find(&status.conditions, STORED_CONDITION).filter(|stored| stored.reason == STORING)
}

/// For a transfer in either direction.
pub(super) fn transfer_step(job: &Job, message: &str) -> String {
    if message.starts_with(RETRYING) {
        format!("{} The node keeps trying.", remedy(job, message))
    } else {
        "It continues by itself when the transfer is complete.".to_owned()
    }
}

fn remedy(job: &Job, message: &str) -> String {
    if message.contains("node's disk") || message.contains("disk is nearly full") || message.contains("os error 28") {
        return "Free disk space on the Pod's node.".to_owned();
    }
    format!(
        "If there is no room, delete files (see `raftsman files list -n {}`), or have an administrator raise the limit. \
         Otherwise check the servers: `raftsman status`.",
        job.namespace()
    )
}

pub(super) fn unavailable_step(job: &Job, message: &str) -> String {
    if message.contains("has no result") {
        format!("Run the Job that it depends on again, {RESUBMIT}.")
    } else if message.contains("node no longer has") {
        "Another attempt fetches the files again.".to_owned()
    } else {
        format!("Upload the files again {RESUBMIT}. `raftsman files list -n {}` shows what is stored.", job.namespace())
    }
}

pub(super) fn collect_step(job: &Job, message: &str) -> String {
    let partial = format!("`raftsman job download {} -n {} --partial`", job.name(), job.namespace());
    if message.contains("the collected path") {
        format!(
            "Make the program write that path inside the volume, or correct --collect. For the other files: {partial}."
        )
    } else if message.contains("node no longer has") {
        "The task has to run again.".to_owned()
    } else if message.contains("simulated node") {
        "Run the Job on a node with real containers.".to_owned()
    } else if message.contains("could be stored") {
        format!("{} The node then stores the files for {partial}.", remedy(job, message))
    } else {
        "Keep each task's results within 5 GiB and 200,000 files, and write larger ones to a claim: see `raftsman volume \
         create --help`."
            .to_owned()
    }
}
