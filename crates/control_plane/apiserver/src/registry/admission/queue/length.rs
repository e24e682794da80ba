//! The maximum length of a ClusterQueue: how many Jobs and Pods may wait in all its LocalQueues.
//!
//! Only users' writes are limited. An evicted Job returns to a full queue, too.

use api::kind::Kind;
use api::meta::key_of;
use api::queue::{self, MAX_LENGTH};
use api::status;
use apiserver_core::storage::commit::Condition;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};

use super::{Effects, Request, cache};
use crate::registry::guards::{GUARDS, Slot};

const CLUSTER_QUEUE: &str = "spec.clusterQueue";
/// Further places for Jobs that others depend on. Otherwise dependents could fill the queue and shut out what they wait for.
const AWAITED_EXTRA: usize = 1000;

/// Takes a place for a workload that moves between these LocalQueues. `from` is empty for a new one.
pub(super) fn reserve(request: &Request<'_>, from: &str, to: &str, effects: &mut Effects) -> Option<()> {
    let local_queues = cache::<LocalQueue>(request);
    let cluster_queue = |name: &str| {
        let local = local_queues.get(&key_of(request.target.namespace, name))?;
        Some(local.field(CLUSTER_QUEUE).to_owned())
    };
    let name = cluster_queue(to).filter(|name| Some(name) != cluster_queue(from).as_ref())?;
    let max = queue::max_length(&cache::<ClusterQueue>(request).get(&name)?.decode().downcast()?)?;
    let key = format!("{GUARDS}_queues/{name}");
    // The guard is read first: a reader that sees its revision also sees the workloads that were written with it.
    let guard = Condition { revision: request.registry.caches.side.revision(&key), key };
    let members = local_queues.view("", 0).objects.into_iter().filter(|local| local.field(CLUSTER_QUEUE) == name);
    let (jobs, pods) = (cache::<Job>(request), cache::<Pod>(request));
    let length: usize = members.map(|local| jobs.waiting(local.key()) + pods.waiting(local.key())).sum();
    let cause = format!(
        "ClusterQueue {name} is full: its maximum length is {max} ({MAX_LENGTH}); Jobs that are waiting or not ready count, so try again when some have started or are deleted. A retry or rerun needs room for all its Jobs at once"
    );
    let target = request.target;
    let (own_key, kind) = (key_of(target.namespace, target.name), target.resource.info);
    let of_kind = request.registry.caches.kind(target.resource);
    let full = if request.old.is_none() && of_kind.get(&own_key).is_some() {
        status::already_exists(kind, target.name)
    } else {
        status::forbidden(kind, target.name, &cause)
    };
    let extra = if kind == Job::INFO && jobs.is_awaited(&own_key) { AWAITED_EXTRA } else { 0 };
    effects.slots.push(Slot { guard, free: (usize::try_from(max).ok()? + extra).saturating_sub(length), full });
    Some(())
}
