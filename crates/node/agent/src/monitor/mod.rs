//! Watches the node's resources and the Pods' disk usage, reclaims space, and evicts Pods.

mod decide_disk;
#[cfg(test)]
mod decide_disk_tests;
mod disk;
mod evict;
mod gauge;
pub mod quota;
mod reclaim;
pub mod watcher;
