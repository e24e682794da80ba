//! Everything that a run depends on, as data. A seed generates a plan, and shrinking edits it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::network::Traffic;

pub const NAMESPACES: [&str; 3] = ["default", "team-a", "team-b"];
pub const USERS: [&str; 2] = ["first-user", "second-user"];
/// `raftsman.io/max-run-time` of a queue that has one.
pub const QUEUE_RUN_SECONDS: u64 = 40;
/// `terminationGracePeriodSeconds` of every Pod.
pub const GRACE_SECONDS: u64 = 12;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// Seeds the delays, and all randomness in the product.
    pub seed: u64,
    /// The longest usual delay of a message.
    pub latency_ms: u64,
    pub node_cpus: Vec<i64>,
    /// Each node is a flavor of its own name, in which each queue has its whole quota. Otherwise there is one flavor.
    #[serde(default)]
    pub has_flavors: bool,
    pub queues: Vec<Queue>,
    pub resource_quotas: Vec<ResourceQuota>,
    pub steps: Vec<Step>,
}

/// A ClusterQueue, with a LocalQueue of its name in each namespace. Amounts are CPUs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Queue {
    pub name: String,
    pub nominal: i64,
    pub borrowing_limit: Option<i64>,
    /// There is one cohort.
    pub is_in_cohort: bool,
    pub is_strict: bool,
    pub preempts_lower_priority: bool,
    pub reclaims: bool,
    pub preempts_for_fair_share: bool,
    pub limits_run_time: bool,
    /// Its `raftsman.io/requeue-after` is shorter than a slow victim takes to stop.
    pub requeues_early: bool,
    pub policies: BTreeSet<Policy>,
}

/// A setting of a queue that changes its order or its choice of victims in a way that the checkers do not model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Policy {
    FairUsers,
    TripleWeight,
    PreemptsNewer,
    ReclaimsOnlyLowerPriority,
    /// It preempts in one flavor before it tries the next.
    PrefersPreempting,
    /// It tries the next flavor before it borrows in one.
    AvoidsBorrowing,
}

/// A namespace has at most one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceQuota {
    pub namespace: String,
    pub cpus: i64,
    pub pods: Option<i64>,
    /// Whether it covers only the Pods with `activeDeadlineSeconds`, or only those without.
    pub terminating: Option<bool>,
}

/// What a Job can have. Each is drawn independently of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Feature {
    Queue,
    Array,
    MinParallelism,
    Gang,
    RestartAll,
    Dependency,
    /// Some of its Pods exit with 1.
    Failures,
    Retries,
    FailurePolicy,
    JobDeadline,
    ExecutionLimit,
    PodDeadline,
    TaskTimeout,
    Checkpoint,
    Requeue,
    WorkloadPriority,
    PodPriority,
    SlowStop,
    /// It is in a namespace that may have one.
    ResourceQuota,
    /// Its nodes store its checkpoints, which takes a few seconds. The next three refine this.
    Storing,
    /// Storing waits for room for much longer.
    FullFileQuota,
    /// Some of its Pods ask to be continued.
    Slices,
    /// Some of its Pods save nothing new.
    Unsaved,
    /// It has a stall timeout, and some of its Pods hang.
    Stalls,
    /// It has `memoryRetry`, and some of its tasks need two more steps.
    Growth,
    /// Some of its Pods exit with 1 because of a bad checkpoint. It refines `Storing`.
    Torn,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    pub name: String,
    pub features: BTreeSet<Feature>,
    /// Of each Pod.
    pub cpus: i64,
    pub run_ms: u64,
    /// The index in [`USERS`] of who submits it.
    pub user: usize,
    /// Each of the following applies only with its feature.
    pub queue: String,
    pub namespace: String,
    pub parallelism: i64,
    pub completions: i64,
    pub depends_on: String,
    pub limit_seconds: u64,
    pub has_top_priority: bool,
}

impl Job {
    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub fn namespace(&self) -> &str {
        if self.has(Feature::ResourceQuota) { &self.namespace } else { NAMESPACES[0] }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// From the moment at which the cluster is ready.
    pub at_ms: u64,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    Submit(Job),
    User {
        job: String,
        request: UserRequest,
    },
    /// Sets the CPUs of a ResourceQuota.
    SetResourceQuota {
        namespace: String,
        cpus: i64,
    },
    Fault {
        fault: Fault,
        duration_ms: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserRequest {
    /// It is resumed after so many milliseconds.
    Suspend(u64),
    Cancel,
    Delete,
    Retry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    Slow { is_scheduler: bool, traffic: Traffic, delay_ms: u64 },
    LostResponses,
    LeaderHandover,
    LeaderCrash,
    Node { index: usize, kind: NodeFault },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeFault {
    Drain,
    Partition,
    AgentRestart,
    /// The machine is gone. Its Node is deleted, and a new one takes its name.
    Replacement,
    /// It refuses new Pods, as with a full disk, and gets its taint late.
    Refusal,
}

impl Plan {
    /// Whether the checkers can compute whose turn it is, and who may be preempted.
    pub fn is_modelled(&self) -> bool {
        !self.has_flavors && self.queues.iter().all(|queue| queue.policies.is_empty())
    }

    pub fn queue(&self, name: &str) -> &Queue {
        self.queues.iter().find(|queue| queue.name == name).expect("Jobs name only the plan's queues")
    }

    pub fn job(&self, name: &str) -> Option<&Job> {
        self.steps.iter().find_map(|step| match &step.action {
            Action::Submit(job) if job.name == name => Some(job),
            _ => None,
        })
    }
}

impl Step {
    pub fn at(&self) -> Duration {
        Duration::from_millis(self.at_ms)
    }

    /// When its effect is undone.
    pub fn end(&self) -> Duration {
        let duration_ms = match self.action {
            Action::Fault { duration_ms, .. } | Action::User { request: UserRequest::Suspend(duration_ms), .. } => {
                duration_ms
            }
            _ => 0,
        };
        Duration::from_millis(self.at_ms + duration_ms)
    }
}
