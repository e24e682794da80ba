//! A decision to preempt, as the queue engine or the scheduler has logged it. Objects are named by their UIDs.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Decision {
    /// By the server's wall clock, which shows true time only without clock faults.
    pub at: Duration,
    /// In a decision of the scheduler, `workload` is one of the Pods that need the room.
    pub preemptor: Allotment,
    pub victims: Vec<Chosen>,
    /// `None` in a decision of the scheduler.
    pub engine: Option<EngineState>,
}

/// What the queue engine knew.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EngineState {
    pub epoch: i64,
    pub number: u64,
    pub jobs_revision: i64,
    pub pods_revision: i64,
    /// The grants that it had not seen stored. Only a first grant has flavors.
    pub grants: Vec<Allotment>,
    pub promises: Vec<Allotment>,
}

/// Room for some Pods of a workload.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Allotment {
    pub workload: String,
    pub count: i64,
    /// By resource.
    pub flavors: BTreeMap<String, String>,
    pub nodes: Vec<String>,
    /// How many Pods of the workload the scheduler had on nodes.
    pub placed: usize,
}

impl Allotment {
    /// The queues of the workloads have one resource group.
    pub fn flavor(&self) -> &str {
        self.flavors.values().next().map_or("", String::as_str)
    }
}

/// A whole workload, some Pods of an array, or unqueued Pods.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Chosen {
    pub ground: Ground,
    pub workload: Option<String>,
    pub is_whole: bool,
    pub pods: Vec<String>,
}

impl Chosen {
    /// The UID of the Job that loses its admission.
    pub fn evicted(&self) -> Option<&str> {
        self.workload.as_deref().filter(|_| self.is_whole)
    }

    /// Whether this Job is evicted, or this Pod is stopped.
    pub fn includes(&self, uid: &str) -> bool {
        self.evicted() == Some(uid) || self.pods.iter().any(|pod| pod == uid)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Ground {
    Reclaim,
    FairShare,
    InQueue,
    PodPriority,
}
