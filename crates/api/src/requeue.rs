//! `spec.requeueLimit`: a Pod that ends with its node runs again, without using a retry or the Job's time.

use proto::batch_v1::{Job, JobFailure, JobStatus};
use proto::core_v1::{ContainerState, ContainerStatus, PodCondition, PodSpec, PodStatus};

use crate::cause::{CauseType, Diagnosed};
use crate::resources::is_sidecar;
use crate::silence::{NODE_LOST, NODE_UNREACHABLE};
use crate::time::{self, Instant};
use crate::why::{self, reason};
use crate::{checkpoint, condition, relocation, text};

/// The limit of a queued Job that sets none.
pub const LIMIT_DEFAULT: i32 = 10;
/// The largest limit.
pub const LIMIT_MAX: i32 = 1000;
/// The reason of an interruption by a node's crash, reboot, loss or failed health check.
pub const NODE_FAILURE: &str = reason::NODE_FAILURE;
/// The reason of such a failure beyond the limit.
pub const LIMIT_EXCEEDED: &str = reason::REQUEUE_LIMIT_EXCEEDED;
/// The reason with which a Job that has a checkpoint is stopped at its queue's run time limit.
pub const RUN_TIME_LIMIT: &str = reason::RUN_TIME_LIMIT;
/// A Pod annotation that its agent copies to `status.observedPing`.
pub const PING: &str = "raftsman.io/ping";
/// If this Pod annotation equals [`PING`], the agent answers only after a new health check. If that fails, the same status has the
/// condition [`relocation::NODE_UNHEALTHY`].
pub const CHECK_NODE: &str = "raftsman.io/check-node";
/// Bytes that are copied.
pub const PING_MAX: usize = 64;
/// Bytes of a health check's message that a Job quotes.
const QUOTE_MAX: usize = 160;

/// How many node failures are free for each task. `None` if the Job counts them as Kubernetes does.
pub fn limit(job: &Job) -> Option<i32> {
    job.spec.as_ref()?.requeue_limit.or_else(|| job.status.as_ref()?.queue.as_ref().map(|_| LIMIT_DEFAULT))
}

/// From when a time limit counts that began at `start`.
pub fn counted_from(status: &JobStatus, start: Instant) -> Instant {
    status.restarts.as_ref().and_then(|it| time::opt(&it.node_failure_time)).map_or(start, |at| at.max(start))
}

/// Describes a node's failure like a `DisruptionTarget` condition.
pub fn disruption(node: &str, what: &str) -> PodCondition {
    PodCondition { reason: NODE_FAILURE.to_owned(), message: format!("node {node} {what}"), ..PodCondition::default() }
}

/// The same for an unhealthy node. `problem` is the message of its condition.
pub fn unhealthy(node: &str, problem: &str) -> PodCondition {
    disruption(node, &format!("was unhealthy ({})", text::line(problem, QUOTE_MAX)))
}

/// Whether the Pod would have ended like this on any node. That does not hold for a time limit, because a broken device can hang.
pub fn is_independent_of_node(failure: &JobFailure) -> bool {
    let own = [CauseType::MemoryLimit, CauseType::StorageLimit, CauseType::InvalidParameters];
    failure.reason == checkpoint::CONTINUED || failure.diagnosis().has_any(&own)
}

/// Set if the agent found its node unhealthy when the Pod failed, and that may be the cause.
pub fn failed_on_unhealthy_node(spec: &PodSpec, status: &PodStatus) -> Option<PodCondition> {
    let problem = relocation::unhealthy_node(status)?;
    let is_own = why::pod::failure(spec, status, false).is_some_and(|failure| is_independent_of_node(&failure.cause));
    (!is_own).then(|| unhealthy(&spec.node_name, &problem.message))
}

/// How the Pod's node has cut its work short, if it has.
pub fn node_failure(spec: &PodSpec, status: &PodStatus) -> Option<PodCondition> {
    failed_on_unhealthy_node(spec, status).or_else(|| outage(spec, status))
}

/// How a crash, reboot or loss of its node has ended the Pod, or a disk that others have filled.
pub fn outage(spec: &PodSpec, status: &PodStatus) -> Option<PodCondition> {
    let is_stopped =
        || condition::find(&status.conditions, "DisruptionTarget").is_some_and(|it| it.reason == NODE_FAILURE);
    let is_work = |it: &&ContainerStatus| {
        status.reason == "VolumeSyncFailed"
            || !spec.init_containers.iter().any(|init| init.name == it.name && is_sidecar(init))
    };
    let containers = status.container_statuses.iter().chain(status.init_container_statuses.iter().filter(is_work));
    let mut states =
        containers.flat_map(|it| it.state.iter().chain(it.last_state.iter().filter(|_| status.phase != "Succeeded")));
    let what = match status.reason.as_str() {
        NODE_LOST | NODE_UNREACHABLE => "became unreachable",
        _ if is_stopped() => "became unreachable",
        reason if !reason.is_empty() && status.diagnosis().has(CauseType::FilesLost) => "lost the Pod's files",
        reason::EVICTED if status.phase == "Failed" && status.diagnosis().has(CauseType::DiskFilledByOthers) => {
            "was short of disk space because of other data"
        }
        _ => states.find_map(ended_by_node)?,
    };
    Some(disruption(&spec.node_name, what))
}

fn ended_by_node(state: &ContainerState) -> Option<&'static str> {
    let exit = state.terminated.as_ref()?;
    match exit.reason.as_str() {
        // A container that is deleted before it starts has this reason too.
        "ContainerStatusUnknown" => time::opt(&exit.started_at).map(|_| "lost the container"),
        reason => node_event(reason),
    }
}

/// What happened to the node of a container that has ended for this reason.
pub fn node_event(reason: &str) -> Option<&'static str> {
    match reason {
        "Unknown" => Some("rebooted"),
        "NodeShutdown" => Some("shut down"),
        NODE_UNREACHABLE => Some("became unreachable"),
        _ => None,
    }
}
