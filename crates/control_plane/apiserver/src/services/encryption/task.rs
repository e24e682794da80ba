//! What each API server does about encryption in the background.

use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::client::members;
use apiserver_core::storage::encryption::keyring::KeyError;
use apiserver_core::storage::encryption::record::{DATA_KEYS, DataKeys};
use apiserver_core::storage::records::Transaction;
use tokio::time::Instant;

use super::manage;
use super::rewrite::{PROGRESS, Rewrite};
use crate::registry::Registry;

const INTERVAL: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// A server takes over another's rewrite if that has reported no progress for this long.
const TAKEOVER: Duration = Duration::from_secs(15);
/// AES-GCM with random nonces allows 2^32 encryptions per key. The margin covers writes from before this server started.
const ROTATE_AFTER_WRITES: u64 = 1 << 26;

/// Enables encryption in a cluster that has no objects yet. Call it before the first namespace is created.
///
/// It never returns if this server lacks the cluster's key, so that the server does not report ready before [`run`] ends it.
pub(crate) async fn initialize(registry: &Registry, encrypt_new_cluster: bool) {
    let reconciler = Reconciler::new("check the encryption of Secrets", INTERVAL);
    reconciler.until_done(|| try_initialize(registry, encrypt_new_cluster)).await;
    if registry.caches.encryption.keyring().key_error().is_some() {
        std::future::pending::<()>().await;
    }
}

async fn try_initialize(registry: &Registry, encrypt_new_cluster: bool) -> Result<(), StatusError> {
    let caches = &registry.caches;
    caches.consistent().await?;
    let is_new = caches.kind(apiserver_core::model::strategy::namespaces()).is_empty();
    if let Some(key) = caches.encryption.cluster_key().filter(|_| is_new && encrypt_new_cluster) {
        let record = DataKeys::generate(&key, registry.now().timestamp()).finished();
        // A conflict means that another server, or an earlier start, has done this.
        registry.records().commit(Transaction::default().require(DATA_KEYS, 0).put(DATA_KEYS, &record)).await?;
    }
    Ok(())
}

/// Finishes rewrites, and rotates a worn key. Returns only if this server lacks the cluster's key.
pub(crate) async fn run(registry: Arc<Registry>) -> KeyError {
    let purge = async {
        purge_replayed(&registry).await;
        std::future::pending().await
    };
    tokio::select! {
        error = maintain(&registry) => error,
        never = purge => never,
    }
}

/// A member that joins after encryption was enabled catches up from a Raft log or snapshot that may be older than that. The clear
/// text that it replays and deletes would stay in its database files, and so in its snapshots.
async fn purge_replayed(registry: &Registry) {
    while !registry.caches.ready() {
        tokio::time::sleep(INTERVAL).await;
    }
    if !registry.caches.encryption.keyring().record.as_ref().is_some_and(|record| record.had_clear_text) {
        return;
    }
    let reconciler = Reconciler::new("defragment this member yet", RETRY_PAUSE).quiet();
    reconciler.until_done(|| members::defragment_own(registry.committer.storage())).await;
}

async fn maintain(registry: &Registry) -> KeyError {
    let caches = &registry.caches;
    let activity = || (caches.side.revision(DATA_KEYS), caches.side.revision(PROGRESS));
    // A rewrite that is pending at the start was probably this server's.
    let mut is_mine = true;
    let (mut seen, mut quiet_since, mut error) = (activity(), Instant::now(), String::new());
    loop {
        let is_ready = caches.ready();
        let keyring = caches.encryption.keyring();
        if let Some(error) = keyring.key_error() {
            return error.clone();
        }
        if seen != activity() {
            (seen, quiet_since) = (activity(), Instant::now());
        }
        match keyring.record.as_ref().filter(|record| record.rewriting) {
            _ if !is_ready => {}
            Some(record) if is_mine || quiet_since.elapsed() >= TAKEOVER => {
                match Rewrite::new(registry, &keyring, std::mem::take(&mut error)).run(record).await {
                    Ok(()) => tracing::info!(key = keyring.current(), "all Secrets are encrypted with the current key"),
                    Err(failure) if failure.is_conflict() => is_mine = false,
                    Err(failure) => {
                        tracing::warn!(error = %failure, "cannot finish rewriting the Secrets; retrying");
                        (is_mine, error) = (true, failure.message().to_owned());
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                }
            }
            Some(_) => {}
            None => {
                (is_mine, error) = (false, String::new());
                if keyring.is_enabled()
                    && keyring.writes() >= ROTATE_AFTER_WRITES
                    && let Err(error) = manage::rotate(registry).await
                {
                    tracing::warn!(%error, "cannot rotate the data key; retrying");
                }
            }
        }
        is_mine |= tokio::time::timeout(INTERVAL, caches.encryption.changed_here.notified()).await.is_ok();
    }
}
