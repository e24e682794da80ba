//! A Pod as the scheduler keeps it. The informer, the pending queues and the cluster share one copy.

use std::sync::Arc;

use api::cause::{Diagnosed, Diagnosis};
use api::meta::Object;
use api::proto::core_v1::{ObjectReference, Pod, PodGang, PodSpec};
use api::proto::meta_v1::ObjectMeta;
use api::{condition, priority, time};
use chrono::{DateTime, Utc};
use prost::Message;
use queueing::Phase;

use crate::model::class::Class;
use crate::model::gang_marks;
use crate::model::marks::{Common, Marks};
use crate::model::pool::Pool;

/// Pods that name another scheduler are ignored until they are bound.
const SCHEDULER_NAME: &str = "default-scheduler";

/// The field selector of the watch: Pods that have ended use no resources.
pub const UNFINISHED: &str = "status.phase!=Succeeded,status.phase!=Failed";

pub fn is_unfinished(pod: &Pod) -> bool {
    !api::pod_phase::has_ended(pod)
}

pub type Uid = Arc<str>;

/// What a Pod is to the scheduler.
#[derive(Debug, Clone)]
pub enum Stage {
    /// It waits for a node.
    Waiting(Stored),
    /// It uses resources of this node, also while it terminates.
    Placed(String),
    /// It is not stored, and represents a Pod of a queued workload.
    StandIn(Phase),
    /// It has ended or only stores its files, was deleted before it had a node, has a scheduling gate, or belongs to another scheduler.
    Apart,
}

/// What the API has stored of a waiting Pod.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The whole Pod, for status writes. Encoded, it takes a fraction of the memory.
    encoded: Box<[u8]>,
    /// The message of its `PodScheduled` condition.
    pub message: Option<Arc<Diagnosis>>,
    pub nominated_node: Option<Arc<str>>,
    /// Whether a Job controls it.
    pub is_of_job: bool,
}

/// The gang that a Pod belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gang {
    /// `namespace/name`.
    pub key: Arc<str>,
    pub min_count: usize,
    pub topology_key: String,
    pub preempt_together: bool,
}

/// What limits a Pod's run time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Lifetime {
    /// `activeDeadlineSeconds`.
    pub seconds: Option<i64>,
    /// Its Job's deadline, or the end of its grace period.
    pub deadline: Option<DateTime<Utc>>,
}

impl Lifetime {
    /// The latest end of a Pod that starts at `start`.
    pub fn end(self, start: DateTime<Utc>) -> Option<DateTime<Utc>> {
        earliest(self.seconds.map(|seconds| time::later(start, seconds)), self.deadline)
    }

    /// Ends no later than either of the two.
    pub fn shorter(self, other: Self) -> Self {
        Self { seconds: earliest(self.seconds, other.seconds), deadline: earliest(self.deadline, other.deadline) }
    }
}

/// The smaller of two limits, where `None` is no limit.
pub fn earliest<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
    a.into_iter().chain(b).min()
}

#[derive(Debug, Clone)]
pub struct SeenPod {
    pub uid: Uid,
    pub name: Box<str>,
    pub stage: Stage,
    pub class: Arc<Class>,
    pub marks: Marks,
    /// Orders pending Pods.
    pub priority: i32,
    /// Decides who preempts whom. Only a PriorityClass raises it above 0.
    pub preemption_priority: i32,
    pub may_preempt: bool,
    /// See [`gang_marks::is_preempted`].
    pub is_preempted: bool,
    /// See [`gang_marks::is_starting`].
    pub is_starting: bool,
    /// Its encoded size in bytes.
    pub size: u32,
    pub gang: Option<Arc<Gang>>,
    pub created: DateTime<Utc>,
    pub started: Option<DateTime<Utc>>,
    /// Its `deletionTimestamp`: the end of its grace period.
    pub deletion: Option<DateTime<Utc>>,
    pub lifetime: Lifetime,
    /// The queued Job or bare Pod that is charged for it.
    pub workload: Option<Uid>,
    /// See [`queueing::creator_account`].
    pub creator: Option<Arc<str>>,
    /// See [`queueing::driver_account`]. Only set once it is bound.
    pub account: Option<Arc<str>>,
    /// `terminationGracePeriodSeconds`.
    pub grace: i64,
}

/// Interns what Pods have in common.
#[derive(Debug, Default)]
pub struct Pools {
    classes: Pool<Class>,
    marks: Pool<Common>,
    gangs: Pool<Gang>,
}

impl SeenPod {
    pub fn of(pod: &Pod, pools: &mut Pools) -> Self {
        let (spec, status) = (pod.spec.as_ref(), pod.status.as_ref());
        let job_deadline = spec.and_then(|spec| time::opt(&spec.job_deadline));
        let creator = status.map_or("", |status| &status.created_by);
        let bound = spec.filter(|spec| !spec.node_name.is_empty());
        let deletion = time::opt(&pod.meta().deletion_timestamp);
        Self {
            uid: pod.uid().into(),
            name: pod.name().into(),
            stage: stage(pod),
            class: Class::of(pod, &mut pools.classes),
            marks: Marks::of(pod, &mut pools.marks),
            priority: spec.and_then(|spec| spec.priority).unwrap_or_default(),
            preemption_priority: priority::preemption_priority(pod),
            may_preempt: priority::may_preempt(pod),
            is_preempted: gang_marks::is_preempted(pod),
            is_starting: gang_marks::is_starting(pod),
            size: u32::try_from(pod.encoded_len()).unwrap_or(u32::MAX),
            gang: spec.and_then(|spec| spec.gang.as_ref()).map(|it| gang(pod.namespace(), it, &mut pools.gangs)),
            created: pod.created_at().unwrap_or_default(),
            started: status.and_then(|status| time::opt(&status.start_time)),
            deletion,
            lifetime: Lifetime {
                seconds: spec.and_then(|spec| spec.active_deadline_seconds),
                deadline: earliest(job_deadline, deletion),
            },
            workload: workload(pod),
            creator: queueing::creator_account(creator),
            account: bound.and_then(|spec| queueing::driver_account(pod.namespace(), spec, creator)),
            grace: spec.and_then(|spec| spec.termination_grace_period_seconds).unwrap_or_default(),
        }
    }

    pub fn namespace(&self) -> &str {
        self.marks.namespace()
    }

    /// `namespace/name`.
    pub fn key(&self) -> String {
        api::meta::key_of(self.namespace(), &self.name)
    }

    /// Who holds room for it: its gang's key, or else its UID.
    pub fn owner(&self) -> &Arc<str> {
        self.gang.as_ref().map_or(&self.uid, |gang| &gang.key)
    }

    /// Its namespace, name and UID.
    pub fn metadata(&self) -> ObjectMeta {
        let (namespace, name, uid) = (self.namespace().to_owned(), self.name.to_string(), self.uid.to_string());
        ObjectMeta { namespace, name, uid, ..Default::default() }
    }

    pub fn reference(&self) -> ObjectReference {
        api::meta::object_reference(&Pod { metadata: Some(self.metadata()), ..Default::default() })
    }

    /// A waiting Pod in full. Of any other Pod, only [`SeenPod::metadata`] is known.
    pub fn decode(&self) -> Pod {
        let whole = self.stored().and_then(|stored| Pod::decode(&*stored.encoded).ok());
        whole.unwrap_or_else(|| Pod { metadata: Some(self.metadata()), ..Default::default() })
    }

    /// `None` for a real Pod.
    pub fn role(&self) -> Option<Phase> {
        if let Stage::StandIn(role) = self.stage { Some(role) } else { None }
    }

    /// `None` unless it waits.
    pub fn stored(&self) -> Option<&Stored> {
        match &self.stage {
            Stage::Waiting(stored) => Some(stored),
            _ => None,
        }
    }

    /// The `status.nominatedNodeName` of a waiting Pod.
    pub fn stored_nomination(&self) -> Option<&str> {
        self.stored()?.nominated_node.as_deref()
    }
}

fn gang(namespace: &str, gang: &PodGang, pool: &mut Pool<Gang>) -> Arc<Gang> {
    pool.get([namespace.as_bytes(), b"/", &gang.encode_to_vec()].concat(), || Gang {
        key: format!("{namespace}/{}", gang.name).into(),
        min_count: usize::try_from(gang.min_count).unwrap_or_default(),
        topology_key: gang.topology_key.clone(),
        preempt_together: gang.preempt_together,
    })
}

fn workload(pod: &Pod) -> Option<Uid> {
    let bare = pod.annotation(api::queue::POD_STATUS).map(|_| pod.uid().into());
    bare.or_else(|| Some(queueing::Charge::of_pod(pod.meta())?.job_uid().into()))
}

/// Whether this scheduler places such a Pod as soon as it exists.
pub fn is_schedulable(spec: &PodSpec) -> bool {
    spec.node_name.is_empty()
        && spec.scheduling_gates.is_empty()
        && matches!(spec.scheduler_name.as_str(), "" | SCHEDULER_NAME)
}

fn stage(pod: &Pod) -> Stage {
    let (Some(spec), status) = (&pod.spec, pod.status.as_ref()) else { return Stage::Apart };
    if !api::pod_phase::holds_resources(pod) {
        return Stage::Apart;
    }
    if !spec.node_name.is_empty() {
        return Stage::Placed(spec.node_name.clone());
    }
    if pod.is_deleting() || !is_schedulable(spec) {
        return Stage::Apart;
    }
    let scheduled = status.and_then(|status| condition::find(&status.conditions, "PodScheduled"));
    let non_empty = |text: &str| (!text.is_empty()).then(|| Arc::from(text));
    Stage::Waiting(Stored {
        encoded: pod.encode_to_vec().into(),
        message: scheduled.filter(|it| it.reason == "Unschedulable").map(|it| Arc::new(it.diagnosis())),
        nominated_node: status.and_then(|status| non_empty(&status.nominated_node_name)),
        is_of_job: pod.controller().is_some_and(|owner| owner.kind == "Job"),
    })
}
