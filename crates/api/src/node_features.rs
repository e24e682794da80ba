//! Agent features that a Pod can depend on. An agent lists its own in `status.declaredFeatures` of its Node.

/// Self-fencing sends SIGTERM before SIGKILL, and the Pod fails with the condition `DisruptionTarget`.
pub const GRACEFUL_FENCING: &str = "GracefulFencing";

/// The features of this release's agent, sorted.
pub const DECLARED: &[&str] = &[GRACEFUL_FENCING];
