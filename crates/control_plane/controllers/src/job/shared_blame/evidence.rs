//! What a Job and a Pod tell their creator's other Jobs.

use api::avoidance::{self, LIST_MAX, STREAK, has_periods, is_suspect};
use api::meta::Object;
use api::proto::batch_v1::{Job, JobNode};
use api::time::{self, Instant};

use crate::cache::pod_view::{Phase, PodView};

/// A failure that its Job blames on a node or its devices.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Failure {
    pub job_uid: String,
    pub job_name: String,
    pub job_created: Instant,
    pub node: String,
    pub devices: Vec<String>,
    pub started: Instant,
    pub ended: Instant,
    /// Another device of the node has worked since.
    pub is_device_only: bool,
    /// Until when the Job itself excludes the node, having worked elsewhere.
    pub avoided_until: Option<Instant>,
}

/// A Pod that runs without trouble, or has succeeded.
#[derive(Clone, Debug, Default)]
pub(super) struct Run {
    pub node: String,
    pub devices: Vec<String>,
    pub created: Instant,
    pub started: Instant,
    pub has_succeeded: bool,
}

/// Whether the Job gives and takes evidence.
pub(super) fn takes_part(job: &Job) -> bool {
    job.spec.as_ref().is_some_and(|spec| {
        let mut pod = spec.template.iter().flat_map(|template| &template.spec);
        avoidance::is_enabled(spec) && pod.all(|pod| pod.node_name.is_empty())
    })
}

/// A Job counts once, however often it has failed, unless it has found a node broken by itself.
pub(super) fn failures(job: &Job) -> Vec<Failure> {
    let memory = job.status.as_ref().and_then(|status| status.avoidance.as_ref());
    let Some(memory) = memory.filter(|_| takes_part(job)) else { return Vec::new() };
    let on = |node: &JobNode, devices: &[String]| Failure {
        job_uid: job.uid().to_owned(),
        job_name: job.name().to_owned(),
        job_created: job.created_at().unwrap_or_default(),
        node: node.name.clone(),
        devices: devices.to_vec(),
        started: time::opt(&node.last_start_time).unwrap_or_default(),
        ended: time::opt(&node.last_failure_time).unwrap_or_default(),
        is_device_only: node.failures == 0,
        avoided_until: time::opt(&node.avoided_until),
    };
    let suspects = Vec::from_iter(memory.nodes.iter().filter(|node| is_suspect(node)));
    let latest = suspects.iter().max_by_key(|node| time::opt(&node.last_failure_time));
    if let Some(latest) = latest.filter(|_| !memory.gang_nodes.is_empty()) {
        // Any of a gang's nodes may be the cause, and any of their devices.
        let common = memory.gang_nodes.iter().filter(|_| memory.gang_nodes.len() <= LIST_MAX);
        return common.map(|name| Failure { node: name.clone(), ..on(latest, &[]) }).collect();
    }
    let mut failures = Vec::new();
    for node in &suspects {
        if has_periods(node) && node.attempts.is_empty() {
            failures.extend((0..STREAK).map(|_| on(node, &[])));
        } else if has_periods(node) {
            failures.extend(node.attempts.iter().map(|attempt| on(node, &attempt.devices)));
        } else if suspects.len() == 1 {
            // What failures on several nodes have in common is the Job.
            failures.push(on(node, &node.devices));
        }
    }
    failures
}

/// The creator of a bound Pod's Job.
pub(super) fn creator(pod: &PodView) -> Option<&str> {
    pod.controller().and(pod.accounting.as_ref()).map(|usage| usage.rate.user.as_str())
}

pub(super) fn run(pod: &PodView) -> Option<Run> {
    let has_succeeded = pod.phase == Phase::Succeeded;
    let is_running = pod.phase == Phase::Running && pod.failure.is_none() && pod.deletion.is_none();
    let started = pod.started.filter(|_| (has_succeeded || is_running) && !pod.interrupted)?;
    Some(Run { node: pod.node.clone(), devices: pod.devices.to_vec(), created: pod.created?, started, has_succeeded })
}
