//! Describes a container run of a Job's Pod, in the same way on nodes, servers and clients.

use proto::core_v1::Pod;
use proto::raftsman_v1::LogRun;

use crate::indexes::INDEX;
use crate::meta::Object;

pub(crate) const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Everything but the run's own times and result. `None` unless a Job controls the Pod.
pub fn of(pod: &Pod, container: &str, run: u32) -> Option<LogRun> {
    let owner = pod.controller().filter(|owner| owner.kind == "Job" && owner.api_version == "batch/v1")?;
    let spec = pod.spec.as_ref()?;
    let mut names = spec.containers.iter().chain(&spec.init_containers).map(|known| known.name.as_str());
    let annotated = names.clone().find(|name| Some(*name) == pod.annotation(DEFAULT_CONTAINER));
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
        ..LogRun::default()
    })
}

/// Whether the run has ended with an exit code other than 0.
pub fn has_failed(run: &LogRun) -> bool {
    run.exit_code.is_some_and(|code| code != 0)
}

/// How many finished Pods the Job has counted at least. A retry starts with the successes of the Job that it continues.
pub fn counted_pods(job: &proto::batch_v1::Job) -> usize {
    let Some(status) = &job.status else { return 0 };
    let succeeded = if status.retry_of.is_empty() { status.succeeded } else { 0 };
    usize::try_from(succeeded.saturating_add(status.failed)).unwrap_or(0)
}
