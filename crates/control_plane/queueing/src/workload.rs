//! What the engine knows of a Job or a bare Pod.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::job_state::JobState;
use api::meta::{Object, key_of};
use api::own_limit::OwnLimit;
use api::proto::batch_v1::{Job, JobAdmission, JobQueueStatus};
use api::proto::core_v1::{Affinity, LimitRange, NodeAffinity, Pod, PodSpec};
use api::quantity::Quantity;
use api::time::{self, Instant};
use api::why::reason::PREEMPTED;
use api::{condition, job_demand, job_gang, queue, resources};
use prost::Message;

use crate::amount::{self, Amounts, Name};
use crate::awaited::{creator_account, driver_account};
use crate::interrupted::keeps_room_until;
use crate::resource_quota::PodCharge;

/// The condition of a Job that was parked and asks again only because its back-off has ended. It does not preempt.
pub const REQUEUED: &str = api::condition::REQUEUED;

/// An evicted Job preempts nobody for this long, doubled for each earlier eviction. Mixed policies could otherwise form a cycle.
const BACK_OFF_SECONDS: i64 = 10;
const BACK_OFF_DOUBLINGS_MAX: i32 = 9;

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
    /// The Pods of a gang that need nodes together; 0 if it is not a gang.
    pub together: i32,
    /// It takes and returns quota Pod by Pod.
    pub is_array: bool,
    /// For further Pods of an admitted workload: its ClusterQueue, and its flavors by resource.
    pub held: Option<(Name, BTreeMap<String, String>)>,
    /// Who created it.
    pub user: Name,
    /// See [`creator_account`]. Unlike `user`, it is also set for a bare Pod.
    pub creator: Option<Name>,
    /// The quantities that each Pod requests, by resource.
    pub requests: Vec<(String, String)>,
    /// What each Pod uses of the namespace's ResourceQuotas.
    pub charge: PodCharge,
    /// The same for an array that is not admitted yet, if its queue gives its Pods a deadline.
    pub charge_with_deadline: Option<PodCharge>,
    /// An encoded Pod with only what decides its placement.
    pub pod: Vec<u8>,
    /// For an admitted Job that avoids nodes and could change its flavors: a Pod with its own node selector and tolerations.
    pub own_placement: Option<Vec<u8>>,
    /// False if it gets only quota, because another scheduler or a gate decides when its Pods are placed.
    pub needs_nodes: bool,
    /// Orders it among other pools and unqueued Pods.
    pub pod_priority: i32,
    /// Its PriorityClass lets it take the nodes of Pods below this priority.
    pub preempts_below: Option<i32>,
    /// The end of its back-off after an eviction.
    pub preempts_from: Option<Instant>,
    /// It is a gang that a node has interrupted, and keeps free room until then.
    pub keeps_room_until: Option<Instant>,
    /// It is stopped this many seconds after its admission.
    pub time_limit: Option<i64>,
    /// The same for each Pod of an array.
    pub pod_limit: Option<i64>,
    /// Decides whether its queue's default run time applies.
    pub own_limit: OwnLimit,
    /// Such a workload may preempt, so it must not wait behind one of the same size that may not.
    pub priority_from_class: bool,
    /// Its policy forbids evicting others, or its Pods will probably not start.
    pub never_preempts: bool,
    /// Its namespace would reject its Pods even if it were empty, so nothing is reserved for it.
    pub is_forbidden: bool,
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
            pod: Pod {
                spec: Some(PodSpec { node_selector, affinity, tolerations, ..Default::default() }),
                ..Default::default()
            }
            .encode_to_vec(),
            ..Shape::default()
        }
    }

    /// The shape of a Job that waits, or of one more Pod of an admitted Job.
    pub fn of_job(job: &Job, limit_ranges: &[Arc<LimitRange>]) -> Option<Shape> {
        let (status, place, spec) = (job.status.as_ref()?, queue::of_job(job)?, job.spec.as_ref()?);
        let (template, is_array) = (spec.template.as_ref()?.spec.as_ref()?, job_demand::array_minimum(job).is_some());
        let back_off = BACK_OFF_SECONDS << (place.evictions - 1).clamp(0, BACK_OFF_DOUBLINGS_MAX);
        let preempted = place.eviction.as_ref().filter(|it| it.reason == PREEMPTED).and_then(|it| time::opt(&it.time));
        let shape = Shape {
            is_array,
            user: status.created_by.as_str().into(),
            creator: creator_account(&status.created_by),
            time_limit: job_demand::max_run_seconds(job),
            pod_limit: template.active_deadline_seconds.filter(|_| is_array),
            own_limit: OwnLimit::of_job(job),
            priority_from_class: place.priority_from_class,
            preempts_from: preempted.map(|at| time::later(at, back_off)),
            keeps_room_until: keeps_room_until(spec, status),
            never_preempts: condition::is_true(&status.conditions, REQUEUED),
            ..Shape::new(&key_of(job.namespace(), &place.name), template, &job_demand::pod_requests(job, limit_ranges))
        };
        if let Some(admission) = job_demand::held(job) {
            let may_move = status.avoidance.is_some() && (admission.min_count == 1 || status.active == 0);
            let own_placement = may_move.then(|| shape.pod.clone());
            return Some(Shape { own_placement, ..shape.within(admission) });
        }
        let job_demand::Demand { count, min_count } = job_demand::of(job)?;
        Some(Shape { count, min_count, together: job_gang::min_count(spec).unwrap_or(0).min(min_count), ..shape })
    }

    /// The shape of one more Pod. Only an array preempts for it.
    fn within(self, admission: &JobAdmission) -> Shape {
        Shape {
            count: 1,
            min_count: 1,
            together: 0,
            held: Some((admission.cluster_queue.as_str().into(), admission.flavors.clone())),
            requests: admission.requests.iter().map(|(name, amount)| (name.clone(), amount.string.clone())).collect(),
            charge: self.charge_with(admission.run_seconds).clone(),
            charge_with_deadline: None,
            never_preempts: self.never_preempts || admission.min_count == 0,
            ..self
        }
    }

    pub(crate) fn amounts(&self) -> Amounts {
        self.requests.iter().map(|(name, text)| (name.clone(), amount::parse(name, text))).collect()
    }

    pub fn pod(&self) -> Pod {
        Pod::decode(&*self.pod).unwrap_or_default()
    }
}

/// A workload that is ready to run and has no quota.
#[derive(Clone, Debug, PartialEq)]
pub struct Waiting {
    pub name: Name,
    pub order: Order,
    /// When it was created.
    pub since: Instant,
    pub shape: Arc<Shape>,
}

/// A workload that holds quota.
#[derive(Clone, Debug, PartialEq)]
pub struct Admitted {
    pub name: Name,
    pub user: Name,
    /// See [`driver_account`].
    pub account: Option<Name>,
    pub order: Order,
    pub priority_from_class: bool,
    /// When it was admitted.
    pub since: Instant,
    /// `namespace/name`.
    pub local_queue: Name,
    pub cluster_queue: Name,
    /// What each Pod is charged.
    pub requests: Amounts,
    /// What each Pod uses of the namespace's ResourceQuotas.
    pub charge: PodCharge,
    /// The flavor that is charged, by resource.
    pub flavors: BTreeMap<String, String>,
    /// The Pods that it is charged for.
    pub count: i32,
    /// Those of them that the stored admission lacks, as the [`crate::Ledger`] knows it: they have just been granted, or have
    /// ended and the scheduler has not seen that yet.
    pub unstored: i32,
    /// If this is above `count`, it waits for the difference.
    pub wanted: i32,
    /// The shape of one more Pod. It may be unset unless the workload wants more or keeps room.
    pub shape: Option<Arc<Shape>>,
    /// The fewest Pods with which an array runs; 0 for a workload that is evicted whole.
    pub min_count: i32,
    /// The Pods that have been granted in all, including those that have ended.
    pub granted: i64,
    /// The longest run that it has lost, in seconds.
    pub longest_lost: i64,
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
            charge: PodCharge::default(),
            flavors: admission.flavors.clone(),
            count: admission.count,
            unstored: 0,
            wanted: 0,
            name: Name::default(),
            user: Name::default(),
            account: None,
            shape: None,
            min_count: admission.min_count,
            granted: admission.granted,
            longest_lost: 0,
            ends: None,
            stopping: false,
        }
    }

    /// `None` if the status has no admission.
    pub fn of(namespace: &str, status: &JobQueueStatus) -> Option<Admitted> {
        let (admission, local_queue) = (status.admission.as_ref()?, key_of(namespace, &status.name).into());
        let admitted = Admitted::new(local_queue, Order::of(status), status.priority_from_class, admission);
        let longest_lost = status.interruptions.iter().map(|it| it.run_seconds).max().unwrap_or_default();
        Some(Admitted { stopping: status.eviction.is_some(), longest_lost, ..admitted })
    }

    /// The Pods for which an array stays charged between their runs.
    pub(crate) fn kept(&self) -> i32 {
        if self.min_count > 1 { self.min_count } else { 0 }
    }

    /// The demand of one more Pod.
    pub(crate) fn next_pod(&self) -> Option<Waiting> {
        let shape = self.shape.clone()?;
        Some(Waiting { name: self.name.clone(), order: self.order, since: self.since, shape })
    }

    pub(crate) fn preemption_priority(&self) -> i32 {
        self.order.preemption_priority(self.priority_from_class)
    }
}

impl Waiting {
    fn new(object: &impl Object, status: &JobQueueStatus, shape: Shape) -> Waiting {
        Waiting {
            name: object.name().into(),
            order: Order::of(status),
            since: object.created_at().unwrap_or_default(),
            shape: Arc::new(Shape { priority_from_class: status.priority_from_class, ..shape }),
        }
    }

    /// What it is once it has this admission.
    pub fn admitted(&self, admission: &JobAdmission) -> Admitted {
        let shape = &self.shape;
        let admitted = Admitted::new(shape.local_queue.clone(), self.order, shape.priority_from_class, admission);
        let limit = shape.time_limit.into_iter().chain(admission.run_seconds.filter(|_| !shape.is_array)).min();
        Admitted {
            name: self.name.clone(),
            user: shape.user.clone(),
            ends: limit.map(|seconds| time::later(admitted.since, seconds)),
            charge: shape.charge_with(admission.run_seconds).clone(),
            wanted: if shape.is_array { shape.count } else { 0 },
            shape: Some(Arc::new(Shape::clone(shape).within(admission))),
            ..admitted
        }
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
        let Some(admission) = job_demand::held(job) else {
            return Some(Workload::Waiting(Waiting::new(job, status, Shape::of_job(job, limit_ranges)?)));
        };
        let admitted = Admitted::of(job.namespace(), status)?;
        let is_ending = matches!(JobState::of(job), JobState::Failing | JobState::Succeeding);
        // The Pods of a Job that a restore has paused keep running.
        let is_suspended = spec.suspend == Some(true) && !api::restore::is_paused(job.meta(), spec.suspend);
        let stopping = admitted.stopping || is_suspended || is_ending;
        let wanted = match job_demand::of(job).filter(|_| !stopping) {
            Some(_) if admission.min_count > 0 => admission.count.saturating_add(admission.pending),
            // A gang or work queue that was admitted with fewer Pods than it asked for keeps that size, as in Kueue.
            Some(demand) if demand.min_count == demand.count || job_demand::array_minimum(job).is_some() => {
                demand.count - admission.storing
            }
            _ => 0,
        };
        let keeps_room = job.status.iter().any(|it| it.back_off.is_some() || it.avoidance.is_some())
            || keeps_room_until(spec, job.status.as_ref()?).is_some();
        let shape =
            (wanted > admission.count || keeps_room).then(|| Shape::of_job(job, limit_ranges)).flatten().map(Arc::new);
        let (name, user) = (job.name().into(), job.status.as_ref()?.created_by.as_str());
        Some(Workload::Admitted(Admitted {
            name,
            user: user.into(),
            account: spec.template.as_ref().and_then(|it| driver_account(job.namespace(), it.spec.as_ref()?, user)),
            wanted,
            shape,
            stopping,
            ends: job_demand::deadline(job),
            ..admitted
        }))
    }

    /// `None` unless it is a queued bare Pod that has not ended.
    pub fn of_pod(pod: &Pod) -> Option<Workload> {
        let (status, spec) = (queue::of_pod(pod.meta())?, pod.spec.as_ref()?);
        if api::pod_phase::has_ended(pod) {
            return None;
        }
        let time_limit = spec.active_deadline_seconds.into_iter().chain(queue::max_exec_seconds(pod.meta())).min();
        let user = pod.status.as_ref().map_or("", |status| &status.created_by);
        if let Some(admitted) = Admitted::of(pod.namespace(), &status) {
            let started = pod.status.as_ref().and_then(|status| time::opt(&status.start_time));
            let ends = time_limit.map(|seconds| time::later(started.unwrap_or(admitted.since), seconds));
            let (account, stopping) = (driver_account(pod.namespace(), spec, user), pod.is_deleting());
            return Some(Workload::Admitted(Admitted { count: 1, ends, account, stopping, ..admitted }));
        }
        // Behind another gate it could not use its quota.
        if pod.is_deleting() || !queue::is_gated(pod) || spec.scheduling_gates.len() > 1 {
            return None;
        }
        let shape = Shape::new(&key_of(pod.namespace(), &status.name), spec, &resources::pod_requests(spec));
        let own_limit = OwnLimit::of_pod(pod.meta(), spec);
        let shape = Shape { time_limit, own_limit, creator: creator_account(user), ..shape };
        Some(Workload::Waiting(Waiting::new(pod, &status, shape)))
    }
}
