//! Enabling, rotating and describing encryption.

use std::time::Duration;

use api::status::StatusError;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::cache::{AtRest, Caches};
use apiserver_core::storage::client::{members, unavailable};
use apiserver_core::storage::encryption::record::{DATA_KEYS, DataKeys};
use apiserver_core::storage::records::{self, Update};
use apiserver_core::storage::{cluster_keys, version};
use pki::seal::ClusterKey;
use proto::core_v1::Secret;
use proto::meta_v1::Time;
use proto::raftsman_v1 as pb;
use tokio::time::Instant;

use super::refused;
use super::rewrite::{PROGRESS, Progress};
use crate::registry::Registry;

/// By then, the registration of a server that was restarted has expired.
const REGISTRATION_EXPIRY: Duration = Duration::from_secs(version::TTL as u64 + 3);
const UNREADABLE_NAMES_MAX: usize = 100;

/// The current state, read consistently.
pub(crate) async fn get(registry: &Registry) -> Result<pb::EncryptionState, StatusError> {
    let caches = &registry.caches;
    let record = registry.records().get::<DataKeys>(DATA_KEYS).await?.map(|record| record.value);
    let progress = records::get(caches, PROGRESS).ok().flatten().map(|record| record.value);
    Ok(pb::EncryptionState { secrets: Some(count(caches)), ..describe(record, progress) })
}

/// Turns encryption on. If it is on, rewrites any Secrets that reached the store in clear text since.
pub(crate) async fn enable(registry: &Registry) -> Result<pb::EncryptionState, StatusError> {
    let caches = &registry.caches;
    caches.consistent().await?;
    if !caches.encryption.keyring().is_enabled() {
        require_ready(registry).await?;
    }
    let (key, now) = (cluster_key(caches)?, registry.now().timestamp());
    change(registry, |old| match old {
        None => Ok(Update::Put(DataKeys::generate(&key, now).over_clear_text())),
        Some(old) if !old.rewriting && count(caches).unencrypted > 0 => Ok(Update::Put(old.over_clear_text())),
        Some(_) => Ok(Update::Keep),
    })
    .await
}

/// Adds a data key, unless a rewrite is in progress: repeating an interrupted command must not pile up keys.
pub(crate) async fn rotate(registry: &Registry) -> Result<pb::EncryptionState, StatusError> {
    let now = registry.now().timestamp();
    change(registry, |old| match old {
        None => Err(refused("encryption is off; turn it on with `raftsman encryption enable`")),
        Some(old) if old.rewriting => Ok(Update::Keep),
        Some(old) => {
            let key = registry.caches.encryption.cluster_keys.find(&old.cluster_key);
            let key = key.ok_or_else(|| refused("this server lacks the cluster key; use another server"))?;
            Ok(Update::Put(old.rotated(&key, now)))
        }
    })
    .await
}

async fn change(
    registry: &Registry,
    decide: impl Fn(Option<DataKeys>) -> Result<Update<DataKeys>, StatusError>,
) -> Result<pb::EncryptionState, StatusError> {
    let has_changed = |update: Update<DataKeys>| {
        let changed = update != Update::Keep;
        (update, changed)
    };
    if registry.records().update(DATA_KEYS, |old| decide(old).map(has_changed)).await? {
        registry.caches.encryption.changed_here.notify_one();
    }
    get(registry).await
}

fn cluster_key(caches: &Caches) -> Result<ClusterKey, StatusError> {
    caches.encryption.cluster_key().ok_or_else(|| {
        refused(
            "this server has no cluster.key; create one with `raftsman encryption create-key --pki-dir DIR`, copy it \
             into the PKI directory of every other server, and restart the servers one at a time",
        )
    })
}

/// Checks that every server could read encrypted Secrets.
async fn require_ready(registry: &Registry) -> Result<(), StatusError> {
    let caches = &registry.caches;
    let fingerprint = cluster_key(caches)?.fingerprint();
    let members = members::probe(registry.committer.storage()).await.map_err(|error| unavailable(&error))?;
    if let Some(down) = members.iter().find(|member| member.server.is_none() && !member.health.name.is_empty()) {
        return Err(refused(format!(
            "member {} is unreachable, so its key cannot be checked and its copy of the Secrets cannot be purged; start \
             it or remove it",
            down.health.name
        )));
    }
    let deadline = Instant::now() + REGISTRATION_EXPIRY;
    loop {
        let mut mismatches = cluster_keys::mismatches(caches, &fingerprint);
        if mismatches.is_empty() {
            return Ok(());
        }
        let is_overdue = Instant::now() >= deadline;
        mismatches.retain(|mismatch| mismatch.is_certain || is_overdue);
        if !mismatches.is_empty() {
            let mut servers: Vec<String> = mismatches.into_iter().map(|mismatch| mismatch.description).collect();
            servers.sort();
            return Err(refused(format!(
                "every server needs cluster key {fingerprint}, but {}; copy cluster.key into its PKI directory and \
                 restart it",
                servers.join(", and ")
            )));
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

/// The state without the counts of Secrets.
pub(crate) fn describe(record: Option<DataKeys>, progress: Option<Progress>) -> pb::EncryptionState {
    let Some(record) = record else { return pb::EncryptionState::default() };
    let progress = progress.unwrap_or_default();
    let data_keys = record.keys.into_iter().map(|key| pb::EncryptionDataKey {
        name: key.name,
        created: Some(Time { seconds: Some(key.created), ..Time::default() }),
    });
    pb::EncryptionState {
        enabled: true,
        cluster_key: record.cluster_key,
        data_keys: data_keys.collect(),
        rewriting: record.rewriting,
        step: progress.step,
        error: progress.error,
        secrets: None,
    }
}

/// How the cached Secrets are stored.
pub(crate) fn count(caches: &Caches) -> pb::EncryptionSecretCounts {
    let (secrets, keyring) = (caches.kind(resource_of::<Secret>()), caches.encryption.keyring());
    let mut unreadable_names = secrets.unreadable("");
    let unreadable = unreadable_names.len() as i64;
    unreadable_names.truncate(UNREADABLE_NAMES_MAX);
    let mut counts = pb::EncryptionSecretCounts { unreadable, unreadable_names, ..Default::default() };
    for secret in secrets.view("", 0).objects {
        match secret.at_rest() {
            None => counts.unencrypted += 1,
            Some(AtRest::Encrypted(key)) if Some(&**key) == keyring.current() => counts.current += 1,
            Some(_) => counts.stale += 1,
        }
    }
    counts
}
