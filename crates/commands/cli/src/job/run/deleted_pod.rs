//! Rebuilds the failed Pod that decides the exit code of `job run` from `status.failures`, if it has been deleted.

use api::indexes::INDEX;
use api::meta::Object;
use api::why::{failure, reason};
use api::{log_run, time};
use proto::batch_v1::{Job, JobFailure};
use proto::core_v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Pod, PodStatus};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::{ListLogRunsRequest, LogRun, LogRunFilter};

use super::outcome::{attempts, deciding_index};
use crate::connection::Session;
use crate::job::command::pod_spec;

/// Replaces the Job's failed `pods` with the deciding one, if that is not among them.
pub async fn restore(session: &Session, job: &Job, pods: &mut Vec<Pod>) {
    let retries = job.spec.as_ref().and_then(|spec| usize::try_from(spec.backoff_limit_per_index?).ok());
    let has_all = pods.len() >= log_run::failed_pods(job) || retries.is_some_and(|it| attempts(job, pods).len() > it);
    if has_all || pod_spec(job).is_some_and(|pod| pod.restart_policy == "OnFailure") {
        return;
    }
    let Some(cause) = cause(job, last_run(session, job).await) else { return };
    if attempts(job, pods).iter().all(|pod| pod.name() != cause.last_pod) {
        let was_stopped = [reason::DELETED, reason::EVICTED, reason::OTHER].contains(&cause.reason.as_str());
        *pods = Vec::from_iter((!was_stopped).then(|| rebuild(job, cause)));
    }
}

/// A group of failures names only its latest index, so the log archive tells which group has the deciding one.
async fn last_run(session: &Session, job: &Job) -> Option<LogRun> {
    let index = Some(deciding_index(job)?.cast_unsigned());
    let request = ListLogRunsRequest {
        namespace: session.namespace.clone(),
        job: job.name().to_owned(),
        uid: job.uid().to_owned(),
        filter: Some(LogRunFilter { index, failed: true, ..LogRunFilter::default() }),
        ..ListLogRunsRequest::default()
    };
    session.client.list_log_runs(request).await.ok()?.runs.pop()
}

fn cause(job: &Job, run: Option<LogRun>) -> Option<JobFailure> {
    let groups = || failure::causes(job).filter(|group| !group.ignored);
    let Some(index) = deciding_index(job) else {
        return groups().max_by_key(|group| (time::opt(&group.last_time), group.decisive_pods)).cloned();
    };
    let decisive = || groups().filter(|group| group.decisive_pods > 0);
    let own = decisive().find(|group| group.last_index == Some(index));
    let (None, Some(run)) = (own, run) else { return own.or_else(|| groups().next()).cloned() };
    let rank = |group: &&JobFailure| {
        (group.exit_code != run.exit_code, group.reason != run.reason, group.reason != reason::OTHER)
    };
    // A Pod that failed as a whole has no exit code.
    let group =
        decisive().filter(|group| group.exit_code.is_none() || group.exit_code == run.exit_code).min_by_key(rank);
    let of_run = JobFailure { reason: run.reason, exit_code: run.exit_code, ..JobFailure::default() };
    Some(JobFailure {
        last_pod: run.pod,
        ..group.filter(|group| group.reason != reason::OTHER).cloned().unwrap_or(of_run)
    })
}

fn rebuild(job: &Job, cause: JobFailure) -> Pod {
    let JobFailure { reason, message, causes, exit_code, last_pod, .. } = cause;
    let status = match exit_code {
        None => PodStatus { reason, message, causes, ..PodStatus::default() },
        Some(exit_code) => {
            let reason = if reason == reason::UNHEALTHY { reason::ERROR.to_owned() } else { reason };
            let ended = ContainerStateTerminated { exit_code, reason, message, causes, ..Default::default() };
            let state = Some(ContainerState { terminated: Some(ended), ..ContainerState::default() });
            PodStatus {
                container_statuses: vec![ContainerStatus { state, ..Default::default() }],
                ..PodStatus::default()
            }
        }
    };
    let annotations = deciding_index(job).map(|index| (INDEX.to_owned(), index.to_string())).into_iter().collect();
    let metadata = ObjectMeta { name: last_pod, annotations, ..ObjectMeta::default() };
    Pod { metadata: Some(metadata), spec: pod_spec(job).cloned(), status: Some(status) }
}
