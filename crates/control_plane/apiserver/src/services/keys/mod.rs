//! Rotation of the cluster key and of the service account key. The keyring holds the state of both.

pub(crate) mod cluster;
mod exchange;
pub(crate) mod signing;
pub(crate) mod state;

use api::status::StatusError;
use apiserver_core::auth::ServiceAccountKeys;
use apiserver_core::storage::client::members;
use pki::seal::ClusterKey;
use pki::{KEYRING_KEY, Keyring, Succession};
use proto::raftsman_v1::{KeyList, KeyStatus};

use crate::services::certificates::{Manager, keyring, overview};

/// The keyring in the cache.
struct Stored {
    keyring: Keyring,
    /// The key that seals it.
    key: ClusterKey,
    revision: i64,
}

impl Stored {
    fn read(manager: &Manager) -> Result<Stored, StatusError> {
        let missing = || api::status::service_unavailable("the store has no keys yet; try again");
        let stored = manager.registry.caches.side.get(KEYRING_KEY).ok_or_else(missing)?;
        let (keyring, key) =
            Keyring::open_with(&stored.value, manager.state.cluster_keys()).map_err(api::status::internal_error)?;
        Ok(Stored { keyring, key, revision: stored.revision })
    }
}

/// Brings this server's view up to date, and returns the store's members. 412 if the cluster cannot rotate keys.
async fn prepare(manager: &Manager) -> Result<Vec<String>, StatusError> {
    keyring::require(manager)?;
    manager.registry.caches.consistent().await?;
    let members = overview::read_members(manager).await?;
    // It goes on serving for a moment, and must neither create nor obtain a key.
    if members::is_embedded(manager.registry.committer.storage()) && !members.contains(&manager.state.local.name) {
        return Err(api::status::service_unavailable("this server was removed from the cluster; use another one"));
    }
    Ok(members)
}

/// The servers that do not use `keyring` yet, in words.
fn lagging_servers(manager: &Manager, keyring: &Keyring) -> Vec<String> {
    let servers = overview::servers_and_members(manager).into_iter();
    let lagging = servers.filter(|server| !server.has_installed(keyring.generation()));
    let step = |live| if live { "to install the keys" } else { "to return or be removed" };
    lagging.map(|server| format!("server {} {}", server.name, step(server.live))).collect()
}

pub(crate) async fn list(manager: &Manager) -> Result<KeyList, StatusError> {
    prepare(manager).await?;
    let stored = Stored::read(manager)?;
    let keyring = &stored.keyring;
    Ok(KeyList {
        cluster_keys: describe(&stored.key.fingerprint(), keyring.cluster_keys(), str::to_owned),
        signing_keys: describe(keyring.service_account_key(), keyring.signing_keys(), ServiceAccountKeys::id_of),
        waiting_for: [lagging_servers(manager, keyring), cluster::waiting_for(manager, &stored).await?].concat(),
    })
}

fn describe(current: &str, others: &Succession, id: fn(&str) -> String) -> Vec<KeyStatus> {
    let status = |key: &str, state: &str, replaced| KeyStatus { id: id(key), state: state.to_owned(), replaced };
    let previous = others.previous.iter().map(|old| status(&old.key, "previous", old.at));
    others
        .next
        .iter()
        .map(|key| status(key, "next", 0))
        .chain([status(current, "current", 0)])
        .chain(previous)
        .collect()
}
