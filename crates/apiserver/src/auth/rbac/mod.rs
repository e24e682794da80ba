//! Role-based access control.

pub mod escalation;

use std::sync::Arc;

use crate::registry::Registry;

/// Keeps the index, the default roles and aggregated ClusterRoles up to date.
pub async fn run(_registry: Arc<Registry>) {
    // SKELETON
}
