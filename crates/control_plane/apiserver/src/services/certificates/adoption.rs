//! Adoption: a running `pki create` cluster becomes a managed one.
//!
//! One server puts the keyring into the store, together with the cluster key, wrapped with `ca.key`. Each server, also one
//! that was down, unwraps it, saves it and restarts. They take turns, so that the cluster keeps its quorum.

use std::sync::Arc;

use api::status::{self, StatusError};
use apiserver_core::storage::records::Transaction;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pki::seal::{self, ClusterKey};
use pki::{KEYRING_KEY, Keyring, Settings};
use proto::raftsman_v1::AdoptRequest;
use sha2::{Digest, Sha256};

use super::Manager;
use super::overview::{self, ServerState};
use super::records::{self, HANDOVER, Handover};
use super::state::{Adopted, Directory};
use super::{keyring, settings};

const PURPOSE: &str = "pki/handover";
/// Seconds after which the next server restarts even if the previous one has not come back.
const TURN: i64 = 60;

/// Starts the adoption. Returns false if it was started before.
///
/// # Errors
/// 400 for a wrong key or lifetime; 412 if a server could not complete it.
pub(crate) async fn start(manager: &Manager, request: AdoptRequest) -> Result<bool, StatusError> {
    manager.registry.caches.consistent().await?;
    if manager.registry.caches.side.get(KEYRING_KEY).is_some() || manager.state.keyring().is_some() {
        return Ok(false);
    }
    let directory = manager.state.local.directory.as_deref();
    let directory =
        directory.ok_or_else(|| refused("a cluster that runs with --insecure has no certificates to adopt"))?;
    let keys = directory.plain_keys(request.store_ca_key).map_err(refused)?;
    let lifetime = settings::lifetime(request.lifetime_seconds).unwrap_or(Settings::default().lifetime);
    let keyring = Keyring::import(&keys, &Settings { lifetime, names: Vec::new() }, manager.registry.now());
    let keyring = keyring.map_err(|error| status::bad_request(error.to_string()))?;
    // Secrets may already be encrypted under a cluster key.
    let key = ClusterKey::read_if_present(&directory.path(seal::FILE_NAME)).map_err(refused)?;
    let key = key.unwrap_or_else(ClusterKey::generate);
    overview::servers(manager).iter().try_for_each(|server| require_ready(server, &key))?;

    let wrapped = wrapping_key(&keys.ca_key)?.seal(PURPOSE, key.to_text().as_bytes());
    let handover = Handover { format: records::FORMAT, cluster_key: STANDARD.encode(wrapped), restarting: None };
    let transaction = Transaction::default()
        .require(KEYRING_KEY, 0)
        .put(KEYRING_KEY, &keyring::stored_form(&keyring, &key)?)
        .put(HANDOVER, &handover);
    Ok(manager.registry.records().commit(transaction).await?.is_some())
}

fn require_ready(server: &ServerState, key: &ClusterKey) -> Result<(), StatusError> {
    let (name, Some(record)) = (&server.name, &server.record) else { return Ok(()) };
    if !record.writable {
        return Err(refused(format!(
            "server {name} cannot write to its PKI directory, so it could not renew its certificates; make the directory writable \
             for it (under systemd, with ReadWritePaths=)"
        )));
    }
    if record.cluster_key.as_ref().is_some_and(|other| *other != key.fingerprint()) {
        return Err(refused(format!(
            "server {name} has a cluster.key that this server lacks; give all servers the same one"
        )));
    }
    Ok(())
}

/// Does this server's part of an adoption in progress.
pub(super) async fn step(manager: &Manager) -> Result<(), StatusError> {
    let Some(stored) = apiserver_core::storage::records::get::<Handover>(&manager.registry.caches, HANDOVER)? else {
        return Ok(());
    };
    let (certificates, servers, now) = (&manager.state, overview::servers(manager), manager.registry.now().timestamp());
    let unchanged = Transaction::default().require(HANDOVER, stored.revision);
    if certificates.keyring().is_some() {
        if servers.iter().all(|server| server.has_installed(1)) {
            manager.registry.records().commit(unchanged.delete(HANDOVER)).await?;
        }
        return Ok(());
    }
    let is_back = |name: &str| servers.iter().any(|server| server.name == name && server.has_installed(1));
    let is_taken = stored.value.restarting.as_ref().is_some_and(|(name, until)| now < *until && !is_back(name));
    let Some(directory) = certificates.local.directory.as_deref().filter(|_| !is_taken) else { return Ok(()) };
    let turn = Handover { restarting: Some((certificates.local.name.clone(), now + TURN)), ..stored.value };
    if manager.registry.records().commit(unchanged.put(HANDOVER, &turn)).await?.is_some() {
        match unwrap(manager, directory, &turn) {
            Ok(adopted) => drop(certificates.adopted.send_replace(Some(Arc::new(adopted)))),
            Err(error) => tracing::error!("cannot complete the adoption on this server: {}", error.message()),
        }
    }
    Ok(())
}

fn unwrap(manager: &Manager, directory: &dyn Directory, handover: &Handover) -> Result<Adopted, StatusError> {
    let wrapping = wrapping_key(&directory.plain_keys(String::new()).map_err(refused)?.ca_key)?;
    let wrapped = STANDARD.decode(&handover.cluster_key).map_err(refused)?;
    let text =
        wrapping.open(PURPOSE, &wrapped).map_err(|_| refused("its ca.key differs from that of the other servers"))?;
    let key = ClusterKey::from_text(&String::from_utf8_lossy(&text)).map_err(refused)?;
    let stored = manager.registry.caches.side.get(KEYRING_KEY).ok_or_else(|| refused("the store has no CA keys"))?;
    Ok(Adopted { keyring: Keyring::open(&stored.value, &key).map_err(refused)?, key })
}

/// The hash of the key's base64 text, so that line endings do not matter.
fn wrapping_key(ca_key: &str) -> Result<ClusterKey, StatusError> {
    let lines = ca_key.lines().skip_while(|line| !line.contains("-----BEGIN")).skip(1);
    let body: String = lines.take_while(|line| !line.contains("-----END")).map(str::trim).collect();
    if body.is_empty() {
        return Err(refused("ca.key is not in PEM format"));
    }
    Ok(ClusterKey::from_bytes(Sha256::digest(body).into()))
}

fn refused(problem: impl ToString) -> StatusError {
    status::failure(412, "PreconditionFailed", problem.to_string())
}
