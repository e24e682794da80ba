//! What the queue RPCs return, as text and as JSON. Every key of the JSON is always present.

use std::collections::{BTreeMap, BTreeSet};

use proto::meta_v1::Time;
use proto::raftsman_v1::{QueueDetails, QueueEntry, QueueEstimate, QueuePlace, QueueShortage, QueueSummary};
use serde_json::{Value, json};

use crate::duration;
use crate::time::{self, Instant};

/// The flavors or nodes that one entry or line names.
pub const NAMES_MAX: usize = 4;
/// Follows the name of a node.
pub const UNREACHABLE: &str = "is unreachable, so the Pods on it cannot be stopped";

/// Such as `1 Pod`.
pub fn pods(count: i32) -> String {
    format!("{count} Pod{}", if count == 1 { "" } else { "s" })
}

/// The distinct flavors of an admission or a hold.
pub fn flavors(by_resource: &BTreeMap<String, String>) -> Vec<String> {
    BTreeSet::from_iter(by_resource.values()).into_iter().take(NAMES_MAX).cloned().collect()
}

/// Such as `n1, n2, n3, n4 and 3 more`.
pub fn names(first: &[String], total: impl TryInto<usize>) -> String {
    let first = &first[..first.len().min(NAMES_MAX)];
    match total.try_into().unwrap_or(0).saturating_sub(first.len()) {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Such as `in the flavor spot on n1, n2`. Either part may be missing.
pub fn site(flavors: &[String], nodes: &[String], node_count: impl TryInto<usize>) -> String {
    let parts = [("in the flavor", flavors.join(" and ")), ("on", names(nodes, node_count))];
    let parts = parts.iter().filter(|(_, names)| !names.is_empty());
    parts.map(|(words, names)| format!("{words} {names}")).collect::<Vec<_>>().join(" ")
}

/// Such as `cpu 4, memory 8Gi`.
pub fn amounts(requests: &BTreeMap<String, String>) -> String {
    requests.iter().map(|(resource, amount)| format!("{resource} {amount}")).collect::<Vec<_>>().join(", ")
}

/// Such as `in 5m`, or `now` for a time that has come.
pub fn when(estimate: &QueueEstimate, now: Instant) -> String {
    let wait = time::opt(&estimate.time).map(|at| at - now).filter(|wait| wait.num_seconds() > 0);
    wait.map_or_else(|| "now".to_owned(), |wait| format!("in {}", duration::human(wait)))
}

/// Such as `in 5m (2026-03-02T10:05:00Z), based on deadlines`.
pub fn estimate(estimate: &QueueEstimate, now: Instant) -> String {
    format!("{} ({}), based on {}", when(estimate, now), rfc3339(&estimate.time), estimate.basis)
}

/// Such as `cpu in the flavor spot: requests 4, 1 free of at most 8`.
pub fn shortage(shortage: &QueueShortage) -> String {
    let QueueShortage { flavor, resource, requested, free, maximum } = shortage;
    format!("{resource} in the flavor {flavor}: requests {requested}, {free} free of at most {maximum}")
}

fn rfc3339(at: &Option<Time>) -> String {
    time::opt(at).map(time::rfc3339).unwrap_or_default()
}

/// A queue of `raftsman queue list -o json`.
pub fn summary_json(queue: &QueueSummary) -> Value {
    let quotas = queue.quotas.iter().map(|quota| {
        json!({
            "flavor": quota.flavor,
            "resource": quota.resource,
            "nominal": quota.nominal,
            "used": quota.used,
            "borrowingLimit": quota.borrowing_limit,
            "lendingLimit": quota.lending_limit,
        })
    });
    let local_queues = queue.local_queues.iter().map(|local| {
        json!({
            "namespace": local.namespace,
            "name": local.name,
            "state": local.state,
            "admitted": local.admitted,
            "waiting": local.waiting,
            "notReady": local.not_ready,
        })
    });
    json!({
        "name": queue.name,
        "uid": queue.uid,
        "state": queue.state,
        "message": queue.message,
        "cohort": queue.cohort,
        "strategy": queue.strategy,
        "weight": queue.weight,
        "maxLength": queue.max_length,
        "settings": queue.settings,
        "quotas": quotas.collect::<Value>(),
        "usedWithoutQuota": queue.used_without_quota,
        "admitted": queue.admitted,
        "waiting": queue.waiting,
        "notReady": queue.not_ready,
        "localQueues": local_queues.collect::<Value>(),
        "created": rfc3339(&queue.created),
    })
}

/// What `raftsman queue show -o json` prints.
pub fn details_json(details: &QueueDetails) -> Value {
    json!({
        "queue": details.queue.as_ref().map(summary_json),
        "admitted": entries_json(&details.admitted),
        "waiting": entries_json(&details.waiting),
        "notReady": entries_json(&details.not_ready),
        "admittedHidden": details.admitted_hidden,
        "waitingHidden": details.waiting_hidden,
        "notReadyHidden": details.not_ready_hidden,
        "idle": details.idle,
        "idleHidden": details.idle_hidden,
        "cohortAdmitted": details.cohort_admitted,
        "cohortHolders": entries_json(&details.cohort_holders),
    })
}

/// The key `queue` of `raftsman job why -o json`.
pub fn place_json(place: &QueuePlace) -> Value {
    let shortages = place.shortages.iter().map(|short| {
        json!({
            "flavor": short.flavor,
            "resource": short.resource,
            "requested": short.requested,
            "free": short.free,
            "maximum": short.maximum,
        })
    });
    json!({
        "localQueue": place.local_queue,
        "clusterQueue": place.cluster_queue,
        "position": place.position,
        "waiting": place.waiting,
        "ahead": entries_json(&place.ahead),
        "admitted": place.admitted,
        "holders": entries_json(&place.holders),
        "shortages": shortages.collect::<Value>(),
        "expectedStart": place.expected_start.as_ref().map(estimate_json),
        "noEstimate": place.no_estimate,
        "entry": entries_json(place.entry.as_slice())[0],
        "cohortAdmitted": place.cohort_admitted,
        "cohortHolders": entries_json(&place.cohort_holders),
    })
}

fn entries_json(entries: &[QueueEntry]) -> Value {
    let entry = |entry: &QueueEntry| {
        json!({
            "kind": entry.kind,
            "namespace": entry.namespace,
            "name": entry.name,
            "uid": entry.uid,
            "localQueue": entry.local_queue,
            "clusterQueue": entry.cluster_queue,
            "flavors": entry.flavors,
            "nodes": entry.nodes,
            "nodeCount": entry.node_count,
            "idle": entry.idle,
            "interruptions": entry.interruptions,
            "position": entry.position,
            "priority": entry.priority,
            "pods": entry.pods,
            "requests": entry.requests,
            "since": rfc3339(&entry.since),
            "reason": entry.reason,
            "message": entry.message,
            "expectedStart": entry.expected_start.as_ref().map(estimate_json),
            "expectedEnd": entry.expected_end.as_ref().map(estimate_json),
        })
    };
    entries.iter().map(entry).collect()
}

fn estimate_json(estimate: &QueueEstimate) -> Value {
    json!({"time": rfc3339(&estimate.time), "basis": estimate.basis})
}
