//! The informers of the kinds that configure queues.

use api::proto::kueue_v1beta2::{ClusterQueue, Cohort, LocalQueue, ResourceFlavor};
use client::informer::Informer;

pub struct QueueInformers {
    pub cluster_queues: Informer<ClusterQueue>,
    pub local_queues: Informer<LocalQueue>,
    pub flavors: Informer<ResourceFlavor>,
    pub cohorts: Informer<Cohort>,
}
