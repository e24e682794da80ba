//! Fills Secrets of type `kubernetes.io/service-account-token`, and deletes those whose account is gone.

use std::sync::Arc;

use crate::registry::Registry;

/// Runs until the task is aborted.
pub(crate) async fn run(registry: Arc<Registry>) {
    // SKELETON
    drop(registry);
}
