//! What exists in every cluster: three namespaces with their companions, the system Services, and the default roles.

use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
use proto::core_v1::Namespace;
use proto::meta_v1::ObjectMeta;

use crate::context::{Identity, RequestContext};
use crate::object::AnyObject;
use crate::registry::{Registry, Target, WriteOptions};

/// The namespaces that are always there.
const NAMESPACES: [&str; 3] = ["default", "kube-system", "kube-node-lease"];
/// Pause before a failed bootstrap is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Makes what is missing; returns when all is there. Another API server may do the same at the same time.
pub async fn run(registry: Arc<Registry>, api_port: u16) {
    while let Err(error) = ensure(&registry, api_port).await {
        tracing::warn!(%error, "cannot create the cluster's initial objects; retrying");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn ensure(registry: &Registry, api_port: u16) -> Result<(), StatusError> {
    registry.caches.consistent().await?;
    for name in NAMESPACES {
        let namespace = Namespace { metadata: Some(named(name)), ..Namespace::default() };
        create(registry, "", Box::new(namespace)).await?;
    }
    for namespace in registry.caches.kind(crate::strategy::namespaces()).view("", 0).objects {
        if namespace.field("status.phase") == "Terminating" {
            continue;
        }
        for companion in registry.companions() {
            create(registry, namespace.name(), companion).await?;
        }
    }
    // An existing cluster must be served even if it takes no writes now. `system_services::run` and `rbac::run` keep trying.
    crate::system_services::reconcile(registry, api_port).await.ok();
    crate::auth::rbac::defaults::reconcile(registry).await.ok();
    Ok(())
}

async fn create(registry: &Registry, namespace: &str, object: AnyObject) -> Result<(), StatusError> {
    let info = object.kind();
    let Some(resource) = registry.resource(info.group, info.version, info.resource) else { return Ok(()) };
    let name = object.metadata().name.clone();
    let target = Target { resource, namespace, name: &name };
    if registry.cached(target).is_some() {
        return Ok(());
    }
    let ctx = RequestContext::new(Arc::new(Identity::internal()), registry.now());
    let permit = registry.permit(&ctx, "create", target, "")?;
    match registry.create(&ctx, permit, object, &WriteOptions::default()).await {
        Err(error) if error.is_already_exists() => Ok(()),
        other => other.map(|_| ()),
    }
}

fn named(name: &str) -> ObjectMeta {
    ObjectMeta { name: name.to_string(), ..ObjectMeta::default() }
}
