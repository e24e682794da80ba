//! The keyring in the store: following it, seeding it from the local copy, and changing it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::status::{self, StatusError};
use apiserver_core::storage::records::Update;
use pki::seal::ClusterKey;
use pki::{KEYRING_KEY, Keyring};
use serde_json::Value;

use super::Manager;

/// This server's keyring, or the error for a request that needs one.
pub(crate) fn require(manager: &Manager) -> Result<Arc<Keyring>, StatusError> {
    manager.state.keyring().ok_or_else(|| not_managed(manager))
}

/// 412 while the cluster key is being replaced. The old one may be stolen, so it must seal no new key.
pub(crate) fn require_settled(keyring: &Keyring) -> Result<(), StatusError> {
    let message = "the cluster key is still being replaced; `raftsman key list` shows what that waits for";
    keyring.cluster_keys().next.as_ref().map_or(Ok(()), |_| Err(status::failure(412, "PreconditionFailed", message)))
}

fn not_managed(manager: &Manager) -> StatusError {
    if manager.registry.caches.side.get(KEYRING_KEY).is_some() {
        return status::service_unavailable(
            "this server does not have the cluster's CA keys yet; try again or use another server",
        );
    }
    let message = "this cluster does not manage its certificates; move it over with `raftsman pki adopt`";
    status::failure(412, "PreconditionFailed", message)
}

/// Keeps this server's keyring and the store's the same.
#[derive(Default)]
pub(super) struct Follower {
    /// The revision of the stored keyring that was last handled.
    seen: Option<i64>,
}

impl Follower {
    pub(super) async fn synchronize(&mut self, manager: &Manager) -> Result<(), StatusError> {
        let certificates = &manager.state;
        let Some(local) = certificates.keyring() else { return Ok(()) };
        let stored = manager.registry.caches.side.get(KEYRING_KEY);
        let revision = stored.as_ref().map_or(0, |stored| stored.revision);
        if self.seen == Some(revision) {
            return Ok(());
        }
        match stored.map(|stored| Keyring::open_with(&stored.value, certificates.cluster_keys())) {
            Some(Ok((stored, key))) if stored.generation() >= local.generation() => {
                follow(manager, &stored, &key)?;
                certificates.trust.revision.store(revision, Ordering::Release);
            }
            Some(Err(error)) => tracing::error!(
                "cannot use the CA keys in the store: {error}; this server continues with its own copy, and will miss a CA rotation"
            ),
            // A new cluster, or one that was restored from an older snapshot.
            None | Some(Ok(_)) => change(manager, |_| Ok(())).await?,
        }
        self.seen = Some(revision);
        Ok(())
    }
}

/// Applies `edit` to the newest keyring, and stores the result. `edit` runs again after a conflict.
pub(crate) async fn change<R>(
    manager: &Manager,
    mut edit: impl FnMut(&mut Keyring) -> Result<R, StatusError>,
) -> Result<R, StatusError> {
    let local = require(manager)?;
    let keys = manager.state.cluster_keys();
    let own = (Keyring::clone(&local), keys.current().ok_or_else(|| not_managed(manager))?);
    let decide = |stored: Option<Value>| {
        let stored = stored.map(|stored| Keyring::open_with(stored.to_string().as_bytes(), keys));
        let stored = stored.transpose().map_err(status::internal_error)?;
        let newest = stored.as_ref().filter(|(stored, _)| stored.generation() >= local.generation());
        let (mut keyring, key) = newest.unwrap_or(&own).clone();
        let result = edit(&mut keyring)?;
        let update = match stored {
            Some((stored, _)) if stored == keyring => Update::Keep,
            _ => Update::Put(stored_form(&keyring, &key)?),
        };
        Ok((update, (keyring, key, result)))
    };
    let (keyring, key, result) = manager.registry.records().update(KEYRING_KEY, decide).await?;
    follow(manager, &keyring, &key)?;
    Ok(result)
}

/// Uses a stored keyring and the key that has sealed it, unless this server has a newer one.
fn follow(manager: &Manager, keyring: &Keyring, key: &ClusterKey) -> Result<(), StatusError> {
    let _turn = manager.state.following.lock();
    if require(manager)?.generation() <= keyring.generation() {
        manager.registry.keys.install(&keyring.service_account_keys()).map_err(status::internal_error)?;
        manager.state.cluster_keys().select(key);
        manager.state.trust.follow(keyring);
    }
    Ok(())
}

pub(crate) fn stored_form(keyring: &Keyring, key: &ClusterKey) -> Result<Value, StatusError> {
    serde_json::from_str(&keyring.seal(key).map_err(status::internal_error)?).map_err(status::internal_error)
}
