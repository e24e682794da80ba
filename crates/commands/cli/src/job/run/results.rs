//! What `job run` says about the collected files of a Job that has ended.

use api::advice::Command;
use api::job_state::JobState;
use api::meta::Object;
use proto::batch_v1::Job;
use proto::core_v1::Pod;

use super::waiting::pods_of;
use crate::connection::Session;
use crate::files::download;
use crate::workload::delivery::report;

/// The Pods of a larger array are costly to list, so its first index stands for all.
const TASKS_MAX: i32 = 1_000;

/// Prints the nodes' warnings, such as that a collected directory is empty, and the command that downloads the files.
pub async fn announce(session: &Session, job: &Job) {
    let (state, Some(spec), Some(status)) = (JobState::of(job), &job.spec, &job.status) else { return };
    if state.is_finished() && state != JobState::Complete && download::needs_rescue(job) {
        let rescue = Command::new("raftsman job download").arg(job.name()).words("--rescue");
        report("raftsman", &format!("the node keeps what it could not store; get it with {rescue}"));
    }
    if state.is_finished() && state != JobState::Complete && status.checkpoints.is_some() {
        let download = Command::new("raftsman job download").arg(job.name()).words("--checkpoint");
        report("raftsman", &format!("get its checkpoint, if it saved one, with {download}"));
    }
    if !api::files::collects(spec) || !state.is_finished() || status.succeeded + status.failed == 0 {
        return;
    }
    let mut succeeded = pods_of(job, "Succeeded");
    if status.succeeded > TASKS_MAX {
        succeeded.label_selector += &format!(",{}=0", api::indexes::INDEX);
    }
    let pods = session.client.list::<Pod>(succeeded).await.map(|page| page.items).unwrap_or_default();
    download::warn(pods.iter().filter_map(|pod| {
        let stored = api::condition::find(&pod.status.as_ref()?.conditions, api::files::STORED_CONDITION)?;
        Some((stored.message.as_str(), pod.name()))
    }));
    let (what, partial) =
        if state == JobState::Complete { ("the results", "") } else { ("any files that were written", "--partial") };
    let download = Command::new("raftsman job download").arg(job.name()).words(partial);
    report("raftsman", &format!("get {what} with {download}"));
}
