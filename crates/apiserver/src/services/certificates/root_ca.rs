//! Keeps the ConfigMap `kube-root-ca.crt` of every namespace equal to the CA bundle of a managed cluster.

use std::collections::HashMap;
use std::time::Duration;

use api::status::{self, StatusError};
use pki::{KEYRING_KEY, Keyring};
use proto::core_v1::ConfigMap;

use super::Manager;
use crate::model::object::AnyObject;
use crate::model::resource::Target;
use crate::model::resource::resource_of;

const NAME: &str = "kube-root-ca.crt";
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(manager: &Manager) {
    let Some(key) = &manager.state.local.key else { return };
    // The revision of the stored keyring and its bundle. The local copy may lag behind another server's.
    let mut current = (0, String::new());
    // For each namespace, the revision of its ConfigMap that needs nothing more.
    let mut settled: HashMap<String, i64> = HashMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(stored) = manager.registry.caches.side.get(KEYRING_KEY) else { continue };
        if stored.revision != current.0 {
            let Ok(keyring) = Keyring::open(&stored.value, key) else { continue };
            current = (stored.revision, keyring.api.bundle());
            settled.clear();
        }
        let before = std::mem::take(&mut settled);
        for namespace in manager.registry.caches.kind(crate::model::strategy::namespaces()).view("", 0).objects {
            let target = Target { resource: resource_of::<ConfigMap>(), namespace: namespace.name(), name: NAME };
            let Some(cached) = manager.registry.cached(target) else { continue };
            let is_settled = before.get(namespace.name()) == Some(&cached.revision())
                || has_bundle(&cached.decode(), &current.1)
                // A ConfigMap that its owner has made immutable is rejected until it changes.
                || publish(manager, target, &current).await.map_or_else(|error| error.code() == 422, |()| true);
            if is_settled {
                settled.insert(namespace.name().to_owned(), cached.revision());
            }
        }
    }
}

fn has_bundle(object: &AnyObject, bundle: &str) -> bool {
    object.downcast_ref::<ConfigMap>().and_then(|map| map.data.get("ca.crt")).is_some_and(|found| found == bundle)
}

async fn publish(manager: &Manager, target: Target<'_>, (revision, bundle): &(i64, String)) -> Result<(), StatusError> {
    let modify = |old: &AnyObject| -> Result<AnyObject, StatusError> {
        let mut map = old.downcast_ref::<ConfigMap>().cloned().unwrap_or_default();
        if manager.registry.caches.side.revision(KEYRING_KEY) != *revision {
            return Err(status::service_unavailable("the CA bundle has changed again"));
        }
        map.data.insert("ca.crt".to_owned(), bundle.clone());
        Ok(Box::new(map))
    };
    let updated = manager.registry.modify(target, Box::new(modify)).await;
    updated.map(drop).inspect_err(|error| tracing::debug!(%error, namespace = target.namespace, "cannot update {NAME}"))
}
