//! `GET /ui/rows/queues` and `GET /ui/rows/queue`, and the queue in a Job's row.

use api::quantity::Quantity;
use api::status::StatusError;
use proto::batch_v1::Job;
use proto::kueue_v1beta2::ClusterQueue;
use proto::raftsman_v1::{QueueEntry, QueueEstimate, QueueQuota, QueueSummary};
use serde_json::{Value, json};

use super::call::{Call, millis, non_empty};
use super::window::Window;
use crate::services::queues::{self, Places};

/// In the order of the list.
const STATES: [&str; 5] = ["inactive", "missing", "draining", "held", "active"];
const LOCAL_QUEUES_MAX: usize = 10;

fn state(name: &str) -> &'static str {
    STATES.into_iter().find(|state| state.eq_ignore_ascii_case(name)).unwrap_or("inactive")
}

pub(super) fn window(call: &Call) -> Result<Value, StatusError> {
    call.params.require_states(&STATES)?;
    let mut matching = queues::list(call.registry(), &call.ctx, &call.params.namespace)?;
    matching.retain(|queue| {
        let locals: Vec<&str> = queue.local_queues.iter().map(|local| &*local.name).collect();
        call.params.matches(&format!("{} {} {}", queue.name, queue.cohort, locals.join(" ")))
    });
    let rank = |queue: &QueueSummary| STATES.iter().position(|other| *other == state(&queue.state));
    let order = |a: &QueueSummary, b: &QueueSummary| (rank(a), &a.name).cmp(&(rank(b), &b.name));
    let window = Window::of(matching, &call.params, |queue| state(&queue.state), order);
    Ok(window.to_json(window.rows.iter().map(|queue| row(call, queue)).collect()))
}

pub(super) fn page(call: &Call) -> Result<Value, StatusError> {
    call.params.require_object(false)?;
    let details = queues::details(call.registry(), &call.ctx, "", &call.params.name, call.params.rows)?;
    Ok(json!({
        "queue": details.queue.as_ref().map(|queue| row(call, queue)),
        "admitted": details.admitted.iter().map(entry).collect::<Value>(),
        "waiting": details.waiting.iter().map(entry).collect::<Value>(),
        "notReady": details.not_ready.iter().map(entry).collect::<Value>(),
        "admittedHidden": details.admitted_hidden,
        "waitingHidden": details.waiting_hidden,
        "notReadyHidden": details.not_ready_hidden,
    }))
}

/// `JobRow.queue` of a live Job that the caller may see.
pub(super) fn of_job(places: &mut Places<'_>, job: &Job) -> Value {
    let Some(place) = places.position(job) else { return Value::Null };
    let waits = place.position > 0;
    json!({
        "name": place.local_queue,
        "clusterQueue": non_empty(&place.cluster_queue),
        "position": waits.then_some(place.position),
        "waiting": waits.then_some(place.waiting),
        "expectedStart": place.expected_start.as_ref().map(estimate),
    })
}

fn row(call: &Call, queue: &QueueSummary) -> Value {
    let locals = queue.local_queues.iter().take(LOCAL_QUEUES_MAX);
    let locals = locals.map(|local| json!({"ns": local.namespace, "name": local.name, "state": state(&local.state)}));
    let may_patch = call.may::<ClusterQueue>("patch", "", "", &queue.name);
    json!({
        "name": queue.name,
        "uid": queue.uid,
        "state": state(&queue.state),
        "why": queue.message,
        "cohort": non_empty(&queue.cohort),
        "strategy": queue.strategy,
        "weight": queue.weight,
        "maxLength": queue.max_length,
        "quotas": queue.quotas.iter().map(quota).collect::<Value>(),
        "admitted": queue.admitted,
        "waiting": queue.waiting,
        "notReady": queue.not_ready,
        "localQueueCount": queue.local_queues.len(),
        "localQueues": locals.collect::<Value>(),
        "actions": match state(&queue.state) {
            "active" => json!({"hold": may_patch}),
            "held" | "draining" => json!({"release": may_patch}),
            _ => json!({}),
        },
    })
}

fn quota(quota: &QueueQuota) -> Value {
    let [nominal, used] = [&quota.nominal, &quota.used].map(|text| Quantity::parse(text).unwrap_or(Quantity::ZERO));
    let share = if used.signum() > 0 { (used.millis() as f64 / nominal.millis() as f64).min(1.0) } else { 0.0 };
    json!({
        "flavor": quota.flavor,
        "resource": quota.resource,
        "nominal": quota.nominal,
        "used": quota.used,
        "share": share,
        "over": used.minus(nominal).signum() > 0,
    })
}

fn entry(entry: &QueueEntry) -> Value {
    let site = api::why::queue_text::site(&entry.flavors, &entry.nodes, entry.node_count);
    json!({
        "kind": entry.kind,
        "ns": entry.namespace,
        "name": entry.name,
        "uid": entry.uid,
        "position": (entry.position > 0).then_some(entry.position),
        "priority": entry.priority,
        "pods": entry.pods,
        "requests": entry.requests,
        "since": millis(&entry.since),
        "why": if entry.message.is_empty() { &site } else { &entry.message },
        "expected": entry.expected_start.as_ref().or(entry.expected_end.as_ref()).map(estimate),
    })
}

fn estimate(estimate: &QueueEstimate) -> Value {
    json!({"time": millis(&estimate.time), "basis": estimate.basis})
}
