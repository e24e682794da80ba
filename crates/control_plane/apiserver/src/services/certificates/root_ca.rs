//! Keeps the ConfigMap `kube-root-ca.crt` of every namespace equal to the CA bundle of a managed cluster.
//!
//! The servers of other clusters may have different CA files. They only restore a ConfigMap that has no certificate at all.

use std::collections::HashMap;
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::Target;
use apiserver_core::model::resource::resource_of;
use apiserver_core::reconciler::Reconciler;
use pki::{KEYRING_KEY, Keyring};
use proto::core_v1::ConfigMap;

use super::Manager;

const NAME: &str = "kube-root-ca.crt";
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Publisher {
    /// The revision of the stored keyring; 0 if the cluster is not managed. The local copy may lag behind another server's.
    revision: i64,
    bundle: String,
    /// For each namespace, the revision of its ConfigMap that needs nothing more.
    settled: HashMap<String, i64>,
}

pub(super) async fn run(manager: &Manager) {
    let mut reconciler = Reconciler::periodic("publish the CA bundle", INTERVAL).quiet();
    let mut publisher = Publisher { bundle: manager.state.trust.root_ca(), ..Publisher::default() };
    // A server with `--insecure` has no CA.
    while !publisher.bundle.is_empty() {
        reconciler.pass(publisher.pass(manager)).await;
    }
}

impl Publisher {
    async fn pass(&mut self, manager: &Manager) -> Result<(), StatusError> {
        let registry = &manager.registry;
        if let Some(stored) = registry.caches.side.get(KEYRING_KEY).filter(|stored| stored.revision != self.revision) {
            let keyring =
                Keyring::open_with(&stored.value, manager.state.cluster_keys()).ok().map(|(keyring, _)| keyring);
            let keyring = keyring.ok_or_else(|| status::internal_error("this server cannot decrypt the keyring"))?;
            *self = Publisher { revision: stored.revision, bundle: keyring.api.bundle(), settled: HashMap::new() };
        }
        let (before, mut outcome) = (std::mem::take(&mut self.settled), Ok(()));
        for namespace in registry.caches.kind(apiserver_core::model::strategy::namespaces()).view("", 0).objects {
            let target = Target { resource: resource_of::<ConfigMap>(), namespace: namespace.name(), name: NAME };
            let Some(cached) = registry.cached(target) else { continue };
            if before.get(namespace.name()) != Some(&cached.revision())
                && !self.accepts(&cached.decode())
                && let Err(error) = self.publish(manager, target).await
                // A ConfigMap that its owner has made immutable is rejected until it changes.
                && error.code() != 422
            {
                outcome = Err(error);
            } else {
                self.settled.insert(namespace.name().to_owned(), cached.revision());
            }
        }
        outcome
    }

    fn accepts(&self, object: &AnyObject) -> bool {
        let found = object.downcast_ref::<ConfigMap>().and_then(|map| map.data.get("ca.crt"));
        found.is_some_and(|found| *found == self.bundle || (self.revision == 0 && found.contains("BEGIN CERTIFICATE")))
    }

    async fn publish(&self, manager: &Manager, target: Target<'_>) -> Result<(), StatusError> {
        let modify = |old: &AnyObject| -> Result<AnyObject, StatusError> {
            let mut map = old.downcast_ref::<ConfigMap>().cloned().unwrap_or_default();
            if manager.registry.caches.side.revision(KEYRING_KEY) != self.revision {
                return Err(status::service_unavailable("the CA bundle has changed again"));
            }
            map.data.insert("ca.crt".to_owned(), self.bundle.clone());
            Ok(Box::new(map))
        };
        manager.registry.modify(target, Box::new(modify)).await.map(drop)
    }
}
