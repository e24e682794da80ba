//! The types of causes. `docs/reference/causes.md` lists them for users.

use super::Cause;

macro_rules! types {
    ($($(#[$doc:meta])* $name:ident { counts_nodes: $counts_nodes:literal },)*) => {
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

            /// Whether the cause's count is a number of nodes.
            pub(super) fn counts_nodes(self) -> bool {
                match self {
                    $(CauseType::$name => $counts_nodes,)*
                }
            }
        }
    };
}

types! {
    // Why the scheduler rejects nodes.
    Cordoned { counts_nodes: true },
    UntoleratedTaint { counts_nodes: true },
    NodeSelector { counts_nodes: true },
    NodeFeature { counts_nodes: true },
    /// See [`crate::node_features::is_outdated`].
    AgentOutdated { counts_nodes: true },
    NodeNotReported { counts_nodes: true },
    PortsInUse { counts_nodes: true },
    TooManyPods { counts_nodes: true },
    /// Names the resource.
    Insufficient { counts_nodes: true },
    /// Affinity or anti-affinity to other Pods, or a topology spread constraint.
    PodAffinity { counts_nodes: true },
    ReservedForOthers { counts_nodes: true },
    /// Earlier Pods of the Job failed there.
    AvoidedNode { counts_nodes: true },
    /// The node cannot reach a bound volume.
    VolumeAffinity { counts_nodes: true },
    /// No volume can be bound or mounted.
    VolumeUnavailable { counts_nodes: true },
    ClaimInUse { counts_nodes: true },
    NodeUnreachable { counts_nodes: true },
    NodeNotReady { counts_nodes: true },
    NodeUnhealthy { counts_nodes: true },
    NetworkUnavailable { counts_nodes: true },
    DiskPressure { counts_nodes: true },
    MemoryPressure { counts_nodes: true },
    PIDPressure { counts_nodes: true },

    // Other findings of the scheduler.
    NoNodes { counts_nodes: false },
    /// Waiting cannot help.
    NeverFits { counts_nodes: false },
    /// Names the first node that is kept for the Pod, counts the others, and has the expected start if that is known.
    Reservation { counts_nodes: false },
    /// Preempted Pods are leaving the Pod's node.
    Nominated { counts_nodes: false },
    /// Counts the Pods of a gang that fit or exist.
    IncompleteGang { counts_nodes: false },
    /// Names the claim, as do the next two.
    ClaimMissing { counts_nodes: false },
    /// The claim of an ephemeral volume has not been created.
    ClaimAwaited { counts_nodes: false },
    ClaimUnusable { counts_nodes: false },
    /// No node reaches all claims.
    ClaimsApart { counts_nodes: false },
    /// Names the class.
    StorageClassMissing { counts_nodes: false },
    /// Names the node.
    VolumeNodeCordoned { counts_nodes: false },
    /// Names a node under disk pressure whose disk holds volumes.
    VolumeDiskFull { counts_nodes: false },
    /// Names a device kind of which a node would offer more if its CDI spec did not need a missing file.
    DeviceUnusable { counts_nodes: false },

    // Why the API server rejects an object.
    /// Names the ServiceAccount.
    ServiceAccountMissing { counts_nodes: false },
    /// Names the ResourceQuota.
    QuotaExceeded { counts_nodes: false },
    /// Beside `QuotaExceeded`: one object requests more than the whole quota.
    QuotaTooSmall { counts_nodes: false },
    /// Beside `QuotaExceeded`: the gang does.
    QuotaTooSmallForGang { counts_nodes: false },
    /// The ResourceQuota requires requests or limits.
    QuotaUnspecified { counts_nodes: false },
    LimitRange { counts_nodes: false },
    PodSecurity { counts_nodes: false },

    // Of queues.
    /// Names the ResourceFlavor.
    FlavorMissing { counts_nodes: false },
    /// Names the ClusterQueue.
    NamespaceNotSelected { counts_nodes: false },
    /// Names the reason for which Pods waited until their Job returned its quota. The causes of that wait follow.
    Unstarted { counts_nodes: false },
    QueueRunLimit { counts_nodes: false },
    /// The Job fits its queue's own quota, but unqueued Pods or those of other cohorts use the nodes.
    UsedOutsideCohort { counts_nodes: false },

    // Of nodes.
    /// Names the node that a Pod waits for.
    Node { counts_nodes: false },
    /// Names the image.
    ImageUnavailable { counts_nodes: false },
    /// Names the Secret.
    SecretMissing { counts_nodes: false },
    /// Names the ConfigMap.
    ConfigMapMissing { counts_nodes: false },
    /// Names the Secret or ConfigMap and the key, as in `db/password`.
    KeyMissing { counts_nodes: false },
    /// A `subPath` is not usable.
    MountPath { counts_nodes: false },
    CommandNotFound { counts_nodes: false },
    CommandNotExecutable { counts_nodes: false },
    /// A rootless node cannot run the container's user or group.
    RootlessUser { counts_nodes: false },
    /// Names the kind of program that could not change an owner or its user on a rootless node.
    UnmappedId { counts_nodes: false },
    /// Counts the bytes.
    MemoryLimit { counts_nodes: false },
    StorageLimit { counts_nodes: false },
    /// Names the probe or hook.
    FailedCheck { counts_nodes: false },
    Preemption { counts_nodes: false },
    PodDeadline { counts_nodes: false },

    // Of file transfers.
    FetchingFiles { counts_nodes: false },
    TransferRetrying { counts_nodes: false },
    /// Nothing could be stored for as long as the node tries.
    TransferStalled { counts_nodes: false },
    NodeDiskFull { counts_nodes: false },
    /// The node no longer has the Pod's files.
    FilesLost { counts_nodes: false },
    /// An upstream Job's result has expired or was deleted.
    ResultMissing { counts_nodes: false },
    /// The checkpoint that a task should start with is lost, or is no longer kept.
    CheckpointMissing { counts_nodes: false },
    /// A collected path is missing, or leaves its volume.
    CollectPath { counts_nodes: false },
    /// The table in `envUpload` has no valid row for the Pod's index.
    InvalidParameters { counts_nodes: false },
    SimulatedNode { counts_nodes: false },

    // Of the Job controller.
    /// Beside another wait: counts the ranks that wait for the address of rank 0.
    Rank0Awaited { counts_nodes: false },
    /// Counts the seconds of `activeDeadlineSeconds`, in a verdict.
    JobDeadline { counts_nodes: false },
    /// Counts the position of the podFailurePolicy rule that has failed the Job.
    PolicyRule { counts_nodes: false },
    /// Names the Pod that has matched that rule.
    Pod { counts_nodes: false },
    /// Counts its exit code.
    ExitCode { counts_nodes: false },
    /// The back-off is that of one index.
    IndexBackOff { counts_nodes: false },
    /// Names the Job, as does the next.
    DependencyMissing { counts_nodes: false },
    DependencyFailed { counts_nodes: false },
    /// The other Job succeeded, and this one handles its failure.
    DependencySucceeded { counts_nodes: false },
    /// Names the sweep that this one follows by index, and whose table has other rows.
    DifferentRows { counts_nodes: false },
    /// Names the suspended CronJob whose run is awaited.
    DependencySuspended { counts_nodes: false },
    /// Names the unfinished Job, upstream of a dependency, that a handler waits for.
    AncestorRunning { counts_nodes: false },
    /// The Job was deleted before it had finished.
    Deleted { counts_nodes: false },
    /// An attempt of a rerun was cancelled before it started.
    Withdrawn { counts_nodes: false },
    /// Counts the Pods that have lost data.
    AffectedPods { counts_nodes: false },

    /// No other type fits. Only the message says more.
    Other { counts_nodes: false },

    // Why one node cannot start a Pod that another might.
    /// Names the registry, as does the next.
    RegistryRateLimit { counts_nodes: false },
    RegistryUnreachable { counts_nodes: false },
    /// Names the path that the agent cannot write.
    NodeDisk { counts_nodes: false },
    /// Names the volume.
    NodeMount { counts_nodes: false },
    /// The node cannot create the sandbox or the container.
    NodeSetup { counts_nodes: false },
    /// The Job controller is about to move a stuck Pod to another node.
    Relocating { counts_nodes: false },

    /// The namespace or the servers have no room for more files.
    FilesFull { counts_nodes: false },
    /// A task's results exceed the whole limit of their namespace or of the cluster.
    FilesTooLarge { counts_nodes: false },

    /// Counts the seconds of `stallDeadlineSeconds`.
    StallDeadline { counts_nodes: false },
    /// Beside `StallDeadline`: the Pod has printed nothing since its start.
    NoOutput { counts_nodes: false },
    /// Counts the bytes of the next size of `memoryRetry`, which no node or quota allows.
    MemoryUnavailable { counts_nodes: false },
    /// Names a resource of which the workload requests more than its queue could ever get.
    QueueQuotaTooSmall { counts_nodes: false },
    /// The node is temporary, so it gets no lasting local volume.
    TemporaryNode { counts_nodes: true },
    /// The Pod was evicted from a disk that other data than its own had filled.
    DiskFilledByOthers { counts_nodes: false },
}

impl CauseType {
    pub fn parse(word: &str) -> Option<CauseType> {
        CauseType::ALL.iter().copied().find(|known| known.word() == word)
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
