//! The types of causes. `docs/reference/causes.md` lists them for users.

use super::Cause;

macro_rules! types {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// What `Cause.type` can be. Readers ignore a type that they do not know.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum CauseType {
            $($(#[$doc])* $name,)*
        }

        impl CauseType {
            pub const ALL: &[CauseType] = &[$(CauseType::$name,)*];

            /// The stored form.
            pub fn word(self) -> &'static str {
                match self {
                    $(CauseType::$name => stringify!($name),)*
                }
            }
        }
    };
}

types! {
    // From `Cordoned` to `PIDPressure`, the count is a number of nodes.
    Cordoned,
    UntoleratedTaint,
    NodeSelector,
    NodeFeature,
    NodeNotReported,
    PortsInUse,
    TooManyPods,
    /// Names the resource.
    Insufficient,
    /// Affinity or anti-affinity to other Pods, or a topology spread constraint.
    PodAffinity,
    ReservedForOthers,
    /// Earlier Pods of the Job failed there.
    AvoidedNode,
    /// The node cannot reach a bound volume.
    VolumeAffinity,
    /// No volume can be bound or mounted.
    VolumeUnavailable,
    ClaimInUse,
    NodeUnreachable,
    NodeNotReady,
    NodeUnhealthy,
    NetworkUnavailable,
    DiskPressure,
    MemoryPressure,
    PIDPressure,

    // Other findings of the scheduler.
    NoNodes,
    /// Waiting cannot help.
    NeverFits,
    /// Names the first node that is kept for the Pod, counts the others, and has the expected start if that is known.
    Reservation,
    /// Preempted Pods are leaving the Pod's node.
    Nominated,
    /// Counts the Pods of a gang that fit or exist.
    IncompleteGang,
    /// Names the claim, as do the next two.
    ClaimMissing,
    /// The claim of an ephemeral volume has not been created.
    ClaimAwaited,
    ClaimUnusable,
    /// No node reaches all claims.
    ClaimsApart,
    /// Names the class.
    StorageClassMissing,
    /// Names the node.
    VolumeNodeCordoned,
    /// Names a node under disk pressure whose disk holds volumes.
    VolumeDiskFull,
    /// Names a device kind of which a node would offer more if its CDI spec did not need a missing file.
    DeviceUnusable,

    // Why the API server rejects an object.
    /// Names the ServiceAccount.
    ServiceAccountMissing,
    /// Names the ResourceQuota.
    QuotaExceeded,
    /// Beside `QuotaExceeded`: one object requests more than the whole quota.
    QuotaTooSmall,
    /// Beside `QuotaExceeded`: the gang does.
    QuotaTooSmallForGang,
    /// The ResourceQuota requires requests or limits.
    QuotaUnspecified,
    LimitRange,
    PodSecurity,

    // Of queues.
    /// Names the ResourceFlavor.
    FlavorMissing,
    /// Names the ClusterQueue.
    NamespaceNotSelected,
    /// Names the reason for which Pods waited until their Job returned its quota. The causes of that wait follow.
    Unstarted,
    QueueRunLimit,
    /// The Job fits its queue's own quota, but unqueued Pods or those of other cohorts use the nodes.
    UsedOutsideCohort,

    // Of nodes.
    /// Names the node that a Pod waits for.
    Node,
    /// Names the image.
    ImageUnavailable,
    /// Names the Secret.
    SecretMissing,
    /// Names the ConfigMap.
    ConfigMapMissing,
    /// Names the Secret or ConfigMap and the key, as in `db/password`.
    KeyMissing,
    /// A `subPath` is not usable.
    MountPath,
    CommandNotFound,
    CommandNotExecutable,
    /// A rootless node cannot run the container's user or group.
    RootlessUser,
    /// Names the kind of program that could not change an owner or its user on a rootless node.
    UnmappedId,
    /// Counts the bytes.
    MemoryLimit,
    StorageLimit,
    /// Names the probe or hook.
    FailedCheck,
    Preemption,
    PodDeadline,

    // Of file transfers.
    FetchingFiles,
    TransferRetrying,
    /// Nothing could be stored for an hour.
    TransferStalled,
    NodeDiskFull,
    /// The node no longer has the Pod's files.
    FilesLost,
    /// An upstream Job's result has expired or was deleted.
    ResultMissing,
    /// The checkpoint that a task should start with is lost, or is no longer kept.
    CheckpointMissing,
    /// A collected path is missing, or leaves its volume.
    CollectPath,
    /// The table in `envUpload` has no valid row for the Pod's index.
    InvalidParameters,
    SimulatedNode,

    // Of the Job controller.
    /// Counts the seconds of `activeDeadlineSeconds`, in a verdict.
    JobDeadline,
    /// Counts the position of the podFailurePolicy rule that has failed the Job.
    PolicyRule,
    /// Names the Pod that has matched that rule.
    Pod,
    /// Counts its exit code.
    ExitCode,
    /// The back-off is that of one index.
    IndexBackOff,
    /// Names the Job, as does the next.
    DependencyMissing,
    DependencyFailed,
    /// The other Job succeeded, and this one handles its failure.
    DependencySucceeded,
    /// Names the suspended CronJob whose run is awaited.
    DependencySuspended,
    /// Names the unfinished Job, upstream of a dependency, that a handler waits for.
    AncestorRunning,
    /// The Job was deleted before it had finished.
    Deleted,
    /// Counts the Pods that have lost data.
    AffectedPods,

    /// None of the above. Only the message says more.
    Other,
}

impl CauseType {
    pub fn parse(word: &str) -> Option<CauseType> {
        CauseType::ALL.iter().copied().find(|known| known.word() == word)
    }

    pub(super) fn counts_nodes(self) -> bool {
        self <= CauseType::PIDPressure
    }

    pub fn named(self, name: impl Into<String>) -> Cause {
        Cause { name: name.into(), ..self.into() }
    }

    pub fn counted(self, count: impl TryInto<i64>) -> Cause {
        Cause { count: count.try_into().unwrap_or(i64::MAX), ..self.into() }
    }
}

impl From<CauseType> for Cause {
    fn from(r#type: CauseType) -> Cause {
        Cause { r#type: r#type.word().to_owned(), ..Cause::default() }
    }
}
