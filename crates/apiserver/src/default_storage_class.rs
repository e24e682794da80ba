//! Creates the default StorageClass `local`, once in a cluster's life. An administrator can then change or delete it for good.

use std::sync::Arc;
use std::time::Duration;

use api::kind::Kind;
use api::status::StatusError;
use api::volumes::{DEFAULT_CLASS, FALLBACK_CLASS, LOCAL_PROVISIONER, WAIT_FOR_FIRST_CONSUMER};
use proto::meta_v1::ObjectMeta;
use proto::storage_v1::StorageClass;

use crate::context::{Identity, RequestContext};
use crate::records::Transaction;
use crate::registry::{Registry, Target, WriteOptions};

const NAME: &str = "local";
/// Exists once the class has been created.
const CREATED: &str = "/registry/raftsman.io/default-storage-class";
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Waits until the cluster version allows the class and the store accepts it. `is_fallback`: see [`FALLBACK_CLASS`].
pub(crate) async fn ensure(registry: &Registry, is_fallback: bool) {
    let mut versions = registry.caches.side.subscribe();
    loop {
        versions.mark_unchanged();
        match create_once(registry, is_fallback).await {
            Ok(true) => return,
            Ok(false) => drop(versions.changed().await),
            Err(error) => {
                tracing::warn!(%error, "cannot create the default storage class; retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Returns false, and does nothing, while the cluster version is too low.
///
/// # Errors
/// Those of the store.
pub(crate) async fn create_once(registry: &Registry, is_fallback: bool) -> Result<bool, StatusError> {
    let info = StorageClass::INFO;
    if crate::version::current(&registry.caches) < api::version::of_kind(info) {
        return Ok(false);
    }
    if registry.records().get::<bool>(CREATED).await?.is_some() {
        return Ok(true);
    }
    let resource = registry.resource(info.group, info.version, info.resource).expect("StorageClasses are served");
    let ctx = RequestContext::new(Arc::new(Identity::internal()), registry.now());
    let permit = registry.permit(&ctx, "create", Target { resource, namespace: "", name: NAME }, "")?;
    match registry.create(&ctx, permit, Box::new(class(is_fallback)), &WriteOptions::default()).await {
        Err(error) if !error.is_already_exists() => return Err(error),
        _ => {}
    }
    registry.records().commit(Transaction::default().require(CREATED, 0).put(CREATED, &true)).await?;
    Ok(true)
}

fn class(is_fallback: bool) -> StorageClass {
    let keys = std::iter::once(DEFAULT_CLASS).chain(is_fallback.then_some(FALLBACK_CLASS));
    let annotations = keys.map(|key| (key.to_owned(), "true".to_owned())).collect();
    StorageClass {
        metadata: Some(ObjectMeta { name: NAME.to_owned(), annotations, ..ObjectMeta::default() }),
        provisioner: LOCAL_PROVISIONER.to_owned(),
        volume_binding_mode: Some(WAIT_FOR_FIRST_CONSUMER.to_owned()),
        allow_volume_expansion: Some(true),
        ..StorageClass::default()
    }
}
