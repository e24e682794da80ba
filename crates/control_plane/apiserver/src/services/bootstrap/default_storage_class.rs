//! Creates the default StorageClass `local`, once in a cluster's life. An administrator can then change or delete it for good.

use api::status::StatusError;
use api::volumes::{DEFAULT_CLASS, FALLBACK_CLASS, LOCAL_PROVISIONER, WAIT_FOR_FIRST_CONSUMER};
use apiserver_core::storage::records::Transaction;
use proto::meta_v1::ObjectMeta;
use proto::storage_v1::StorageClass;

use crate::registry::Registry;

const NAME: &str = "local";
/// Exists once the class has been created.
const CREATED: &str = "/registry/raftsman.io/default-storage-class";

pub(super) async fn create_once(registry: &Registry, is_fallback: bool) -> Result<(), StatusError> {
    if registry.records().get::<bool>(CREATED).await?.is_some() {
        return Ok(());
    }
    registry.create_if_missing("", Box::new(class(is_fallback))).await?;
    registry.records().commit(Transaction::default().require(CREATED, 0).put(CREATED, &true)).await.map(drop)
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
