//! The groups that certificates and tokens name.

/// The group whose members may do everything.
pub const ADMIN_GROUP: &str = "system:masters";
/// The group of controllers and schedulers.
pub(crate) const CONTROL_PLANE_GROUP: &str = "system:control-plane";
/// The group that may read `/metrics` and nothing else.
pub(crate) const MONITORING_GROUP: &str = "system:monitoring";
/// The group of nodes; a node's own name is `system:node:NAME`.
pub(crate) const NODE_GROUP: &str = "system:nodes";
/// Name and group of a process that plays many nodes.
pub(crate) const SIMULATED_NODES: &str = "system:simulated-nodes";
