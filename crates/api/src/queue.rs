//! The labels, annotations and resource names of queues, and how they are read.
//!
//! The API server decides whether a workload is queued, and records it where users cannot write: in `status.queue` of a Job,
//! and in the annotation [`POD_STATUS`] of a bare Pod. The label [`QUEUE_LABEL`] alone has no effect.

use proto::batch_v1::{Job, JobQueueStatus};
use proto::core_v1::Pod;
use proto::kueue_v1beta2::ClusterQueue;
use proto::meta_v1::ObjectMeta;

use crate::job_state::JobState;
use crate::meta::Object;

/// The API group of the queue kinds.
pub const GROUP: &str = "kueue.x-k8s.io";

/// The label of a Job or Pod that names its LocalQueue.
pub const QUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";
/// The label of a Job or Pod that names its WorkloadPriorityClass.
pub const PRIORITY_LABEL: &str = "kueue.x-k8s.io/priority-class";
/// The label of a Job or Pod that limits the seconds for which it is admitted.
pub const MAX_EXEC_TIME_LABEL: &str = "kueue.x-k8s.io/max-exec-time-seconds";
/// The annotation of a Job that lets it be admitted with fewer Pods than its parallelism.
pub const MIN_PARALLELISM: &str = "kueue.x-k8s.io/job-min-parallelism";
/// The scheduling gate behind which a bare Pod waits for quota.
pub const GATE: &str = "kueue.x-k8s.io/admission";
/// The LocalQueue that takes the Jobs and Pods without [`QUEUE_LABEL`].
pub const DEFAULT_QUEUE: &str = "default";

/// The resource of which a workload requests 1 for each Pod.
pub const PODS: &str = "pods";
/// The resource of which each workload requests 1.
pub const JOBS: &str = "raftsman.io/jobs";
/// The annotation of a ClusterQueue that limits the number of its waiting workloads.
pub const MAX_LENGTH: &str = "raftsman.io/max-length";
/// The flavor in which a cohort without any quota shares the capacity of the nodes.
pub const CAPACITY_FLAVOR: &str = "cluster-capacity";
/// The annotation of a ClusterQueue that says whether resources without a quota block a workload: one of [`QUOTA_CHECKS`].
pub const QUOTA_CHECK: &str = "raftsman.io/quota-check";
/// The values of [`QUOTA_CHECK`].
pub const QUOTA_CHECKS: [&str; 2] = ["BlockUndeclared", "IgnoreUndeclared"];
/// The label of a Namespace that rejects Jobs and Pods without a queue. Its value is `true`.
pub const REQUIRE_QUEUE: &str = "raftsman.io/require-queue";
/// The annotation of a queued bare Pod: its [`JobQueueStatus`] as JSON. Only the control plane can write it, or any other
/// annotation or finalizer of a Job or Pod that starts with it.
pub const POD_STATUS: &str = "raftsman.io/queue";
/// The annotation of a Pod whose `activeDeadlineSeconds` is its queue's run time limit. Storing results does not count toward that.
pub const RUN_LIMIT_ANNOTATION: &str = "raftsman.io/queue-run-limit";
/// The annotation of a Job whose manifest has `suspend: true` only because Kueue used to require that.
pub const CREATED_SUSPENDED: &str = "raftsman.io/created-suspended";

/// The condition of a ClusterQueue or LocalQueue that says whether it admits workloads.
pub const ACTIVE: &str = "Active";

/// `spec.stopPolicy` of a ClusterQueue or LocalQueue, in order of severity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopPolicy {
    /// Workloads are admitted.
    #[default]
    None,
    /// No more workloads are admitted.
    Hold,
    /// The admitted workloads are also evicted.
    HoldAndDrain,
}

impl StopPolicy {
    /// Reads a validated `spec.stopPolicy`.
    pub fn of(field: Option<&str>) -> StopPolicy {
        match field {
            Some("Hold") => StopPolicy::Hold,
            Some("HoldAndDrain") => StopPolicy::HoldAndDrain,
            _ => StopPolicy::None,
        }
    }

    /// The value of `spec.stopPolicy`.
    pub const fn as_str(self) -> &'static str {
        match self {
            StopPolicy::None => "None",
            StopPolicy::Hold => "Hold",
            StopPolicy::HoldAndDrain => "HoldAndDrain",
        }
    }
}

/// The Job's place in its queue; `None` if it is not subject to queues.
pub fn of_job(job: &Job) -> Option<&JobQueueStatus> {
    job.status.as_ref()?.queue.as_ref()
}

/// A bare Pod's place in its queue; `None` if it is not subject to queues.
pub fn of_pod(meta: &ObjectMeta) -> Option<JobQueueStatus> {
    let json = meta.annotations.get(POD_STATUS)?;
    proto::json::decode(json.as_bytes()).ok().map(|decoded| decoded.value)
}

/// Records a bare Pod's place in its queue.
pub fn set_on_pod(meta: &mut ObjectMeta, status: &JobQueueStatus) {
    meta.annotations.insert(POD_STATUS.to_owned(), proto::json::to_string(status));
}

/// Whether the Pod has the scheduling gate [`GATE`].
pub fn is_gated(pod: &Pod) -> bool {
    pod.spec.iter().flat_map(|spec| &spec.scheduling_gates).any(|gate| gate.name == GATE)
}

/// The LocalQueue whose length the Job counts towards: it holds no quota, and has neither finished nor been deleted.
pub fn job_waits_in(job: &Job) -> Option<&str> {
    let queue = of_job(job).filter(|queue| queue.admission.is_none())?;
    (!job.is_deleting() && !JobState::of(job).is_finished()).then_some(&queue.name)
}

/// The LocalQueue whose length the Pod counts towards.
pub fn pod_waits_in(pod: &Pod) -> Option<String> {
    (is_gated(pod) && !pod.is_deleting()).then(|| of_pod(pod.meta())).flatten().map(|queue| queue.name)
}

/// The value of [`MAX_EXEC_TIME_LABEL`], if it is valid.
pub fn max_exec_seconds(meta: &ObjectMeta) -> Option<i64> {
    positive(meta.labels.get(MAX_EXEC_TIME_LABEL)?).map(i64::from)
}

/// The value of [`MIN_PARALLELISM`], if it is valid.
pub fn min_parallelism(meta: &ObjectMeta) -> Option<i32> {
    positive(meta.annotations.get(MIN_PARALLELISM)?)
}

/// The value of [`MAX_LENGTH`], if it is valid.
pub fn max_length(queue: &ClusterQueue) -> Option<i32> {
    positive(queue.annotation(MAX_LENGTH)?)
}

fn positive(text: &str) -> Option<i32> {
    text.parse().ok().filter(|number| *number > 0)
}
