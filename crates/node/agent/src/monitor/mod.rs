//! Watches the node's resources and the Pods' disk usage, reclaims space, and evicts Pods.

pub mod quota;
mod reclaim;
pub mod watcher;
