//! Rotation of the cluster key.
//!
//! 1. One server saves a new key, and puts its fingerprint into the keyring.
//! 2. The others request it, save it, and announce that they have it.
//! 3. One transaction seals the keyring, the data keys and the webhooks with it. So each snapshot needs exactly one key.
//! 4. That transaction has added a data key, with which `services::encryption` rewrites the Secrets.

use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::api_servers::{self, ENDPOINTS, Endpoint};
use apiserver_core::storage::cluster_keys;
use apiserver_core::storage::records::{self, Transaction};
use apiserver_webhooks::webhook_event;
use pki::seal::ClusterKey;
use pki::{ClusterKeys, KEYRING_KEY};
use proto::raftsman_v1::RotateClusterKeyResponse;

use super::exchange::{self, Requester};
use super::{Stored, lagging_servers, prepare};
use crate::registry::Registry;
use crate::services::certificates::{Manager, keyring, overview};
use crate::services::encryption::{DATA_KEYS, DataKeys, manage};

const INTERVAL: Duration = Duration::from_secs(1);

/// Always with a new key: an earlier one may be lost with its server, or stolen with it.
pub(crate) async fn start(manager: &Manager) -> Result<RotateClusterKeyResponse, StatusError> {
    apiserver_core::auth::audit::name("cluster");
    let members = prepare(manager).await?;
    let endpoints = records::list::<Endpoint>(&manager.registry.caches, ENDPOINTS);
    let was_removed = |name: &String| {
        !members.contains(name) && endpoints.iter().any(|it| it.value.member && api_servers::name(it) == name)
    };
    let servers = overview::servers_and_members(manager)
        .into_iter()
        .map(|server| server.name)
        .filter(|name| !was_removed(name))
        .collect();
    let key = ClusterKey::generate();
    save(manager, &key).await?;
    keyring::change(manager, |keyring| {
        keyring.announce_cluster_key(&key);
        Ok(())
    })
    .await?;
    let clear = "Secrets are not encrypted, so every snapshot reveals them; run `raftsman encryption enable`";
    Ok(RotateClusterKeyResponse {
        fingerprint: key.fingerprint(),
        servers,
        warnings: (!manager.registry.caches.encryption.keyring().is_enabled())
            .then(|| clear.to_owned())
            .into_iter()
            .collect(),
    })
}

/// A key is on disk before it is announced.
async fn save(manager: &Manager, key: &ClusterKey) -> Result<(), StatusError> {
    let directory = manager.state.local.directory.as_ref().expect("a managed server has one");
    let (path, copy) = (directory.path(&ClusterKeys::file_name(&key.fingerprint())), key.clone());
    threads::blocking(move || copy.write(&path))
        .await
        .map_err(status::internal_error)?
        .map_err(status::internal_error)?;
    manager.state.cluster_keys().add(key.clone());
    Ok(())
}

/// Does this server's part of each rotation. Runs until it is dropped.
pub(crate) async fn run(manager: Manager) {
    let has_begun = |keyring: &pki::Keyring| *keyring.cluster_keys() != pki::Succession::default();
    manager.state.subscribe().wait_for(|keyring| keyring.as_deref().is_some_and(has_begun)).await.ok();
    let (mut reconciler, mut requester) =
        (Reconciler::periodic("rotate the cluster key", INTERVAL), Requester::default());
    loop {
        reconciler.pass(step(&manager, &mut requester)).await;
    }
}

async fn step(manager: &Manager, requester: &mut Requester) -> Result<(), StatusError> {
    let registry = &manager.registry;
    if !registry.trust.is_current(&registry.caches) {
        return Ok(());
    }
    let Stored { mut keyring, key, revision } = Stored::read(manager)?;
    let unchanged = Transaction::default().require(KEYRING_KEY, revision);
    let Some(wanted) = keyring.cluster_keys().next.clone() else {
        // Something may have been sealed with the old key while the switch took place.
        if let Some(transaction) = reseal(registry, &key, unchanged) {
            registry.records().commit(transaction).await?;
        }
        return exchange::clear(registry).await;
    };
    prepare(manager).await?;
    let Some(new) = manager.state.cluster_keys().find(&wanted) else {
        let Some(received) = requester.poll(registry, &key, &wanted).await? else { return Ok(()) };
        return save(manager, &received).await;
    };
    exchange::reply(registry, &key, &new).await?;
    if !lacking(manager, &wanted).is_empty() || !lagging_servers(manager, &keyring).is_empty() {
        return Ok(());
    }
    keyring.switch_cluster_key(&key, registry.now());
    let switch = unchanged.put(KEYRING_KEY, &keyring::stored_form(&keyring, &new)?);
    if registry.records().commit(reseal(registry, &new, switch.clone()).unwrap_or(switch)).await?.is_some() {
        tracing::info!(key = wanted, "the new cluster key is in use");
        registry.caches.encryption.changed_here.notify_one();
    }
    Ok(())
}

/// The servers that are not known to have the key, in words.
fn lacking(manager: &Manager, fingerprint: &str) -> Vec<String> {
    let running = cluster_keys::mismatches(&manager.registry.caches, fingerprint).into_iter().map(|it| it.description);
    let offline = overview::servers_and_members(manager).into_iter().filter(|server| !server.live);
    running.chain(offline.map(|server| format!("server {} is offline", server.name))).collect()
}

/// Adds the writes that move the data keys and the webhooks to `new`. `None` if there are none.
fn reseal(registry: &Registry, new: &ClusterKey, mut transaction: Transaction) -> Option<Transaction> {
    let (caches, mut has_changed) = (&registry.caches, false);
    if let Ok(Some(stored)) = records::get::<DataKeys>(caches, DATA_KEYS)
        && let Some(old) = caches.encryption.cluster_keys.find(&stored.value.cluster_key).filter(|old| old != new)
    {
        let data_keys = stored.value.resealed(&old, new, registry.now().timestamp());
        (transaction, has_changed) = (transaction.require(DATA_KEYS, stored.revision).put(DATA_KEYS, &data_keys), true);
    }
    for stored in records::list(caches, webhook_event::CONFIG) {
        if let Some(webhook) = apiserver_webhooks::resealed(stored.value, caches, new) {
            (transaction, has_changed) =
                (transaction.require(&stored.key, stored.revision).put(&stored.key, &webhook), true);
        }
    }
    has_changed.then_some(transaction)
}

/// What remains until an older cluster key opens nothing in the store.
pub(super) async fn waiting_for(manager: &Manager, stored: &Stored) -> Result<Vec<String>, StatusError> {
    if let Some(next) = &stored.keyring.cluster_keys().next {
        let lacking: String = lacking(manager, next).iter().map(|server| format!("; {server}")).collect();
        let is_missing = manager.state.cluster_keys().find(next).is_none();
        let advice = if is_missing { "; if its creator is gone, run `raftsman key rotate cluster` again" } else { "" };
        return Ok(vec![format!("the switch to cluster key {next}{lacking}{advice}")]);
    }
    let secrets = manage::get(&manager.registry).await?;
    let is_pending = secrets.rewriting || reseal(&manager.registry, &stored.key, Transaction::default()).is_some();
    let error = if secrets.error.is_empty() { String::new() } else { format!(" ({})", secrets.error) };
    Ok(is_pending.then(|| format!("the Secrets to be rewritten{error}")).into_iter().collect())
}
