//! What the new Pods of a Job avoid. It follows from the stored Job alone, so Pods, stand-ins and `job why` agree.

use proto::batch_v1::{Job, JobAvoidance, JobNode, JobSpec, JobStatus};
use proto::core_v1::{AvoidedNodes, PodSpec};

use crate::field::{Error, Errors, Path};
use crate::time::{self, Instant};
use crate::{job_demand, job_gang};

/// The cluster version from which Jobs remember where their Pods failed.
pub const SINCE: u32 = 4;
/// Entries of each list of nodes, devices or Pods.
pub const LIST_MAX: usize = 16;
/// Entries of `spec.avoidedDevices`. A Job remembers [`LIST_MAX`] devices on each of as many nodes.
const DEVICES_MAX: usize = LIST_MAX * LIST_MAX;

/// Whether the Job has not opted out, and leaves the choice of nodes to the built-in scheduler.
pub fn is_enabled(spec: &JobSpec) -> bool {
    let pod = spec.template.as_ref().and_then(|template| template.spec.as_ref());
    spec.avoid_failed_nodes != Some(false) && pod.is_none_or(job_gang::has_default_scheduler)
}

/// Whether the node, or one of its devices, has not worked for the Job since a failure.
pub fn is_suspect(node: &JobNode) -> bool {
    node.failures > 0 || !node.devices.is_empty()
}

/// `spec.avoidedNodes` of a new Pod. `status` may be newer than the Job's own.
pub fn nodes(job: &Job, status: &JobStatus, is_retry: bool) -> Option<AvoidedNodes> {
    let (memory, spec) = (status.avoidance.as_ref()?, job.spec.as_ref().filter(|spec| is_enabled(spec))?);
    let together = job_demand::of(job).map(|demand| demand.min_count).or(job_gang::min_count(spec)).unwrap_or(1);
    let mut avoided = AvoidedNodes { strict: memory.strict && is_retry, together, ..AvoidedNodes::default() };
    for node in memory.nodes.iter().filter(|node| is_suspect(node)).take(LIST_MAX) {
        // Only first attempts find out whether a node has recovered.
        let is_broken = node.avoided_until.is_some() || (avoided.strict && node.expirations > 0);
        let list = if is_broken { &mut avoided.broken } else { &mut avoided.suspect };
        list.push(node.name.clone());
    }
    (!avoided.broken.is_empty() || !avoided.suspect.is_empty()).then_some(avoided)
}

/// [`nodes`] for the Pod that the Job creates next.
pub fn next_nodes(job: &Job, status: &JobStatus) -> Option<AvoidedNodes> {
    nodes(job, status, status.avoidance.as_ref()?.retrying)
}

/// The nodes that the Pod does not use while others could fit it.
pub fn excluded(avoided: &AvoidedNodes) -> impl Iterator<Item = &String> {
    avoided.broken.iter().chain(avoided.suspect.iter().filter(|_| avoided.strict))
}

/// The broken nodes that the Job's backlog of waiting Pods may not know of, each with the end of its period. Queued Jobs and
/// gangs have no such backlog.
pub fn closed_to_backlog(job: &Job) -> impl Iterator<Item = (&String, Instant)> {
    let is_gang = job.spec.as_ref().and_then(job_gang::min_count).is_some();
    let memory = job.status.as_ref().filter(|it| it.queue.is_none() && !is_gang).and_then(|it| it.avoidance.as_ref());
    memory.into_iter().flat_map(|it| &it.nodes).filter_map(|it| Some((&it.name, time::opt(&it.avoided_until)?)))
}

/// Whether the Pod was given a broken node only because it is older than that finding. Its Job is about to replace it.
pub fn is_misplaced(job: &Job, pod: &PodSpec, now: Instant) -> bool {
    closed_to_backlog(job).any(|(node, until)| *node == pod.node_name && now < until)
        && pod.avoided_nodes.as_ref().is_none_or(|known| !known.broken.contains(&pod.node_name))
}

pub(crate) fn validate_pod(spec: &PodSpec, at: &Path<'_>, errors: &mut Errors) {
    errors.extend(too_many(&at.child("avoidedDevices"), spec.avoided_devices.len(), DEVICES_MAX));
    let Some(avoided) = &spec.avoided_nodes else { return };
    errors.extend(too_many(&at.child("avoidedNodes.broken"), avoided.broken.len(), LIST_MAX));
    errors.extend(too_many(&at.child("avoidedNodes.suspect"), avoided.suspect.len(), LIST_MAX));
}

pub(crate) fn validate_status(status: &JobStatus, errors: &mut Errors) {
    let Some(JobAvoidance { nodes, .. }) = &status.avoidance else { return };
    let at = Path::new("status.avoidance.nodes");
    errors.extend(too_many(&at, nodes.len(), 2 * LIST_MAX));
    for (i, node) in nodes.iter().take(2 * LIST_MAX).enumerate() {
        errors.extend(too_many(&at.index(i).child("devices"), node.devices.len(), LIST_MAX));
        errors.extend(too_many(&at.index(i).child("lastPods"), node.last_pods.len(), LIST_MAX));
    }
}

fn too_many(at: &Path<'_>, count: usize, most: usize) -> Option<Error> {
    (count > most).then(|| Error::too_many(at, count, most))
}
