//! The reasons that Raftsman itself writes to `status.waiting` and `status.failures`, or treats specially. Nodes report others.

// Waiting.
pub const UNSCHEDULABLE: &str = "Unschedulable";
pub const SCHEDULING_GATED: &str = "SchedulingGated";
/// The message is the name of the scheduler.
pub const OTHER_SCHEDULER: &str = "OtherScheduler";
/// The scheduler has neither placed the Pod nor said why not.
pub const NOT_SCHEDULED: &str = "NotScheduled";
/// The Pod's node has not reported on it. For this reason and the next two, the message is the name of the node.
pub const NOT_STARTED: &str = "NotStarted";
pub const NODE_NOT_FOUND: &str = "NodeNotFound";
pub const NODE_UNREACHABLE: &str = crate::silence::NODE_UNREACHABLE;
pub const CONTAINER_CREATING: &str = "ContainerCreating";
pub const FAILED_MOUNT: &str = "FailedMount";
pub const FAILED_SANDBOX: &str = "FailedCreatePodSandBox";
pub const IMAGE_PULL: &str = "ImagePullBackOff";
pub const CRASH_LOOP: &str = "CrashLoopBackOff";
/// The API server rejects the Job's Pods.
pub const FAILED_CREATE: &str = "FailedCreate";
/// Failed Pods are replaced after a delay.
pub const BACK_OFF: &str = "BackOff";

// Of the condition `QuotaReserved`, and of evictions. These are Kueue's.
/// The quota is in use, or is reserved for another workload.
pub const WAITING_FOR_QUOTA: &str = "WaitingForQuota";
/// The quota is free, but the nodes have no room. This reason is not Kueue's.
pub const WAITING_FOR_NODES: &str = "WaitingForNodes";
/// The workload gets the quota of others once their Pods have ended.
pub const WAITING_FOR_PREEMPTED: &str = "WaitingForPreemptedWorkloads";
/// The workload would not fit even if nothing else were admitted.
pub const EXCEEDS_MAX_QUOTA: &str = "ExceedsMaxQuota";
/// No flavor of the queue suits the workload's Pods, or has a resource that they request.
pub const NO_MATCHING_FLAVOR: &str = "NoMatchingFlavor";
/// A queue or flavor is missing, or the ClusterQueue does not select the namespace.
pub const MISCONFIGURED: &str = "Misconfigured";
/// The queue is held or draining.
pub const QUEUE_STOPPED: &str = "Suspended";
pub const PENDING_EVALUATION: &str = "PendingEvaluation";
/// The Job has no Pods to run.
pub const INADMISSIBLE: &str = "Inadmissible";
pub const PREEMPTED: &str = "Preempted";
/// Pods did not start in time. The message is the reason for which one of them waited, a colon, and its message.
pub const PODS_READY_TIMEOUT: &str = "PodsReadyTimeout";

// Of a Job's other conditions.
pub const WAITING_FOR_DEPENDENCIES: &str = "WaitingForDependencies";
pub const DEPENDENCY_FAILED: &str = "DependencyFailed";
pub const POD_FAILURE_POLICY: &str = "PodFailurePolicy";

// Failures.
pub const START_DEADLINE_EXCEEDED: &str = "StartDeadlineExceeded";
pub const ERROR: &str = "Error";
pub const OOM_KILLED: &str = "OOMKilled";
/// The node stopped the container after a failed probe or postStart hook.
pub const UNHEALTHY: &str = "Unhealthy";
pub const START_ERROR: &str = "StartError";
pub const EVICTED: &str = "Evicted";
pub const DELETED: &str = "Deleted";
/// The cause `PodDeadline` or `JobDeadline` says whose.
pub const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";
/// A main container ran longer than `runDeadlineSeconds`.
pub const RUN_DEADLINE_EXCEEDED: &str = "RunDeadlineExceeded";
/// The Pod was stopped because its Job had failed.
pub const STOPPED: &str = "Stopped";
/// The failures for which `status.failures` has no room.
pub const OTHER: &str = "Other";

// Of `failedCheck` in a container's status.
pub const LIVENESS_PROBE: &str = "LivenessProbe";
pub const STARTUP_PROBE: &str = "StartupProbe";
pub const POST_START_HOOK: &str = "PostStartHook";
