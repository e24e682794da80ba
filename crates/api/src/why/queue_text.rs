//! What the queue RPCs return, as text and as JSON. Every key of the JSON is always present.

use std::collections::BTreeMap;

use proto::meta_v1::Time;
use proto::raftsman_v1::{QueueDetails, QueueEntry, QueueEstimate, QueuePlace, QueueShortage, QueueSummary};
use serde_json::{Value, json};

use crate::duration;
use crate::time::{self, Instant};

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
        "quotas": quotas.collect::<Value>(),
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
