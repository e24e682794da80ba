//! Agent features that a Pod can depend on. An agent lists its own in `status.declaredFeatures` of its Node.

use proto::core_v1::{ContainerImage, Node, PodSpec};

/// Self-fencing does not freeze a Pod that requires it, but sends SIGTERM before SIGKILL. The Pod fails with the condition `DisruptionTarget`.
pub const GRACEFUL_FENCING: &str = "GracefulFencing";

/// The agent runs `spec.ephemeralContainers`.
pub const EPHEMERAL_CONTAINERS: &str = "EphemeralContainers";

/// The agent mounts `persistentVolumeClaim`, `ephemeral` and `nfs` volumes, and deletes released volumes.
pub const PERSISTENT_VOLUMES: &str = "PersistentVolumes";

/// The agent provides `files` volumes, `stdinUpload` and the tools image.
pub const FILES: &str = "Files";

/// The agent stores and restores the `checkpoint` of a `files` volume.
pub const CHECKPOINTS: &str = "Checkpoints";

/// The agent restores collected files with a checkpoint, and stores the checkpoints of a gang's attempt as one set.
pub const CHECKPOINT_SETS: &str = "CheckpointSets";

/// The agent sends stdout and stderr separately on request, and replays earlier output to an attach session.
pub const OUTPUT_STREAMS: &str = "OutputStreams";

/// The agent enforces `spec.runDeadlineSeconds`.
pub const RUN_DEADLINE: &str = "RunDeadline";

/// The agent enforces `spec.stallDeadlineSeconds`.
pub const STALL_DEADLINE: &str = "StallDeadline";

/// The agent sends `spec.deadlineSignal`.
pub const DEADLINE_SIGNAL: &str = "DeadlineSignal";

/// The agent sets the variables of `envUpload`.
pub const ENV_UPLOAD: &str = "EnvUpload";

/// The agent mounts `nodeCache` volumes.
pub const NODE_CACHE: &str = "NodeCache";

/// The agent gives the script of `--python` to a container whose command runs it.
pub const PYTHON_LAUNCHER: &str = "PythonLauncher";

/// The agent holds the ranks of a gang until they have the address of rank 0, and sets the variables of [`crate::rendezvous`].
pub const RENDEZVOUS: &str = "Rendezvous";

/// The agent reports when deleting a finished Pod could lose its log. No Pod can require it.
pub const LOG_RETENTION: &str = "LogRetention";

/// The agent runs as a normal user. No Pod can require it.
pub const ROOTLESS: &str = "Rootless";

/// A feature that every agent from [`proto::BASELINE_RELEASE`] on declares, and no earlier one.
const NEWEST_OF_BASELINE: &str = STALL_DEADLINE;

/// The features of this release's agent, sorted.
pub const DECLARED: &[&str] = &[
    CHECKPOINT_SETS,
    CHECKPOINTS,
    DEADLINE_SIGNAL,
    ENV_UPLOAD,
    EPHEMERAL_CONTAINERS,
    FILES,
    GRACEFUL_FENCING,
    LOG_RETENTION,
    NODE_CACHE,
    OUTPUT_STREAMS,
    PERSISTENT_VOLUMES,
    PYTHON_LAUNCHER,
    RENDEZVOUS,
    RUN_DEADLINE,
    STALL_DEADLINE,
];

/// The features that a Pod can require: those of every agent, and those that depend on the node's settings.
pub const KNOWN: &[&str] = &[
    CHECKPOINT_SETS,
    CHECKPOINTS,
    DEADLINE_SIGNAL,
    ENV_UPLOAD,
    EPHEMERAL_CONTAINERS,
    FILES,
    GRACEFUL_FENCING,
    NODE_CACHE,
    OUTPUT_STREAMS,
    PERSISTENT_VOLUMES,
    crate::network::POD_NETWORK,
    PYTHON_LAUNCHER,
    RENDEZVOUS,
    RUN_DEADLINE,
    STALL_DEADLINE,
];

/// The entry of a Node's `status.images` for `--image-root NAME=/`, with which containers run on the node's own files.
pub fn host_root(name: &str) -> ContainerImage {
    ContainerImage { names: vec![format!("{name}=/")], size_bytes: 0 }
}

/// Whether [`host_root`] made this entry.
pub fn is_host_root(image: &ContainerImage) -> bool {
    image.names.iter().any(|name| name.ends_with("=/"))
}

/// Whether the node's agent is older than [`proto::BASELINE_RELEASE`]. It would ignore fields silently, so it gets no new
/// Pods. Those that it has run on.
pub fn is_outdated(node: &Node) -> bool {
    let Some(status) = &node.status else { return false };
    let has_agent = status.node_info.as_ref().is_some_and(|info| !info.kubelet_version.is_empty());
    has_agent && !status.declared_features.iter().any(|feature| feature == NEWEST_OF_BASELINE)
}

/// The features that the Pod's agent must have. A Pod field that agents of the previous release would ignore adds its feature here.
pub fn required(spec: &PodSpec) -> &[String] {
    &spec.required_node_features
}

/// The first of the `required` features that a node has not `declared`.
pub fn missing<'a>(required: &'a [String], declared: &[String]) -> Option<&'a String> {
    required.iter().find(|feature| !declared.contains(feature))
}
