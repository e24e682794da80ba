//! Where a Job's Pods have failed, and what it avoids as a result.

use proto::batch_v1::{Job, JobNode, JobSharedNode};

use super::{commands, failure, pod_spec};
use crate::job_state::JobState;
use crate::{avoidance, time};

/// The notes for `job why`.
pub(super) fn notes(job: &Job) -> Vec<String> {
    if let Some(note) = retries_in_place(job) {
        return vec![note];
    }
    let Some(memory) = job.status.as_ref().and_then(|status| status.avoidance.as_ref()) else { return Vec::new() };
    let mut notes = Vec::from_iter(shared_place(job, &memory.nodes));
    if !matches!(JobState::of(job), JobState::Running | JobState::Waiting) {
        let has_failed_there = |node: &&JobSharedNode| failure::causes(job).any(|group| group.last_node == node.name);
        notes.extend(memory.shared.iter().filter(has_failed_there).map(other_failures));
        return notes;
    }
    for node in &memory.shared {
        let effect = if node.excluded {
            "avoids it until one of them tries it again, unless no other could fit its Pods"
        } else {
            "uses it last"
        };
        notes.push(format!("{}, so the Job {effect}", other_failures(node)));
    }
    for node in &memory.blocked {
        let until = time::opt(&node.until).map(time::rfc3339).unwrap_or_default();
        notes.push(format!("the Job avoids node {} until {until}, because a Pod could not start there", node.name));
    }
    let has_common = memory.nodes.iter().any(|node| node.common);
    for node in memory.nodes.iter().filter(|node| avoidance::is_suspect(node)) {
        let (who, until) = match time::opt(&node.avoided_until) {
            Some(until) => ("the Job avoids", Some(until)),
            None if memory.strict && node.common == has_common => ("retries avoid", time::opt(&memory.strict_until)),
            None => continue,
        };
        let until = until.map(|until| format!(" until {}", time::rfc3339(until))).unwrap_or_default();
        let avoided = match &avoidance::broken_devices(node)[..] {
            [] => place(node),
            _ if node.avoided_until.is_none() => place(node),
            devices => avoidance::describe(&node.name, devices),
        };
        notes.push(format!("{who} {avoided}{until}, unless no other could fit its Pods"));
    }
    notes
}

fn other_failures(node: &JobSharedNode) -> String {
    let place = avoidance::describe(&node.name, &node.devices);
    format!("other Jobs of its creator ({}) have failed on {place}", node.jobs.join(", "))
}

/// For a Job whose containers have used up its retries without leaving their nodes.
fn retries_in_place(job: &Job) -> Option<String> {
    let is_in_place = pod_spec(job)?.restart_policy == "OnFailure"
        && job.spec.as_ref()?.backoff_limit != Some(0)
        && failure::failing_condition(job)?.reason == "BackoffLimitExceeded";
    let lead = failure::causes(job).next().filter(|_| is_in_place)?;
    let node = &lead.last_node;
    if node.is_empty() || lead.exit_code.is_none() || failure::memory_limit(lead).is_some() {
        return None;
    }
    let place = match failure::total(job) {
        ..=1 => format!("all attempts were on node {node}"),
        _ => format!("each Pod made all its attempts on one node, the last on {node}"),
    };
    Some(format!(
        "{place}, because restartPolicy is OnFailure. With restartPolicy: Never, retries can move. If there are other nodes, \
         try {}",
        commands::retry(job).flag("--avoid-node", node)
    ))
}

fn shared_place(job: &Job, nodes: &[JobNode]) -> Option<String> {
    let common = Vec::from_iter(nodes.iter().filter(|node| node.common).map(|node| node.name.as_str()));
    if !common.is_empty() {
        let noun = if common.len() == 1 { "node" } else { "nodes" };
        return Some(format!("the gang's failed attempts have {noun} {} in common", common.join(", ")));
    }
    let [node] = Vec::from_iter(nodes.iter().filter(|node| node.last_failure_time.is_some()))[..] else { return None };
    // One failure on the only node that the Job has used says nothing about that node.
    let is_telling = node.failures > 1 || nodes.len() > 1 || !node.devices.is_empty();
    if !is_telling || failure::causes(job).any(|group| group.last_node != node.name) {
        return None;
    }
    let mut note = format!("all failures were on {}", place(node));
    if JobState::of(job) == JobState::Failed {
        note += &format!(". If there are other nodes, try {}", commands::retry(job).flag("--avoid-node", &node.name));
    }
    Some(note)
}

fn place(node: &JobNode) -> String {
    match &node.devices[..] {
        [] => format!("node {}", node.name),
        [device] => format!("node {} (device {device})", node.name),
        devices => format!("node {} (devices {})", node.name, devices.join(", ")),
    }
}
