//! Why a workload waits or is evicted, or why a queue is inactive.

use std::sync::Arc;

use api::cause::Diagnosis;
use api::proto::batch_v1::JobHold;

/// A condition's reason and message.
#[derive(Clone, Debug, PartialEq)]
pub struct Notice {
    pub reason: &'static str,
    pub why: Diagnosis,
    /// What is kept for a waiting workload.
    pub hold: Option<JobHold>,
}

impl Notice {
    pub fn new(reason: &'static str, why: impl Into<Diagnosis>) -> Arc<Notice> {
        Arc::new(Notice { reason, why: why.into(), hold: None })
    }
}

/// Kueue's reasons.
pub mod reason {
    pub use api::why::reason::{
        EXCEEDS_MAX_QUOTA, MISCONFIGURED, NO_MATCHING_FLAVOR, PREEMPTED, QUEUE_STOPPED as SUSPENDED, UNSCHEDULABLE,
        WAITING_FOR_NODES, WAITING_FOR_PREEMPTED, WAITING_FOR_QUOTA,
    };

    /// Evicted because the ClusterQueue is being drained.
    pub const CLUSTER_QUEUE_STOPPED: &str = api::why::reason::CLUSTER_QUEUE_STOPPED;
    /// Evicted because the LocalQueue is being drained.
    pub const LOCAL_QUEUE_STOPPED: &str = api::why::reason::LOCAL_QUEUE_STOPPED;

    /// The queue has a stop policy.
    pub const STOPPED: &str = "Stopped";
    /// The ClusterQueue lists a flavor that does not exist.
    pub const FLAVOR_NOT_FOUND: &str = "FlavorNotFound";
    /// The LocalQueue's ClusterQueue is missing.
    pub const CLUSTER_QUEUE_DOES_NOT_EXIST: &str = "ClusterQueueDoesNotExist";
    /// The LocalQueue's ClusterQueue is inactive.
    pub const CLUSTER_QUEUE_IS_INACTIVE: &str = "ClusterQueueIsInactive";
    /// The queue is being deleted.
    pub const TERMINATING: &str = "Terminating";
}
