//! Turns the engine's reports into the status of ClusterQueues and LocalQueues.

use api::condition;
use api::meta::Object;
use api::proto::kueue_v1beta2::{
    ClusterQueue, ClusterQueueStatus, FairSharingStatus, FlavorUsage, LocalQueue, LocalQueueFlavorUsage,
    LocalQueueResourceUsage, LocalQueueStatus, ResourceUsage,
};
use api::proto::meta_v1::Condition;
use api::proto::resource;
use api::queue::ACTIVE;
use api::time::Instant;
use client::Write;
use queueing::{QueueReport, Usage};

use crate::runtime::plan::Plan;

/// `None` if the status is current.
pub fn of_cluster_queue(queue: &ClusterQueue, report: &QueueReport, now: Instant) -> Option<Plan> {
    let old = queue.status.clone().unwrap_or_default();
    let resource = |usage: &Usage| ResourceUsage {
        name: usage.resource.clone(),
        total: quantity(usage, usage.used),
        borrowed: quantity(usage, usage.borrowed),
    };
    let flavors = by_flavor(report, resource).into_iter().map(|(name, resources)| FlavorUsage { name, resources });
    let flavors: Vec<FlavorUsage> = flavors.collect();
    let status = ClusterQueueStatus {
        conditions: conditions(&old.conditions, report, queue.meta().generation, "Can admit new workloads", now),
        pending_workloads: count(report.pending),
        reserving_workloads: count(report.admitted),
        admitted_workloads: count(report.admitted),
        flavors_reservation: flavors.clone(),
        flavors_usage: flavors,
        fair_sharing: report.cohort.as_ref().map(|_| FairSharingStatus { weighted_share: report.weighted_share }),
        remembered_usage: report.remembered.clone(),
    };
    let only_counts = status.conditions == old.conditions;
    (status != old)
        .then(|| plan(Write::update_status(ClusterQueue { status: Some(status), ..queue.clone() }), only_counts))
}

/// `None` if the status is current.
pub fn of_local_queue(queue: &LocalQueue, report: &QueueReport, now: Instant) -> Option<Plan> {
    let old = queue.status.clone().unwrap_or_default();
    let resource =
        |usage: &Usage| LocalQueueResourceUsage { name: usage.resource.clone(), total: quantity(usage, usage.used) };
    let flavors = by_flavor(report, resource).into_iter();
    let flavors: Vec<_> = flavors.map(|(name, resources)| LocalQueueFlavorUsage { name, resources }).collect();
    let ready = "Can submit new workloads to localQueue";
    let status = LocalQueueStatus {
        conditions: conditions(&old.conditions, report, queue.meta().generation, ready, now),
        pending_workloads: count(report.pending),
        reserving_workloads: count(report.admitted),
        admitted_workloads: count(report.admitted),
        flavors_reservation: flavors.clone(),
        flavors_usage: flavors,
        fair_sharing: None,
    };
    let only_counts = status.conditions == old.conditions;
    (status != old)
        .then(|| plan(Write::update_status(LocalQueue { status: Some(status), ..queue.clone() }), only_counts))
}

fn plan(write: Write, deferrable: bool) -> Plan {
    Plan { writes: vec![write], deferrable, ..Plan::nothing("updating the queue's status") }
}

fn conditions(old: &[Condition], report: &QueueReport, generation: i64, ready: &str, now: Instant) -> Vec<Condition> {
    let (status, reason, message) = match &report.inactive {
        Some(notice) => ("False", notice.reason, notice.why.message.as_str()),
        None => ("True", "Ready", ready),
    };
    let (status, reason, message) = (status.to_owned(), reason.to_owned(), message.to_owned());
    let mut conditions = old.to_vec();
    condition::set(
        &mut conditions,
        Condition { r#type: ACTIVE.to_owned(), status, reason, message, ..Default::default() },
        now,
    );
    conditions.iter_mut().filter(|it| it.r#type == ACTIVE).for_each(|it| it.observed_generation = generation);
    conditions
}

/// One entry for each flavor, in the order of the queue's spec.
fn by_flavor<T>(report: &QueueReport, resource: impl Fn(&Usage) -> T) -> Vec<(String, Vec<T>)> {
    let mut flavors: Vec<(String, Vec<T>)> = Vec::new();
    for usage in &report.usage {
        match flavors.iter_mut().find(|(name, _)| *name == usage.flavor) {
            Some((_, resources)) => resources.push(resource(usage)),
            None => flavors.push((usage.flavor.clone(), vec![resource(usage)])),
        }
    }
    flavors
}

fn quantity(usage: &Usage, amount: i128) -> Option<resource::Quantity> {
    Some(resource::Quantity { string: queueing::quantity(&usage.resource, amount).to_string() })
}

fn count(workloads: usize) -> i32 {
    i32::try_from(workloads).unwrap_or(i32::MAX)
}
