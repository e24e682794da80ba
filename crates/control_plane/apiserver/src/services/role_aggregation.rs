//! Keeps aggregated ClusterRoles up to date, by the rules of `auth::rbac::aggregation`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::status::{self, StatusError};
use apiserver_core::auth::rbac::aggregation::outdated;
use apiserver_core::model::resource::{Part, resource_of};
use apiserver_core::reconciler::Reconciler;
use proto::rbac_v1::ClusterRole;

use crate::registry::{Registry, WriteOptions, replacement, target_of};

/// Kubernetes' name for the owner of the `rules` field.
const FIELD_MANAGER: &str = "clusterrole-aggregation-controller";
const RETRY: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(crate) async fn run(registry: Arc<Registry>) {
    let changes = registry.caches.kind(resource_of::<ClusterRole>()).subscribe();
    let mut reconciler = Reconciler::new("update an aggregated ClusterRole", RETRY).on_change(changes);
    loop {
        let begun = Instant::now();
        if reconciler.attempt(reconcile(&registry)).await.is_some() {
            // A pass decodes every ClusterRole, so a burst of changes must not run one after the other.
            tokio::time::sleep((begun.elapsed() * 4).min(PAUSE_MAX)).await;
            reconciler.next_due().await;
        }
    }
}

async fn reconcile(registry: &Registry) -> Result<(), StatusError> {
    if plan(registry).await?.is_empty() {
        return Ok(());
    }
    // A lagging cache would bring back rules that another server has just removed.
    registry.caches.consistent().await?;
    let ctx = registry.internal_context();
    let options = WriteOptions { field_manager: FIELD_MANAGER.to_owned(), ..WriteOptions::default() };
    let mut result = Ok(());
    for role in plan(registry).await? {
        let permit = registry.permit(&ctx, "update", target_of(&role), "")?;
        match registry.update(&ctx, permit, Part::Main, replacement(&role), &options).await {
            // The change that came first starts another pass.
            Err(error) if !error.is_conflict() && !error.is_not_found() => result = Err(error),
            _ => {}
        }
    }
    result
}

async fn plan(registry: &Registry) -> Result<Vec<ClusterRole>, StatusError> {
    let stored = registry.caches.kind(resource_of::<ClusterRole>()).view("", 0).objects;
    let plan = move || outdated(&stored.iter().filter_map(|role| role.decode().downcast()).collect::<Vec<_>>());
    threads::blocking(plan).await.map_err(status::internal_error)
}
