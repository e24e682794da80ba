//! The maximum length of a ClusterQueue: how many Jobs and Pods may wait in all its LocalQueues.
//!
//! Only users' writes are limited. An evicted Job returns to a full queue, too.

use api::meta::key_of;
use api::queue::{self, MAX_LENGTH};
use api::status;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};

use super::{Effects, Request, cache};
use crate::commit::Condition;
use crate::registry::guards::{GUARDS, Slot};

const CLUSTER_QUEUE: &str = "spec.clusterQueue";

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
        "ClusterQueue {name} is full: its maximum length is {max} ({MAX_LENGTH}); try again when waiting Jobs have started"
    );
    let full = status::forbidden(request.target.resource.info, request.target.name, &cause);
    effects.slots.push(Slot { guard, free: usize::try_from(max).ok()?.saturating_sub(length), full });
    Some(())
}
