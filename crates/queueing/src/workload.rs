//! What the engine knows of a Job or a bare Pod.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::meta::{Object, key_of};
use api::proto::batch_v1::{Job, JobAdmission, JobQueueStatus};
use api::proto::core_v1::{Affinity, LimitRange, NodeAffinity, Pod, PodSpec};
use api::quantity::Quantity;
use api::time::{self, Instant};
use api::{condition, job_demand, queue, resources};
use prost::Message;

use crate::amount::{self, Amounts, Name};

/// The condition of a Job that was parked and asks again only because its back-off has ended. It does not preempt.
pub const REQUEUED: &str = "Requeued";

/// The UID of a Job or bare Pod.
pub type Id = Arc<str>;

/// A workload's place in its queue. The first in line is the smallest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    pub priority: i32,
    pub sequence: i64,
}

impl Order {
    pub fn of(status: &JobQueueStatus) -> Order {
        Order { priority: status.priority, sequence: status.sequence }
    }

    /// A priority that is not from a class only orders: it does not protect against preemption.
    pub(crate) fn preemption_priority(self, from_class: bool) -> i32 {
        if from_class { self.priority } else { self.priority.min(0) }
    }
}

impl Ord for Order {
    fn cmp(&self, other: &Self) -> Ordering {
        other.priority.cmp(&self.priority).then(self.sequence.cmp(&other.sequence))
    }
}

impl PartialOrd for Order {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Everything that decides whether a workload can start. Of the workloads with one shape, only the first needs to be tried.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Shape {
    /// `namespace/name`.
    pub local_queue: Name,
    /// The Pods that it wants, and the fewest with which it can start.
    pub count: i32,
    pub min_count: i32,
    /// The quantities that each Pod requests, by resource.
    pub requests: Vec<(String, String)>,
    /// An encoded PodSpec with only the node selector, required node affinity and tolerations.
    pub placement: Vec<u8>,
    /// It is stopped this many seconds after its admission.
    pub time_limit: Option<i64>,
    /// Such a workload may preempt, so it must not wait behind one of the same size that may not.
    pub priority_from_class: bool,
    /// Its Pods will probably be rejected or fit no node, so it may use free quota but must not evict others.
    pub never_preempts: bool,
}

impl Shape {
    /// The shape of one Pod without a time limit.
    pub fn new(local_queue: &str, spec: &PodSpec, requests: &BTreeMap<String, Quantity>) -> Shape {
        let node_affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let required = node_affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.clone());
        let affinity = required.map(|required| Affinity {
            node_affinity: Some(NodeAffinity {
                required_during_scheduling_ignored_during_execution: Some(required),
                ..Default::default()
            }),
            ..Default::default()
        });
        let (node_selector, tolerations) = (spec.node_selector.clone(), spec.tolerations.clone());
        Shape {
            local_queue: local_queue.into(),
            count: 1,
            min_count: 1,
            requests: requests.iter().map(|(name, quantity)| (name.clone(), quantity.to_string())).collect(),
            placement: PodSpec { node_selector, affinity, tolerations, ..Default::default() }.encode_to_vec(),
            time_limit: None,
            priority_from_class: false,
            never_preempts: false,
        }
    }

    pub(crate) fn amounts(&self) -> Amounts {
        self.requests.iter().map(|(name, text)| (name.clone(), amount::parse(name, text))).collect()
    }

    pub(crate) fn placement(&self) -> PodSpec {
        PodSpec::decode(&*self.placement).unwrap_or_default()
    }
}

/// A workload that is ready to run and has no quota.
#[derive(Clone, Debug, PartialEq)]
pub struct Waiting {
    pub order: Order,
    /// When it was created.
    pub since: Instant,
    pub shape: Arc<Shape>,
}

/// A workload that holds quota.
#[derive(Clone, Debug, PartialEq)]
pub struct Admitted {
    pub order: Order,
    pub priority_from_class: bool,
    /// When it was admitted.
    pub since: Instant,
    /// `namespace/name`.
    pub local_queue: Name,
    pub cluster_queue: Name,
    /// What each Pod is charged.
    pub requests: Amounts,
    /// The flavor that is charged, by resource.
    pub flavors: BTreeMap<String, String>,
    /// The Pods that it is charged for.
    pub count: i32,
    /// If this is above `count`, it gets the difference when that is free.
    pub wanted: i32,
    /// When it is stopped at the latest.
    pub ends: Option<Instant>,
    /// Its Pods are being stopped, so it will return its quota without being preempted.
    pub stopping: bool,
}

impl Admitted {
    pub(crate) fn new(local_queue: Name, order: Order, from_class: bool, admission: &JobAdmission) -> Admitted {
        Admitted {
            order,
            priority_from_class: from_class,
            since: time::opt(&admission.time).unwrap_or_default(),
            local_queue,
            cluster_queue: admission.cluster_queue.as_str().into(),
            requests: amount::amounts(&admission.requests),
            flavors: admission.flavors.clone(),
            count: admission.count,
            wanted: 0,
            ends: None,
            stopping: false,
        }
    }

    /// `None` if the status has no admission.
    pub fn of(namespace: &str, status: &JobQueueStatus) -> Option<Admitted> {
        let (admission, local_queue) = (status.admission.as_ref()?, key_of(namespace, &status.name).into());
        let admitted = Admitted::new(local_queue, Order::of(status), status.priority_from_class, admission);
        Some(Admitted { stopping: status.eviction.is_some(), ..admitted })
    }

    pub(crate) fn preemption_priority(&self) -> i32 {
        self.order.preemption_priority(self.priority_from_class)
    }
}

impl Waiting {
    fn new(object: &impl Object, status: &JobQueueStatus, shape: Shape) -> Waiting {
        Waiting {
            order: Order::of(status),
            since: object.created_at().unwrap_or_default(),
            shape: Arc::new(Shape { priority_from_class: status.priority_from_class, ..shape }),
        }
    }

    /// What it is once it has this admission.
    pub fn admitted(&self, admission: &JobAdmission) -> Admitted {
        let shape = &self.shape;
        let admitted = Admitted::new(shape.local_queue.clone(), self.order, shape.priority_from_class, admission);
        Admitted { ends: self.shape.time_limit.map(|seconds| time::later(admitted.since, seconds)), ..admitted }
    }

    pub(crate) fn preemption_priority(&self) -> i32 {
        self.order.preemption_priority(self.shape.priority_from_class)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Workload {
    Waiting(Waiting),
    Admitted(Admitted),
}

impl Workload {
    /// `None` if the Job neither waits for quota nor holds any. `limit_ranges` are those of its namespace.
    pub fn of_job(job: &Job, limit_ranges: &[Arc<LimitRange>]) -> Option<Workload> {
        let (status, spec) = (queue::of_job(job)?, job.spec.as_ref()?);
        let demand = job_demand::of(job);
        if job_demand::held(job).is_some() {
            let admitted = Admitted::of(job.namespace(), status)?;
            let stopping = admitted.stopping || spec.suspend == Some(true);
            // A Job that was admitted with fewer Pods than it asked for keeps that size, as in Kueue.
            let wanted = demand.filter(|it| !stopping && it.min_count == it.count).map_or(0, |it| it.count);
            return Some(Workload::Admitted(Admitted {
                wanted,
                stopping,
                ends: job_demand::deadline(job),
                ..admitted
            }));
        }
        let (demand, template) = (demand?, spec.template.as_ref()?.spec.as_ref()?);
        let requests = job_demand::pod_requests(job, limit_ranges);
        let shape = Shape {
            count: demand.count,
            min_count: demand.min_count,
            time_limit: job_demand::max_run_seconds(job),
            never_preempts: job.status.as_ref().is_some_and(|it| condition::is_true(&it.conditions, REQUEUED)),
            ..Shape::new(&key_of(job.namespace(), &status.name), template, &requests)
        };
        Some(Workload::Waiting(Waiting::new(job, status, shape)))
    }

    /// `None` unless it is a queued bare Pod that has not ended.
    pub fn of_pod(pod: &Pod) -> Option<Workload> {
        let (status, spec) = (queue::of_pod(pod.meta())?, pod.spec.as_ref()?);
        if pod.status.as_ref().is_some_and(|status| matches!(status.phase.as_str(), "Succeeded" | "Failed")) {
            return None;
        }
        let time_limit = spec.active_deadline_seconds.into_iter().chain(queue::max_exec_seconds(pod.meta())).min();
        if let Some(admitted) = Admitted::of(pod.namespace(), &status) {
            let started = pod.status.as_ref().and_then(|status| time::opt(&status.start_time));
            let ends = time_limit.map(|seconds| time::later(started.unwrap_or(admitted.since), seconds));
            return Some(Workload::Admitted(Admitted { count: 1, ends, stopping: pod.is_deleting(), ..admitted }));
        }
        // Behind another gate it could not use its quota.
        if pod.is_deleting() || !queue::is_gated(pod) || spec.scheduling_gates.len() > 1 {
            return None;
        }
        let shape = Shape::new(&key_of(pod.namespace(), &status.name), spec, &resources::pod_requests(spec));
        Some(Workload::Waiting(Waiting::new(pod, &status, Shape { time_limit, ..shape })))
    }
}
