//! The cluster version of the API: which kinds and fields may be stored ([`api::version`]).
//!
//! Each API server registers the highest version that it supports under a store lease. Any of them raises the stored version
//! to the lowest of these and of the store's own. Registering rewrites the version key and raising compares it, so the
//! version is never raised past a server that is registering. Nor is it raised to less than the [baseline](super::baseline).

use std::sync::Arc;
use std::time::Duration;

use api::status::{self, StatusError};
use bytes::Bytes;
use tokio::time::Instant;

use crate::model::keys;
use crate::storage::cache::Caches;
use crate::storage::client::{health, unavailable};
use crate::storage::commit::{Change, Committer, Condition, Outcome, PreparedGroup};

/// The version of a cluster that has none stored.
pub(super) const FIRST: u32 = 1;
const INTERVAL: Duration = Duration::from_millis(500);
/// Seconds for which a server that has stopped still holds the version back.
pub const TTL: i64 = 15;
const RENEW_EVERY: Duration = Duration::from_secs(5);

/// The stored objects may have kinds or fields that this server would lose.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster is at version {cluster}, but this server supports only version {supported}; start it with the release \
     that the other servers run, and without --max-cluster-version"
)]
pub struct Outdated {
    cluster: u32,
    supported: u32,
}

/// The version in effect, as far as the cache knows.
pub fn current(caches: &Caches) -> u32 {
    caches.side.get(keys::VERSION).map_or(FIRST, |side| parse(&side.value))
}

/// The lowest version among the registered API servers.
pub(super) fn lowest_registered(caches: &Caches) -> Option<u32> {
    caches.side.values(keys::SERVERS).iter().map(|value| parse(value)).min()
}

fn parse(value: &[u8]) -> u32 {
    str::from_utf8(value).ok().and_then(|text| text.parse().ok()).unwrap_or(FIRST)
}

/// What limits the version.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// The lowest version among the registered API servers.
    servers: u32,
    /// The store's cluster version; `None` for etcd.
    store: Option<u32>,
    /// The cluster is new, or the operator has named a version.
    vouched: bool,
}

impl Limits {
    /// API servers of release 0.1 do not register. Raftsman's store reveals those that run in a member's process. On etcd
    /// nothing does, so the first raise there needs the operator's word.
    fn allow(self, current: u32) -> u32 {
        let supported = match self.store {
            Some(store) => self.servers.min(store),
            None if current > FIRST || self.vouched => self.servers,
            None => FIRST,
        };
        if supported >= proto::BASELINE_CLUSTER_VERSION { supported } else { current }
    }
}

/// This API server's registration.
pub struct Registration {
    caches: Arc<Caches>,
    committer: Committer,
    key: String,
    supported: u32,
    vouched: bool,
    /// The store lease, and when it was last renewed.
    lease: Option<(i64, Instant)>,
}

impl Registration {
    /// `max_version` is `--max-cluster-version`.
    pub fn new(caches: Arc<Caches>, committer: Committer, max_version: Option<u32>) -> Self {
        let key = format!("{}{}", keys::SERVERS, uuid::Uuid::new_v4());
        let supported = max_version.unwrap_or(proto::CLUSTER_VERSION);
        Self { caches, committer, key, supported, vouched: max_version.is_some(), lease: None }
    }

    /// The ID under which this server registers.
    pub fn id(&self) -> &str {
        &self.key[keys::SERVERS.len()..]
    }

    /// Registers for the first time. It must come before the cluster's first objects are created, which tell a new cluster
    /// from an old one.
    pub async fn begin(&mut self) -> Result<(), Outdated> {
        while self.caches.consistent().await.is_err() {
            tokio::time::sleep(INTERVAL).await;
        }
        let is_new = self.caches.kind(crate::model::strategy::namespaces()).get("default").is_none();
        self.vouched |= is_new;
        loop {
            self.require_supported()?;
            // An existing cluster must be served even if it takes no writes now.
            if self.step().await.is_ok() || !is_new {
                return Ok(());
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Stays registered and raises the version when it can. Returns if the version was raised past this server, which can
    /// happen while it is cut off from the store.
    pub async fn run(&mut self) -> Outdated {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Err(outdated) = self.require_supported() {
                return outdated;
            }
            if let Err(error) = self.step().await {
                tracing::debug!(%error, "cannot publish this server's version; retrying");
            }
        }
    }

    fn require_supported(&self) -> Result<(), Outdated> {
        let cluster = current(&self.caches);
        if cluster > self.supported { Err(Outdated { cluster, supported: self.supported }) } else { Ok(()) }
    }

    async fn step(&mut self) -> Result<(), StatusError> {
        let storage = self.committer.storage().clone();
        if let Some((lease, _)) = self.lease.filter(|(_, renewed)| renewed.elapsed() >= RENEW_EVERY) {
            let seconds = storage.keep_alive(lease).await.map_err(|failure| unavailable(&failure))?;
            self.lease = (seconds > 0).then(|| (lease, Instant::now()));
        }
        // Read first: whatever registers later changes this key.
        let (seen, version) =
            self.caches.side.get(keys::VERSION).map_or((0, FIRST), |key| (key.revision, parse(&key.value)));
        if version > self.supported {
            return Ok(());
        }
        let is_registered = self.lease.is_some()
            && self.caches.side.get(&self.key).is_some()
            && crate::storage::cluster_keys::is_announced(&self.caches, self.id());
        let mut raised = version;
        if version < self.supported {
            let store = health::cluster_version(&storage).await.map_err(|failure| unavailable(&failure))?;
            let allowed = |caches: &Caches| {
                let servers = lowest_registered(caches).map_or(self.supported, |lowest| lowest.min(self.supported));
                Limits { servers, store, vouched: self.vouched }.allow(version)
            };
            if allowed(&self.caches) > version {
                // The cache may hold only a part of the revision in which another server registered.
                self.caches.consistent().await?;
                raised = allowed(&self.caches).max(version);
            }
        }
        if is_registered && raised == version { Ok(()) } else { self.write(seen, raised).await }
    }

    /// Writes this server's key and the version, if the version key is still at revision `seen`.
    async fn write(&mut self, seen: i64, version: u32) -> Result<(), StatusError> {
        let lease = match self.lease {
            Some((lease, _)) => lease,
            None => self.committer.storage().grant(TTL, true).await.map_err(|failure| unavailable(&failure))?,
        };
        self.lease.get_or_insert((lease, Instant::now()));
        let put = |key: &str, value: u32, lease| Change::Put {
            key: key.to_owned(),
            value: Bytes::from(value.to_string()),
            lease,
        };
        let group = PreparedGroup {
            conditions: vec![Condition { key: keys::VERSION.to_owned(), revision: seen }],
            changes: vec![
                put(&self.key, self.supported, lease),
                put(keys::VERSION, version, 0),
                crate::storage::cluster_keys::announcement(&self.caches, self.id(), lease),
            ],
        };
        match self.committer.commit(&[group]).await.map_err(|failure| unavailable(&failure))?.pop() {
            Some(Outcome::Done { revision }) => self.caches.reached(revision).await.map(drop),
            _ => Err(status::service_unavailable("another server updated the version concurrently")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_waits_for_the_store_and_for_every_server() {
        let allow = |servers, store, vouched, current| Limits { servers, store, vouched }.allow(current);
        assert_eq!([allow(6, Some(5), true, 1), allow(5, Some(6), false, 1), allow(6, Some(1), true, 1)], [5, 5, 1]);
        assert_eq!(allow(6, None, false, 1), 1, "a server of release 0.1 may still run on etcd");
        assert_eq!([allow(6, None, true, 1), allow(6, None, false, 2)], [6, 6]);
        assert_eq!([allow(4, Some(6), true, 2), allow(6, Some(4), true, 2)], [2, 2], "below the baseline");
    }
}
