//! Creates the PriorityClasses that every cluster has. They cannot be deleted.

use std::sync::Arc;
use std::time::Duration;

use api::kind::Kind;
use api::meta::Object as _;
use api::status::StatusError;
use proto::scheduling_v1::PriorityClass;

use crate::context::{Identity, RequestContext};
use crate::registry::{Registry, Target, WriteOptions, resource_of};

const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Waits until the cluster version allows the classes and the store accepts them.
pub(crate) async fn ensure(registry: &Registry) {
    let mut versions = registry.caches.side.subscribe();
    loop {
        versions.mark_unchanged();
        match create(registry).await {
            Ok(true) => return,
            Ok(false) => drop(versions.changed().await),
            Err(error) => {
                tracing::warn!(%error, "cannot create the system priority classes; retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Returns false, and does nothing, while the cluster version is too low.
///
/// # Errors
/// Those of the store.
pub(crate) async fn create(registry: &Registry) -> Result<bool, StatusError> {
    if crate::version::current(&registry.caches) < api::version::of_kind(PriorityClass::INFO) {
        return Ok(false);
    }
    for class in api::priority::system_classes() {
        let target = Target { resource: resource_of::<PriorityClass>(), namespace: "", name: class.name() };
        if registry.cached(target).is_some() {
            continue;
        }
        let ctx = RequestContext::new(Arc::new(Identity::internal()), registry.now());
        let permit = registry.permit(&ctx, "create", target, "")?;
        match registry.create(&ctx, permit, Box::new(class.clone()), &WriteOptions::default()).await {
            Err(error) if !error.is_already_exists() => return Err(error),
            _ => {}
        }
    }
    Ok(true)
}
