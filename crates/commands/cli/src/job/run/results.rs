//! What `job run` says about the collected files of a Job that has ended.

use std::collections::BTreeMap;

use api::advice::Command;
use api::job_state::JobState;
use api::meta::Object;
use proto::batch_v1::Job;
use proto::core_v1::Pod;

use super::waiting::pods_of;
use crate::connection::Session;
use crate::workload::delivery::report;

/// The Pods of a larger array are costly to list, so its first index stands for all.
const TASKS_MAX: i32 = 1_000;
const WARNINGS_MAX: usize = 5;

/// Prints the nodes' warnings, such as that a collected directory is empty, and the command that downloads the files.
pub async fn announce(session: &Session, job: &Job) {
    let (state, Some(spec), Some(status)) = (JobState::of(job), &job.spec, &job.status) else { return };
    if !api::files::collects(spec) || !state.is_finished() || status.succeeded + status.failed == 0 {
        return;
    }
    let mut succeeded = pods_of(job, "Succeeded");
    if status.succeeded > TASKS_MAX {
        succeeded.label_selector += &format!(",{}=0", api::indexes::INDEX);
    }
    let pods = session.client.list::<Pod>(succeeded).await.map(|page| page.items).unwrap_or_default();
    let mut warnings: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for pod in &pods {
        let stored =
            pod.status.as_ref().and_then(|it| api::condition::find(&it.conditions, api::files::STORED_CONDITION));
        if let Some(stored) = stored.filter(|stored| !stored.message.is_empty()) {
            warnings.entry(&stored.message).or_default().push(pod.name());
        }
    }
    for (warning, pods) in warnings.iter().take(WARNINGS_MAX) {
        let others = if pods.len() > 1 { format!(" and {} more", pods.len() - 1) } else { String::new() };
        report("Warning", &format!("{warning} (Pod {}{others})", pods[0]));
    }
    let (what, partial) =
        if state == JobState::Complete { ("the results", "") } else { ("any files that were written", "--partial") };
    let download = Command::new("raftsman job download").arg(job.name()).words(partial);
    report("raftsman", &format!("get {what} with {download}"));
}
