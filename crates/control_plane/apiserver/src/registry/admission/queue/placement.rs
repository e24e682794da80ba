//! Which queue a workload goes to, and its place there.

use api::meta::key_of;
use api::queue::{DEFAULT_QUEUE, PRIORITY_LABEL, QUEUE_LABEL, REQUIRE_QUEUE};
use api::status;
use apiserver_core::model::keys;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::commit::Condition;
use proto::batch_v1::{Job, JobQueueStatus};
use proto::core_v1::{Namespace, Pod, PodSpec};
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue, WorkloadPriorityClass};
use proto::meta_v1::ObjectMeta;

use super::{Effects, Request, cache, length};
use crate::registry::StatusError;

/// The value of the queue label. An empty one names no queue.
pub(super) fn label(meta: &ObjectMeta) -> Option<&str> {
    meta.labels.get(QUEUE_LABEL).map(String::as_str).filter(|name| !name.is_empty())
}

fn has_local_queue(request: &Request<'_>, name: &str) -> bool {
    cache::<LocalQueue>(request).get(&key_of(request.target.namespace, name)).is_some()
}

/// Whether the request's namespace rejects workloads without a queue.
pub(super) fn is_required(request: &Request<'_>) -> bool {
    let namespace = cache::<Namespace>(request).get(request.target.namespace);
    namespace.is_some_and(|namespace| namespace.labels().get(REQUIRE_QUEUE).is_some_and(|value| value == "true"))
}

/// The 403 of a namespace that requires a queue.
pub(super) fn required(request: &Request<'_>, consequence: &str) -> StatusError {
    let cause = format!("namespace {} requires a queue{consequence}", request.target.namespace);
    status::forbidden(request.target.resource.info, request.target.name, &cause)
}

/// What to do about a missing label.
pub(super) fn advice() -> String {
    format!("; set the label {QUEUE_LABEL} or the flag --queue (see `raftsman queue list`)")
}

/// The LocalQueue for a workload whose metadata is at the field path `at`; `None` if it is not queued.
pub(super) fn choose(request: &Request<'_>, meta: &ObjectMeta, at: &str, effects: &mut Effects) -> Option<String> {
    let Some(name) = label(meta) else { return default_queue(request, effects) };
    // The previous request may have created the queue through another server.
    effects.needs_fresh = true;
    let has_queues = cache::<LocalQueue>(request).len() + cache::<ClusterQueue>(request).len() > 0;
    if !has_queues && !is_required(request) {
        effects.warnings.push(format!(
            "{at}.labels[{QUEUE_LABEL}]: has no effect, because the cluster has no queues; create one with `raftsman queue \
             create`. Until then, `suspend: true` keeps a Job paused"
        ));
        return None;
    }
    warn_if_absent(request, name, at, effects);
    Some(name.to_owned())
}

fn default_queue(request: &Request<'_>, effects: &mut Effects) -> Option<String> {
    if has_local_queue(request, DEFAULT_QUEUE) {
        effects.needs_fresh = true;
        return Some(DEFAULT_QUEUE.to_owned());
    }
    // The store confirms the absence in the same Txn, which spares unqueued workloads a consistent read.
    let key = keys::object(resource_of::<LocalQueue>(), request.target.namespace, DEFAULT_QUEUE);
    effects.conditions.push(Condition { key, revision: 0 });
    None
}

fn warn_if_absent(request: &Request<'_>, name: &str, at: &str, effects: &mut Effects) {
    if !has_local_queue(request, name) {
        effects.warnings.push(format!(
            "{at}.labels[{QUEUE_LABEL}]: LocalQueue {name:?} does not exist in namespace {}; the workload waits until it is \
             created",
            request.target.namespace
        ));
    }
}

/// Moves `place` to the end of the queue `name`.
pub(super) fn enqueue(request: &Request<'_>, name: &str, place: &mut JobQueueStatus, effects: &mut Effects) {
    length::reserve(request, &place.name, name, effects);
    name.clone_into(&mut place.name);
    place.sequence = next_sequence(request, effects);
}

/// A number that is behind every queued workload.
pub(super) fn next_sequence(request: &Request<'_>, effects: &mut Effects) -> i64 {
    effects.needs_fresh = true;
    let stored = cache::<Job>(request).last_sequence().max(cache::<Pod>(request).last_sequence());
    request.registry.queue_sequence.next(stored)
}

/// Moves a waiting workload to the end of another queue.
pub(super) fn requeue(request: &Request<'_>, name: &str, place: &mut JobQueueStatus, effects: &mut Effects) {
    warn_if_absent(request, name, "metadata", effects);
    enqueue(request, name, place, effects);
}

/// Sets the priority of a workload whose Pods have this spec.
pub(super) fn prioritize(
    request: &Request<'_>,
    (meta, spec): (&ObjectMeta, Option<&PodSpec>),
    place: &mut JobQueueStatus,
    effects: &mut Effects,
) {
    let labelled = class_value(request, meta, "metadata", effects);
    let value = labelled.or_else(|| super::super::priority::workload_class(request, spec?));
    (place.priority, place.priority_from_class) = match value {
        Some(value) => (value, true),
        None => spec.map_or((0, false), |spec| {
            let resolved = super::super::priority::of_template(request, effects, spec);
            (resolved.priority, resolved.from_class)
        }),
    };
}

/// The value of the WorkloadPriorityClass that the metadata at the field path `at` names.
pub(super) fn class_value(request: &Request<'_>, meta: &ObjectMeta, at: &str, effects: &mut Effects) -> Option<i32> {
    let name = meta.labels.get(PRIORITY_LABEL).filter(|name| !name.is_empty())?;
    effects.needs_fresh = true;
    let class = cache::<WorkloadPriorityClass>(request).get(name);
    let value = class.and_then(|class| class.decode().downcast::<WorkloadPriorityClass>()?.value);
    if value.is_none() {
        effects.warnings.push(format!(
            "{at}.labels[{PRIORITY_LABEL}]: WorkloadPriorityClass {name:?} does not exist, so the priority of the Pods applies"
        ));
    }
    value
}
