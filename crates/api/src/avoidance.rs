//! What the new Pods of a Job avoid. It follows from the stored Job alone, so Pods, stand-ins and `job why` agree.

use std::collections::BTreeMap;

use proto::batch_v1::{Job, JobAvoidance, JobNode, JobSpec, JobStatus};
use proto::core_v1::{AvoidedDevice, AvoidedNodes, PodSpec};

use crate::field::{Error, Errors, Path};
use crate::time::{self, Instant};
use crate::{job_demand, job_gang};

/// After this many failures in a row, a node or device counts as broken.
pub const STREAK: i32 = 3;
/// Entries of a node's `attempts`.
pub const ATTEMPTS_MAX: usize = 8;
/// Entries of `gangNodes`.
pub const GANG_NODES_MAX: usize = 256;
/// Entries of each list of nodes, devices or Pods.
pub const LIST_MAX: usize = 16;
/// Entries of `spec.avoidedDevices`. A Job remembers [`LIST_MAX`] devices on each of as many nodes.
pub const DEVICES_MAX: usize = LIST_MAX * LIST_MAX;
/// The time that a Pod's failure may take to be reported.
const REPORT_SECONDS: i64 = 10;
/// If more nodes fail than this, and more than work, the work is at fault.
const FAILING_NODES: usize = 2;

/// Whether the Job has not opted out, and leaves the choice of nodes to the built-in scheduler.
pub fn is_enabled(spec: &JobSpec) -> bool {
    let pod = spec.template.as_ref().and_then(|template| template.spec.as_ref());
    spec.avoid_failed_nodes != Some(false) && pod.is_none_or(job_gang::has_default_scheduler)
}

/// Whether the node, or one of its devices, has not worked for the Job since a failure.
pub fn is_suspect(node: &JobNode) -> bool {
    node.failures > 0 || !node.devices.is_empty()
}

/// Whether the Job has found the node or one of its devices broken, so that it excludes it or is trying it again.
pub fn has_periods(node: &JobNode) -> bool {
    node.avoided_until.is_some() || (node.expirations > 0 && node.failures > 0)
}

/// How long a Pod must run to show that its node works, if failed Pods ran for `run_seconds` there.
pub fn proof_seconds(run_seconds: i64) -> i64 {
    run_seconds.saturating_mul(2).saturating_add(REPORT_SECONDS)
}

/// Whether few enough nodes fail that they are more likely at fault than the work.
pub fn is_local(failing: usize, working: usize) -> bool {
    (1..=working.max(FAILING_NODES)).contains(&failing)
}

/// The devices that at least [`STREAK`] failures on one node have in common, given the devices of each failure.
pub fn common_devices<'a>(failures: impl Iterator<Item = &'a [String]>) -> Vec<String> {
    let mut counts: BTreeMap<&String, i32> = BTreeMap::new();
    for device in failures.flatten() {
        *counts.entry(device).or_default() += 1;
    }
    counts.retain(|_, count| *count >= STREAK);
    counts.into_keys().take(LIST_MAX).cloned().collect()
}

/// Whether two lists have a device in common.
pub fn overlap(one: &[String], other: &[String]) -> bool {
    one.iter().any(|device| other.contains(device))
}

/// The devices that explain the Job's failures on the node. Empty if only the node itself does.
pub fn broken_devices(node: &JobNode) -> Vec<String> {
    let common = common_devices(node.attempts.iter().map(|attempt| attempt.devices.as_slice()));
    let unexplained = node.attempts.iter().filter(|attempt| !overlap(&attempt.devices, &common)).count();
    if unexplained < STREAK as usize { common } else { Vec::new() }
}

/// Names these devices of a node, or without any the node.
pub fn describe(node: &str, devices: &[String]) -> String {
    match devices {
        [] => format!("node {node}"),
        [device] => format!("device {device} of node {node}"),
        devices => format!("devices {} of node {node}", devices.join(", ")),
    }
}

/// `spec.avoidedNodes` of a new Pod. `status` may be newer than the Job's own.
pub fn nodes(job: &Job, status: &JobStatus, is_retry: bool) -> Option<AvoidedNodes> {
    let (memory, spec) = (status.avoidance.as_ref()?, job.spec.as_ref().filter(|spec| is_enabled(spec))?);
    let together = job_demand::of(job).map(|demand| demand.min_count).or(job_gang::min_count(spec)).unwrap_or(1);
    // Once a gang's failed attempts have nodes in common, it no longer matters much which rank exited first.
    let has_common = memory.nodes.iter().any(|node| node.common);
    let strict = memory.strict && is_retry && !has_common;
    let mut avoided = AvoidedNodes { strict, together, ..AvoidedNodes::default() };
    for node in &memory.blocked {
        exclude(&mut avoided, &node.name, &[]);
    }
    let suspects = || memory.nodes.iter().filter(|node| is_suspect(node));
    for node in suspects() {
        // Only first attempts find out whether a node has recovered.
        if node.avoided_until.is_some() || (strict && node.expirations > 0) || (memory.strict && node.common) {
            exclude(&mut avoided, &node.name, &broken_devices(node));
        }
    }
    for node in memory.shared.iter().filter(|node| node.excluded) {
        exclude(&mut avoided, &node.name, &node.devices);
    }
    // A strict Pod would exclude these.
    let shared = memory.shared.iter().filter(|_| !strict).map(|node| &node.name);
    for name in suspects().map(|node| &node.name).chain(shared) {
        if !avoided.broken.contains(name) {
            add(&mut avoided.suspect, name.clone(), LIST_MAX);
        }
    }
    (!avoided.broken.is_empty() || !avoided.suspect.is_empty()).then_some(avoided)
}

/// Excludes these devices, or without any the whole node.
fn exclude(avoided: &mut AvoidedNodes, node: &str, devices: &[String]) {
    if devices.is_empty() {
        add(&mut avoided.broken, node.to_owned(), LIST_MAX);
    }
    for name in devices {
        let device = AvoidedDevice { node: node.to_owned(), name: name.clone(), until: None };
        add(&mut avoided.devices, device, DEVICES_MAX);
    }
}

fn add<T: PartialEq>(list: &mut Vec<T>, entry: T, most: usize) {
    if list.len() < most && !list.contains(&entry) {
        list.push(entry);
    }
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
    memory.into_iter().flat_map(|memory| {
        let own = memory.nodes.iter().filter_map(|node| Some((&node.name, time::opt(&node.avoided_until)?)));
        let blocked = memory.blocked.iter().filter_map(|node| Some((&node.name, time::opt(&node.until)?)));
        let shared = memory.shared.iter().filter(|node| node.excluded).map(|node| (&node.name, Instant::MAX_UTC));
        own.chain(blocked).chain(shared)
    })
}

/// Whether the Pod was given a broken node only because it is older than that finding. Its Job is about to replace it.
pub fn is_misplaced(job: &Job, pod: &PodSpec, now: Instant) -> bool {
    let is_informed = |known: &AvoidedNodes| {
        // A replacement would have no room for the node either.
        let is_full = known.broken.len() >= LIST_MAX || known.devices.len() >= DEVICES_MAX;
        is_full
            || known.broken.contains(&pod.node_name)
            || known.devices.iter().any(|device| device.node == pod.node_name)
    };
    closed_to_backlog(job).any(|(node, until)| *node == pod.node_name && now < until)
        && !pod.avoided_nodes.as_ref().is_some_and(is_informed)
}

pub(crate) fn validate_pod(spec: &PodSpec, at: &Path<'_>, errors: &mut Errors) {
    errors.extend(too_many(&at.child("avoidedDevices"), spec.avoided_devices.len(), DEVICES_MAX));
    let Some(avoided) = &spec.avoided_nodes else { return };
    errors.extend(too_many(&at.child("avoidedNodes.broken"), avoided.broken.len(), LIST_MAX));
    errors.extend(too_many(&at.child("avoidedNodes.suspect"), avoided.suspect.len(), LIST_MAX));
    errors.extend(too_many(&at.child("avoidedNodes.devices"), avoided.devices.len(), DEVICES_MAX));
}

pub(crate) fn validate_status(status: &JobStatus, errors: &mut Errors) {
    let Some(JobAvoidance { nodes, blocked, shared, gang_nodes, .. }) = &status.avoidance else { return };
    errors.extend(too_many(&Path::new("status.avoidance.blocked"), blocked.len(), LIST_MAX));
    errors.extend(too_many(&Path::new("status.avoidance.gangNodes"), gang_nodes.len(), GANG_NODES_MAX));
    let at = Path::new("status.avoidance.shared");
    errors.extend(too_many(&at, shared.len(), LIST_MAX));
    for (i, node) in shared.iter().take(LIST_MAX).enumerate() {
        errors.extend(too_many(&at.index(i).child("devices"), node.devices.len(), LIST_MAX));
        errors.extend(too_many(&at.index(i).child("jobs"), node.jobs.len(), STREAK as usize));
    }
    let at = Path::new("status.avoidance.nodes");
    errors.extend(too_many(&at, nodes.len(), 2 * LIST_MAX));
    for (i, node) in nodes.iter().take(2 * LIST_MAX).enumerate() {
        errors.extend(too_many(&at.index(i).child("devices"), node.devices.len(), LIST_MAX));
        errors.extend(too_many(&at.index(i).child("lastPods"), node.last_pods.len(), LIST_MAX));
        errors.extend(too_many(&at.index(i).child("attempts"), node.attempts.len(), ATTEMPTS_MAX));
        for (j, attempt) in node.attempts.iter().take(ATTEMPTS_MAX).enumerate() {
            let count = attempt.devices.len();
            errors.extend(too_many(&at.index(i).child("attempts").index(j).child("devices"), count, LIST_MAX));
        }
    }
}

fn too_many(at: &Path<'_>, count: usize, most: usize) -> Option<Error> {
    (count > most).then(|| Error::too_many(at, count, most))
}
