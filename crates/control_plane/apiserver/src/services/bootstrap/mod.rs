//! What exists in every cluster: three namespaces with their companions, the system Services, the default roles, the default
//! StorageClass and the system PriorityClasses.

mod default_roles;
mod default_storage_class;

use std::time::Duration;

use api::retirement::{self, Limits, SETTING};
use api::status::StatusError;
use apiserver_core::model::resource::resource_of;
use apiserver_core::reconciler::Reconciler;
use proto::core_v1::Namespace;
use proto::meta_v1::ObjectMeta;

use crate::registry::Registry;
use crate::services::system_services;

/// The namespaces that are always there.
const NAMESPACES: [&str; 3] = ["default", "kube-system", "kube-node-lease"];
const START_RETRY: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(5);

/// Creates what is missing, and returns when the namespaces exist. `is_fallback`: see [`api::volumes::FALLBACK_CLASS`].
pub(crate) async fn initialize(registry: &Registry, api_port: u16, is_fallback: bool) {
    Reconciler::new("create the cluster's initial objects", START_RETRY)
        .until_done(|| create_namespaces(registry))
        .await;
    // An existing cluster must be served even if it takes no writes now. `complete` and `system_services::run` keep trying.
    system_services::reconcile(registry, api_port).await.ok();
    default_roles::reconcile(registry).await.ok();
    default_storage_class::create_once(registry, is_fallback).await.ok();
    create_priority_classes(registry).await.ok();
}

/// Creates what [`initialize`] could not, as soon as the store accepts the writes.
pub(crate) async fn complete(registry: &Registry, is_fallback: bool) {
    tokio::join!(
        Reconciler::new("reconcile the default roles", RETRY).until_done(|| default_roles::reconcile(registry)),
        Reconciler::new("create the default storage class", RETRY)
            .until_done(|| default_storage_class::create_once(registry, is_fallback)),
        Reconciler::new("create the system priority classes", RETRY).until_done(|| create_priority_classes(registry)),
    );
}

async fn create_namespaces(registry: &Registry) -> Result<(), StatusError> {
    registry.caches.consistent().await?;
    for name in NAMESPACES {
        // Only a new cluster gets the setting, because only it lacks the namespace.
        let setting = (name == retirement::NAMESPACE).then(|| (SETTING.to_owned(), Limits::default().to_string()));
        let annotations = setting.into_iter().collect();
        let metadata = Some(ObjectMeta { name: name.to_owned(), annotations, ..ObjectMeta::default() });
        registry.create_if_missing("", Box::new(Namespace { metadata, ..Namespace::default() })).await?;
    }
    for namespace in registry.caches.kind(resource_of::<Namespace>()).view("", 0).objects {
        if namespace.field("status.phase") == "Terminating" {
            continue;
        }
        for companion in registry.companions() {
            registry.create_if_missing(namespace.name(), companion).await?;
        }
    }
    Ok(())
}

async fn create_priority_classes(registry: &Registry) -> Result<(), StatusError> {
    for class in api::priority::system_classes() {
        registry.create_if_missing("", Box::new(class)).await?;
    }
    Ok(())
}
