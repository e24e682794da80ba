//! Describes a container run of a Job's Pod, in the same way on nodes, servers and clients.

use proto::batch_v1::{Job, JobStatus};
use proto::core_v1::{Node, Pod};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::LogRun;

use crate::indexes::INDEX;
use crate::meta::Object;
use crate::pod_end::EndReason;
use crate::time::Instant;
use crate::{condition, job_state, node_features};

pub(crate) const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Stands for a Job that a restore has forgotten, and of which only logs are left.
pub fn orphaned_job(namespace: &str, name: &str, uid: &str, now: Instant) -> Job {
    let metadata = ObjectMeta {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        uid: uid.to_owned(),
        ..Default::default()
    };
    let mut job = Job { metadata: Some(metadata), ..Job::default() };
    job.status = Some(JobStatus { conditions: vec![job_state::end_by_deletion(&job, now)], ..JobStatus::default() });
    job
}

/// The condition of a finished Pod with a log of which the archive may take only a part.
pub const EXCEEDS_ARCHIVE: &str = "LogExceedsArchive";
/// The condition of a node whose logs have waited unusually long for the archive, or half fill its spool.
pub const BACKLOG: &str = "LogBacklog";
/// The cause of a refused removal that should be repeated, because the member is still handing its logs over.
pub const HANDOVER_IN_PROGRESS: &str = "LogHandoverInProgress";
/// The advice after a member was removed without its logs.
pub const RECOVERY_ADVICE: &str =
    "to recover them, copy the subdirectory of its log-archive into that of another server with `rsync -a`";

/// The annotation with what a Pod's containers print on a simulated node.
pub const SIMULATED_LOG: &str = "raftsman.io/simulate-log";

/// Whether the Pod ran on a simulated node and had nothing to print. Unlike an empty log, that is not archived.
pub fn is_simulated_without_log(pod: &Pod) -> bool {
    let mut containers =
        pod.status.iter().flat_map(|it| it.init_container_statuses.iter().chain(&it.container_statuses));
    pod.annotation(SIMULATED_LOG).is_none() && containers.any(|status| status.container_id.starts_with("simulated://"))
}

/// Whether the Pod's node has more of a log than the archive takes.
pub fn exceeds_archive(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| condition::is_true(&status.conditions, EXCEEDS_ARCHIVE))
}

/// Whether the node has the condition [`BACKLOG`].
pub fn has_backlog(node: &Node) -> bool {
    node.status.as_ref().is_some_and(|status| condition::is_true(&status.conditions, BACKLOG))
}

/// Whether the node's uploads are known to keep up, so that the logs of its finished Pods survive their deletion.
pub fn keeps_logs(node: &Node) -> bool {
    !node_features::is_outdated(node) && !has_backlog(node)
}

/// How many of the Job's Pods have failed, including those that its podFailurePolicy ignored.
pub fn failed_pods(job: &Job) -> usize {
    let Some(status) = &job.status else { return 0 };
    let grouped = status.failures.iter().map(|group| group.pods).fold(0, i32::saturating_add);
    usize::try_from(grouped.max(status.failed)).unwrap_or(0)
}

/// Everything but the run's own times and result. `None` unless a Job controls the Pod.
pub fn of(pod: &Pod, container: &str, run: u32) -> Option<LogRun> {
    let owner = pod.controller().filter(|owner| owner.kind == "Job" && owner.api_version == "batch/v1")?;
    let spec = pod.spec.as_ref()?;
    let mut names = spec.containers.iter().chain(&spec.init_containers).map(|known| known.name.as_str());
    let annotated = names.clone().find(|name| Some(*name) == pod.annotation(DEFAULT_CONTAINER));
    let own = spec.containers.iter().chain(&spec.init_containers).find(|known| known.name == container);
    let size = own.map(crate::why::usage::sized).unwrap_or_default();
    Some(LogRun {
        namespace: pod.namespace().to_owned(),
        job: owner.name.clone(),
        job_uid: owner.uid.clone(),
        pod: pod.name().to_owned(),
        pod_uid: pod.uid().to_owned(),
        index: pod.annotation(INDEX).and_then(|index| index.parse().ok()),
        node: spec.node_name.clone(),
        container: container.to_owned(),
        init: spec.init_containers.iter().any(|known| known.name == container),
        default_container: annotated.or(names.next()) == Some(container),
        run,
        pod_created_at: pod.created_at().map(crate::time::to_time),
        cpu_request_millicores: Some(size.cpu_request_millicores).filter(|amount| *amount > 0),
        memory_request_bytes: Some(size.memory_request_bytes).filter(|amount| *amount > 0),
        end_reason: EndReason::of_pod(pod).map(EndReason::word).unwrap_or_default().to_owned(),
        ..LogRun::default()
    })
}

/// Whether the run has ended with an exit code other than 0.
pub fn has_failed(run: &LogRun) -> bool {
    run.exit_code.is_some_and(|code| code != 0)
}

/// How many finished Pods the Job has counted at least, with those that it requeued after a node failure, whose logs are the most
/// likely to be lost. A retry starts with the successes of the Job that it continues.
pub fn counted_pods(job: &Job) -> usize {
    let Some(status) = &job.status else { return 0 };
    let succeeded = if status.retry_of.is_empty() { status.succeeded } else { 0 };
    let requeued = status.incidents.iter().filter(|incident| incident.reason == crate::requeue::NODE_FAILURE);
    let counted =
        requeued.map(|incident| incident.pods).fold(succeeded.saturating_add(status.failed), i32::saturating_add);
    usize::try_from(counted).unwrap_or(0)
}

/// Whether the Pod is too young to be among the [`counted_pods`] of its Job. Its log cannot stand in for one of theirs.
pub fn is_uncounted(pod: &Pod) -> bool {
    !crate::pod_phase::has_ended(pod) && !pod.is_deleting()
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::{Job, JobFailure, JobStatus};

    use super::*;

    #[test]
    fn a_pod_that_was_requeued_after_a_node_failure_should_have_a_log() {
        let incident = |reason: &str, pods| JobFailure { reason: reason.into(), pods, ..Default::default() };
        // A container that restarts after an OOM kill stays in its Pod.
        let incidents = vec![incident("NodeFailure", 2), incident("OOMKilled", 5)];
        let status = Some(JobStatus { succeeded: 1, failed: 1, incidents, ..Default::default() });
        assert_eq!(counted_pods(&Job { status, ..Default::default() }), 4);
    }
}
