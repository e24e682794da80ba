//! The reasons for which a Job or Pod waits or has failed, and what each means to the rules that classify them.
//!
//! Reasons are stored as strings, and other releases and controllers write ones that are not listed here. The console's list is
//! generated from this table, and a test compares it with `docs/reference/reasons.md`.

#[cfg(test)]
mod tests;

/// What a reason says by itself. The causes of a particular wait or failure can say more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Properties {
    /// The wait ends without anybody's help, or somebody has asked for it. Otherwise the Job counts as stuck.
    pub passes_by_itself: bool,
    /// The Pod might have worked on another node, so this counts against its node.
    pub can_be_nodes_fault: bool,
    /// The Job waits for its turn, which views do not highlight.
    pub is_normal_turn: bool,
}

/// An unknown reason deserves attention, and has most likely come from a node.
const UNLISTED: Properties = Properties { passes_by_itself: false, can_be_nodes_fault: true, is_normal_turn: false };

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $word:literal { passes: $passes:literal, node: $node:literal, turn: $turn:literal },)*) => {
        $($(#[$doc])* pub const $name: &str = $word;)*

        /// Every reason in the table.
        pub const ALL: &[&str] = &[$($name,)*];

        /// The properties of any reason, listed or not.
        pub fn of(reason: &str) -> Properties {
            match reason {
                $($name => Properties { passes_by_itself: $passes, can_be_nodes_fault: $node, is_normal_turn: $turn },)*
                _ => UNLISTED,
            }
        }
    };
}

reasons! {
    // Why a Pod waits.
    UNSCHEDULABLE = "Unschedulable" { passes: false, node: false, turn: false },
    SCHEDULING_GATED = "SchedulingGated" { passes: true, node: false, turn: false },
    /// The message is the name of the scheduler.
    OTHER_SCHEDULER = "OtherScheduler" { passes: false, node: false, turn: false },
    /// The scheduler has neither placed the Pod nor said why not.
    NOT_SCHEDULED = "NotScheduled" { passes: false, node: false, turn: false },
    /// The Pod's node has not reported on it. For this reason and the next two, the message is the name of the node.
    NOT_STARTED = "NotStarted" { passes: false, node: true, turn: false },
    NODE_NOT_FOUND = "NodeNotFound" { passes: false, node: true, turn: false },
    NODE_UNREACHABLE = "NodeUnreachable" { passes: true, node: true, turn: false },
    /// Other Pods on its node are still stopping, or the node's health check has yet to pass.
    WAITING_FOR_RESOURCES = "WaitingForResources" { passes: true, node: false, turn: false },
    /// A rank of a gang is prepared, and lacks only the address of rank 0.
    WAITING_FOR_RANK_0 = "WaitingForRank0" { passes: true, node: false, turn: false },
    CONTAINER_CREATING = "ContainerCreating" { passes: true, node: true, turn: false },
    POD_INITIALIZING = "PodInitializing" { passes: true, node: true, turn: false },
    FAILED_MOUNT = "FailedMount" { passes: false, node: true, turn: false },
    FAILED_SANDBOX = "FailedCreatePodSandBox" { passes: false, node: true, turn: false },
    IMAGE_PULL = "ImagePullBackOff" { passes: false, node: true, turn: false },
    /// Alternates with [`IMAGE_PULL`], which stands for both in a Job's status.
    IMAGE_PULL_ERROR = "ErrImagePull" { passes: false, node: true, turn: false },
    IMAGE_NEVER_PULL = "ErrImageNeverPull" { passes: false, node: true, turn: false },
    IMAGE_INSPECT_ERROR = "ImageInspectError" { passes: false, node: true, turn: false },
    INVALID_IMAGE_NAME = "InvalidImageName" { passes: false, node: false, turn: false },
    CONTAINER_CONFIG_ERROR = "CreateContainerConfigError" { passes: false, node: false, turn: false },
    CREATE_CONTAINER_ERROR = "CreateContainerError" { passes: false, node: true, turn: false },
    RUN_CONTAINER_ERROR = "RunContainerError" { passes: false, node: true, turn: false },
    CRASH_LOOP = "CrashLoopBackOff" { passes: true, node: true, turn: false },
    FETCHING_FILES = "FetchingFiles" { passes: true, node: true, turn: false },
    STORING_FILES = "StoringFiles" { passes: true, node: true, turn: false },
    DRAINING_CONNECTIONS = "DrainingConnections" { passes: true, node: true, turn: false },

    // Why a Job has no Pods.
    /// The API server rejects the Job's Pods.
    FAILED_CREATE = "FailedCreate" { passes: false, node: false, turn: false },
    /// Failed Pods are replaced after a delay.
    BACK_OFF = "BackOff" { passes: true, node: false, turn: false },
    WAITING_FOR_DEPENDENCIES = "WaitingForDependencies" { passes: true, node: false, turn: true },
    WAITING_FOR_SLOT = "WaitingForSlot" { passes: true, node: false, turn: true },
    WAITING_FOR_ATTEMPT = "WaitingForAttempt" { passes: true, node: false, turn: true },
    PODS_TERMINATING = "PodsTerminating" { passes: true, node: false, turn: false },
    ZERO_PARALLELISM = "ZeroParallelism" { passes: true, node: false, turn: false },
    MANAGED_EXTERNALLY = "ManagedExternally" { passes: true, node: false, turn: false },
    NOT_RECONCILED = "NotReconciled" { passes: false, node: false, turn: false },

    // Of the condition `QuotaReserved`, and of evictions. Most are Kueue's.
    /// The quota is in use, or is reserved for another workload.
    WAITING_FOR_QUOTA = "WaitingForQuota" { passes: true, node: false, turn: true },
    /// The quota is free, but the nodes have no room.
    WAITING_FOR_NODES = "WaitingForNodes" { passes: true, node: false, turn: true },
    /// The workload gets the quota of others once their Pods have ended.
    WAITING_FOR_PREEMPTED = "WaitingForPreemptedWorkloads" { passes: true, node: false, turn: true },
    PENDING_EVALUATION = "PendingEvaluation" { passes: true, node: false, turn: true },
    /// The workload would not fit even if nothing else were admitted.
    EXCEEDS_MAX_QUOTA = "ExceedsMaxQuota" { passes: false, node: false, turn: false },
    /// No flavor of the queue suits the workload's Pods, or has a resource that they request.
    NO_MATCHING_FLAVOR = "NoMatchingFlavor" { passes: false, node: false, turn: false },
    /// A queue or flavor is missing, or the ClusterQueue does not select the namespace.
    MISCONFIGURED = "Misconfigured" { passes: false, node: false, turn: false },
    /// The queue is held or draining. A suspended Job has the same reason.
    QUEUE_STOPPED = "Suspended" { passes: true, node: false, turn: false },
    CLUSTER_QUEUE_STOPPED = "ClusterQueueStopped" { passes: true, node: false, turn: false },
    LOCAL_QUEUE_STOPPED = "LocalQueueStopped" { passes: true, node: false, turn: false },
    /// The Job has no Pods to run.
    INADMISSIBLE = "Inadmissible" { passes: true, node: false, turn: false },
    PREEMPTED = "Preempted" { passes: true, node: false, turn: false },
    /// The Pods would request other resources than those that were admitted.
    REQUESTS_CHANGED = "RequestsChanged" { passes: true, node: false, turn: false },
    NODE_FAILURE = "NodeFailure" { passes: true, node: true, turn: false },
    RUN_TIME_LIMIT = "RunTimeLimit" { passes: true, node: false, turn: false },
    /// Pods did not start in time. The message is the reason for which one of them waited, a colon, and its message.
    PODS_READY_TIMEOUT = "PodsReadyTimeout" { passes: false, node: true, turn: false },

    // Why a Pod failed.
    ERROR = "Error" { passes: false, node: true, turn: false },
    OOM_KILLED = "OOMKilled" { passes: false, node: true, turn: false },
    /// The node stopped the container after a failed probe or postStart hook.
    UNHEALTHY = "Unhealthy" { passes: false, node: true, turn: false },
    START_ERROR = "StartError" { passes: false, node: true, turn: false },
    START_DEADLINE_EXCEEDED = "StartDeadlineExceeded" { passes: false, node: true, turn: false },
    /// The cause `PodDeadline` or `JobDeadline` says whose.
    DEADLINE_EXCEEDED = "DeadlineExceeded" { passes: false, node: false, turn: false },
    /// A main container ran longer than `runDeadlineSeconds`.
    RUN_DEADLINE_EXCEEDED = "RunDeadlineExceeded" { passes: false, node: false, turn: false },
    /// The Pod printed nothing for `stallDeadlineSeconds`. A hung mount can cause that.
    STALLED = "Stalled" { passes: false, node: true, turn: false },
    DEADLINE_SIGNALED = "DeadlineSignaled" { passes: false, node: false, turn: false },
    CONTINUED = "Continued" { passes: true, node: false, turn: false },
    NOT_CONTINUED = "NotContinued" { passes: false, node: false, turn: false },
    CHECKPOINT_FAILED = "CheckpointFailed" { passes: false, node: true, turn: false },
    FILES_UNAVAILABLE = "FilesUnavailable" { passes: false, node: true, turn: false },
    COLLECT_FAILED = "CollectFailed" { passes: false, node: true, turn: false },
    VOLUME_SYNC_FAILED = "VolumeSyncFailed" { passes: false, node: true, turn: false },
    DATA_LOST = "DataLost" { passes: false, node: true, turn: false },
    DELIVERY_UNCONFIRMED = "DeliveryUnconfirmed" { passes: false, node: true, turn: false },
    OUT_OF_SERVICE = "OutOfService" { passes: false, node: true, turn: false },
    /// The Pod could not start on its node, and was replaced by one on another.
    RELOCATED = "Relocated" { passes: true, node: true, turn: false },
    /// The Job waits until the cluster is resumed after a restore.
    PAUSED_BY_RESTORE = "PausedByRestore" { passes: false, node: false, turn: false },
    /// A rank was interrupted, and runs again without the ranks that had succeeded.
    GANG_RESTARTED_IN_PART = "GangRestartedInPart" { passes: false, node: false, turn: false },
    /// The Pod failed while its node was unhealthy.
    NODE_UNHEALTHY = "NodeUnhealthy" { passes: false, node: true, turn: false },
    EVICTED = "Evicted" { passes: false, node: true, turn: false },
    DELETED = "Deleted" { passes: false, node: false, turn: false },
    NODE_LOST = "NodeLost" { passes: false, node: true, turn: false },
    NODE_SHUTDOWN = "NodeShutdown" { passes: false, node: true, turn: false },
    CONTAINER_STATUS_UNKNOWN = "ContainerStatusUnknown" { passes: false, node: true, turn: false },
    UNKNOWN = "Unknown" { passes: false, node: true, turn: false },
    /// The Pod was stopped because its Job had failed.
    STOPPED = "Stopped" { passes: false, node: false, turn: false },
    /// The failures for which `status.failures` has no room.
    OTHER = "Other" { passes: false, node: true, turn: false },

    // Why a Job failed.
    BACKOFF_LIMIT_EXCEEDED = "BackoffLimitExceeded" { passes: false, node: true, turn: false },
    FAILED_INDEXES = "FailedIndexes" { passes: false, node: true, turn: false },
    MAX_FAILED_INDEXES_EXCEEDED = "MaxFailedIndexesExceeded" { passes: false, node: true, turn: false },
    REQUEUE_LIMIT_EXCEEDED = "RequeueLimitExceeded" { passes: false, node: true, turn: false },
    POD_FAILURE_POLICY = "PodFailurePolicy" { passes: false, node: true, turn: false },
    DEPENDENCY_FAILED = "DependencyFailed" { passes: false, node: false, turn: false },
    CANCELLED = "Cancelled" { passes: false, node: false, turn: false },
    /// An attempt of a rerun; the Job's condition says Cancelled.
    CANCELLED_BEFORE_START = "CancelledBeforeStart" { passes: false, node: false, turn: false },
    REPLACED = "Replaced" { passes: false, node: false, turn: false },
    /// The Job has succeeded without a Pod, because a person has done its work.
    ACCEPTED = "Accepted" { passes: false, node: false, turn: false },
    /// The Job has succeeded without some of its indexes.
    INDEXES_SKIPPED = "IndexesSkipped" { passes: false, node: false, turn: false },
}

// Of `failedCheck` in a container's status.
pub const LIVENESS_PROBE: &str = "LivenessProbe";
pub const STARTUP_PROBE: &str = "StartupProbe";
pub const POST_START_HOOK: &str = "PostStartHook";
