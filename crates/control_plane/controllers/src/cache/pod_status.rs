//! Reads from a Pod's status how its containers have run and ended.

use api::cause::{CauseType, Diagnosed};
use api::proto::batch_v1::JobFailure;
use api::proto::core_v1::{ContainerStatus, PodCondition, PodSpec, PodStatus};
use api::resources::is_sidecar;
use api::silence::{NODE_LOST, NODE_UNREACHABLE};
use api::time::{self, Instant};
use api::{condition, requeue, why};

/// An agent keeps at most this many bytes of a termination message, so a message of this length may have been cut.
const OUTPUT_MAX: usize = 4096;

pub(super) fn incidents(spec: &PodSpec, status: &PodStatus, is_tracked: bool, was_deleted: bool) -> Vec<JobFailure> {
    if is_tracked {
        let mut incidents = why::pod::incidents(spec, status, was_deleted);
        // The message of a lost result already names the node's fault.
        let is_news = !status.container_statuses.iter().any(has_unknown_result);
        let unhealthy = requeue::failed_on_unhealthy_node(spec, status).filter(|_| is_news);
        incidents.extend(unhealthy.map(|cause| JobFailure {
            reason: api::relocation::NODE_UNHEALTHY.to_owned(),
            message: api::text::line(&cause.message, why::failure::MESSAGE_MAX),
            ..JobFailure::default()
        }));
        return incidents;
    }
    Vec::from_iter(why::files::checkpoint_incident(status).filter(|it| it.reason == api::checkpoint::FAILED))
}

pub(super) fn exits(status: &PodStatus) -> Vec<(String, i32)> {
    let failed = |container: &ContainerStatus| {
        let code = container.state.as_ref()?.terminated.as_ref()?.exit_code;
        (code != 0).then(|| (container.name.clone(), code))
    };
    status.container_statuses.iter().chain(&status.init_container_statuses).filter_map(failed).collect()
}

/// What the first container has left that has left anything, if all succeeded.
pub(super) fn message(status: &PodStatus) -> Option<&str> {
    let succeeded = status.phase == "Succeeded";
    let ended = status.container_statuses.iter().filter_map(|container| container.state.as_ref()?.terminated.as_ref());
    ended.map(|ended| ended.message.as_str()).find(|message| succeeded && !message.trim_end().is_empty())
}

/// The agent replaces bytes that are not UTF-8, and an environment variable cannot hold NUL.
pub(super) fn is_damaged(message: &str) -> bool {
    message.len() >= OUTPUT_MAX || message.contains(['\0', char::REPLACEMENT_CHARACTER])
}

/// A Pod that its node evicts for memory or disk may have caused the shortage, and would do so again.
pub(super) fn disruption(status: &PodStatus, was_deleted: bool) -> Option<Box<PodCondition>> {
    let found = condition::find(&status.conditions, "DisruptionTarget").filter(|it| it.status == "True")?;
    let is_blameless = match status.reason.as_str() {
        _ if found.reason == requeue::RUN_TIME_LIMIT => false,
        NODE_LOST | NODE_UNREACHABLE => true,
        reason if found.reason == "TerminationByKubelet" => reason.is_empty() || reason.starts_with("OutOf"),
        _ => was_deleted,
    };
    is_blameless.then(|| Box::new(found.clone()))
}

/// Whether the node has lost the files from which the Pod's results or checkpoint would be stored.
pub(super) fn has_lost_files(status: &PodStatus) -> bool {
    let checkpoint = condition::find(&status.conditions, api::checkpoint::CONDITION);
    status.diagnosis().has(CauseType::FilesLost)
        || checkpoint.is_some_and(|it| it.diagnosis().has(CauseType::FilesLost))
}

pub(super) fn started_at(container: &ContainerStatus) -> Option<Instant> {
    [&container.last_state, &container.state].into_iter().flatten().find_map(|state| match &state.running {
        Some(running) => time::opt(&running.started_at),
        None => time::opt(&state.terminated.as_ref()?.started_at),
    })
}

pub(super) fn is_disrupted(status: &PodStatus, reason: &str) -> bool {
    let disruption = condition::find(&status.conditions, "DisruptionTarget");
    disruption.is_some_and(|disruption| disruption.status == "True" && disruption.reason == reason)
}

/// The containers that run until their Pod ends: sidecars, but no other init containers.
fn lasting<'a>(spec: &'a PodSpec, status: &'a PodStatus) -> impl Iterator<Item = &'a ContainerStatus> {
    let runs_on = |status: &&ContainerStatus| {
        spec.init_containers.iter().any(|init| init.name == status.name && is_sidecar(init))
    };
    status.container_statuses.iter().chain(status.init_container_statuses.iter().filter(runs_on))
}

pub(super) fn last_exit(spec: &PodSpec, status: &PodStatus) -> Option<Instant> {
    lasting(spec, status).map(finished_at).collect::<Option<Vec<Instant>>>()?.into_iter().max()
}

pub(super) fn has_unknown_result(container: &ContainerStatus) -> bool {
    container.state.iter().flat_map(|state| &state.terminated).any(|ended| ended.reason == "ContainerStatusUnknown")
}

fn finished_at(container: &ContainerStatus) -> Option<Instant> {
    time::opt(&container.state.as_ref()?.terminated.as_ref()?.finished_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pod_that_was_stopped_for_no_fault_of_its_own_is_disrupted() {
        for (cause, reason, was_deleted, expected) in [
            ("EvictionByEvictionAPI", "", true, true),
            ("EvictionByEvictionAPI", "", false, false),
            ("DeletionByPodGC", NODE_LOST, false, true),
            ("TerminationByKubelet", NODE_UNREACHABLE, false, true),
            ("TerminationByKubelet", "", false, true),
            ("TerminationByKubelet", "Evicted", false, false),
            ("TerminationByKubelet", "OutOfcpu", false, true),
        ] {
            let (r#type, status) = ("DisruptionTarget".into(), "True".into());
            let conditions = vec![PodCondition { r#type, status, reason: cause.into(), ..Default::default() }];
            let status = PodStatus { conditions, reason: reason.into(), ..Default::default() };
            assert_eq!(disruption(&status, was_deleted).is_some(), expected, "{cause} {reason}");
        }
    }
}
