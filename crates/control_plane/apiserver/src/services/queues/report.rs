//! The queues that a caller may see, and one queue with its Jobs.

use std::collections::{BTreeMap, BTreeSet};

use api::kind::Kind;
use api::meta::Object;
use api::queue::{self, StopPolicy};
use api::queue_policy::{self, KEYS, PREFIX};
use api::status::{self, StatusError};
use apiserver_core::model::context::RequestContext;
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};
use proto::raftsman_v1::{LocalQueueSummary, QueueDetails, QueueQuota, QueueSummary};
use queueing::{Engine, Usage};

use super::outlook::{Outlook, count, not_ready_entry};
use super::reader::Reader;
use super::snapshot::{Local, Snapshot};
use crate::registry::Registry;

const COHORT_HOLDERS_MAX: usize = 100;

/// The queues with a LocalQueue in `namespace` or, if that is empty, all that the caller may list.
///
/// # Errors
/// 403 if the caller may not list the LocalQueues of `namespace`.
pub(crate) fn list(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
) -> Result<Vec<QueueSummary>, StatusError> {
    let reader = Reader::new(registry, &ctx.identity);
    if !namespace.is_empty() {
        reader.require::<LocalQueue>("list", namespace, "")?;
    }
    let snapshot = Snapshot::take(&registry.caches);
    let mut visible: BTreeMap<&str, Vec<&Local>> = BTreeMap::new();
    if namespace.is_empty() && reader.require::<ClusterQueue>("list", "", "").is_ok() {
        visible.extend(snapshot.cluster_queues.keys().map(|name| (name.as_str(), Vec::new())));
    }
    let is_listed = |local: &&Local| match namespace {
        "" => reader.require::<LocalQueue>("list", local.queue.namespace(), "").is_ok(),
        namespace => local.queue.namespace() == namespace,
    };
    for local in snapshot.local_queues.values().filter(is_listed) {
        visible.entry(local.cluster_queue()).or_default().push(local);
    }
    let names: BTreeSet<&str> =
        snapshot.cluster_queues.keys().map(String::as_str).chain(visible.keys().copied()).collect();
    let engine = snapshot.engine(&registry.caches, &Vec::from_iter(names));
    Ok(visible.iter().map(|(name, locals)| summary(&snapshot, &engine, name, locals)).collect())
}

/// The ClusterQueue of the LocalQueue `name` in `namespace`, or else the one of that name, with up to `limit` workloads in
/// each list.
///
/// # Errors
/// 403 if the caller may not get that LocalQueue. 404 if there is no such queue, or the caller may not see it.
pub(crate) fn details(
    registry: &Registry,
    ctx: &RequestContext,
    namespace: &str,
    name: &str,
    limit: usize,
) -> Result<QueueDetails, StatusError> {
    let mut reader = Reader::new(registry, &ctx.identity);
    if !namespace.is_empty() {
        reader.require::<LocalQueue>("get", namespace, name)?;
    }
    let snapshot = Snapshot::take(&registry.caches);
    // Without a namespace, a name with a slash would be the key of any LocalQueue.
    let behind = snapshot.cluster_queue_of(namespace, name).filter(|_| !namespace.is_empty());
    let cluster_queue = behind.unwrap_or(name);
    let is_visible =
        |Local { queue, .. }: &&Local| reader.require::<LocalQueue>("get", queue.namespace(), queue.name()).is_ok();
    let locals = snapshot.local_queues.values().filter(|local| local.cluster_queue() == cluster_queue);
    let locals: Vec<&Local> = locals.filter(is_visible).collect();
    let exists = snapshot.cluster_queues.contains_key(cluster_queue);
    if locals.is_empty() && !(exists && reader.require::<ClusterQueue>("get", "", cluster_queue).is_ok()) {
        return Err(status::not_found(if namespace.is_empty() { ClusterQueue::INFO } else { LocalQueue::INFO }, name));
    }
    let mut outlook = Outlook::new(registry, &snapshot, &snapshot.cohort(cluster_queue), ctx.now);
    let queue = summary(&snapshot, outlook.engine(), cluster_queue, &locals);
    let holders: Vec<_> = snapshot.holders(cluster_queue).iter().filter(|it| reader.may_read(&it.object)).collect();
    let waiting: Vec<_> =
        (1..).zip(snapshot.waiting(cluster_queue)).filter(|(_, it)| reader.may_read(&it.object)).collect();
    let mut not_ready: Vec<_> = snapshot.not_ready(cluster_queue).iter().filter(|it| reader.may_read(it)).collect();
    not_ready.sort_by_key(|object| object.sequence);
    let idle = count(snapshot.holders(cluster_queue).iter().filter(|holder| holder.is_idle()).count());
    let (cohort_admitted, cohort_holders) =
        outlook.cohort_holders(&snapshot, cluster_queue, &mut reader, limit.min(COHORT_HOLDERS_MAX));
    Ok(QueueDetails {
        not_ready: not_ready.iter().take(limit).map(|object| not_ready_entry(object, ctx.now)).collect(),
        not_ready_hidden: queue.not_ready - count(not_ready.len()),
        admitted: holders.iter().take(limit).map(|holder| outlook.holder_entry(holder)).collect(),
        waiting: waiting.iter().take(limit).filter_map(|(position, it)| outlook.waiting_entry(it, *position)).collect(),
        admitted_hidden: queue.admitted - count(holders.len()),
        waiting_hidden: queue.waiting - count(waiting.len()),
        queue: Some(queue),
        idle,
        idle_hidden: idle - count(holders.iter().filter(|holder| holder.is_idle()).count()),
        cohort_admitted,
        cohort_holders,
    })
}

fn state(stop_policy: Option<&str>) -> &'static str {
    match StopPolicy::of(stop_policy) {
        StopPolicy::None => "Active",
        StopPolicy::Hold => "Held",
        StopPolicy::HoldAndDrain => "Draining",
    }
}

fn summary(snapshot: &Snapshot, engine: &Engine, name: &str, locals: &[&Local]) -> QueueSummary {
    let local = |Local { queue, waiting, not_ready }: &&Local| LocalQueueSummary {
        namespace: queue.namespace().to_owned(),
        name: queue.name().to_owned(),
        state: state(queue.spec.as_ref().and_then(|spec| spec.stop_policy.as_deref())).to_owned(),
        admitted: engine.local_report(queue.namespace(), queue.name()).map_or(0, |report| count(report.admitted)),
        waiting: count(*waiting),
        not_ready: count(*not_ready),
    };
    let counted = QueueSummary {
        name: name.to_owned(),
        admitted: count(snapshot.holders(name).len()),
        waiting: count(snapshot.waiting_count(name)),
        not_ready: count(snapshot.not_ready(name).len()),
        local_queues: locals.iter().map(local).collect(),
        ..QueueSummary::default()
    };
    let (Some(queue), Some(report)) = (snapshot.cluster_queues.get(name), engine.queue_report(name)) else {
        return QueueSummary {
            state: "Missing".to_owned(),
            message: format!("ClusterQueue {name} does not exist"),
            ..counted
        };
    };
    let spec = queue.spec.clone().unwrap_or_default();
    let state = match state(spec.stop_policy.as_deref()) {
        "Active" if report.inactive.is_some() => "Inactive",
        state => state,
    };
    let setting = |key: &str| {
        let text = queue.annotation(key).filter(|text| queue_policy::problem(key, text).is_none())?;
        Some((key.trim_start_matches(PREFIX).to_owned(), text.to_owned()))
    };
    let quantity = |(name, amount): (&String, &i128)| (name.clone(), queueing::quantity(name, *amount).to_string());
    let weight = spec.fair_sharing.and_then(|sharing| sharing.weight);
    QueueSummary {
        uid: queue.uid().to_owned(),
        state: state.to_owned(),
        message: report.inactive.map(|notice| notice.why.message).unwrap_or_default(),
        cohort: spec.cohort_name,
        strategy: spec.queueing_strategy,
        weight: weight.map_or_else(|| "1".to_owned(), |weight| weight.string),
        max_length: queue::max_length(queue).map(i64::from),
        settings: KEYS.into_iter().filter_map(setting).collect(),
        quotas: report.usage.iter().map(quota).collect(),
        used_without_quota: engine.unlisted_usage(name).iter().map(quantity).collect(),
        created: queue.meta().creation_timestamp,
        ..counted
    }
}

fn quota(usage: &Usage) -> QueueQuota {
    let amount = |amount: i128| queueing::quantity(&usage.resource, amount).to_string();
    QueueQuota {
        flavor: usage.flavor.clone(),
        resource: usage.resource.clone(),
        nominal: amount(usage.nominal),
        used: amount(usage.used),
        borrowing_limit: usage.borrowing_limit.map(amount).unwrap_or_default(),
        lending_limit: usage.lending_limit.map(amount).unwrap_or_default(),
    }
}
