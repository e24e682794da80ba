//! The lowest cluster version at which this release serves.
//!
//! Nothing below it has a gate, so the data of an older release is left alone until every server has been upgraded and the
//! version has risen. Until then the old release can still use it.

use std::fmt;
use std::time::Duration;

use api::status::{self, StatusError};
use proto::BASELINE_CLUSTER_VERSION;

use crate::storage::cache::Caches;
use crate::storage::client::health::{self, StoreVersion};
use crate::storage::client::{Storage, unavailable};
use crate::storage::version;

/// A new cluster reaches the baseline within moments, so nothing is said for this long.
pub const QUIET: Duration = Duration::from_secs(3);
const LOG_EVERY: Duration = Duration::from_secs(10);

/// What keeps the cluster version below the baseline.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// By name. They are down, or support only an older version.
    Members(Vec<String>),
    OlderApiServer,
    /// On etcd, nothing shows whether an API server of release 0.1 still runs.
    Unconfirmed,
    /// The version has yet to be written.
    Unwritten,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the API is not served until the cluster version has risen to {BASELINE_CLUSTER_VERSION}; ")?;
        match self {
            Obstacle::Members(names) => {
                let removals: Vec<_> = names.iter().map(|name| format!("raftsman member remove {name}")).collect();
                let members: Vec<_> = names.iter().map(|name| format!("member {name}")).collect();
                write!(
                    formatter,
                    "it is held back by {}. Start every member with this release, or remove one that is lost ({})",
                    members.join(" and "),
                    removals.join("; ")
                )
            }
            Obstacle::OlderApiServer => write!(
                formatter,
                "it is held back by an API server of an older release, which counts until {} seconds after it has stopped",
                version::TTL
            ),
            Obstacle::Unconfirmed => write!(
                formatter,
                "etcd cannot show whether a server of release 0.1.0 still runs. Stop them all, and then start one server \
                 with --max-cluster-version {}",
                proto::CLUSTER_VERSION
            ),
            Obstacle::Unwritten => {
                write!(formatter, "every server supports it, so it rises once the store accepts writes")
            }
        }
    }
}

/// Whether the cache shows the baseline or a later version.
pub fn is_reached(caches: &Caches) -> bool {
    version::current(caches) >= BASELINE_CLUSTER_VERSION
}

/// Waits for [`is_reached`].
pub async fn reached(caches: &Caches) {
    let mut changes = caches.side.subscribe();
    while !is_reached(caches) {
        changes.changed().await.expect("`caches` holds the sender");
    }
}

/// As [`reached`], and meanwhile logs the obstacle.
pub async fn reached_or_logged(caches: &Caches, storage: &Storage) {
    let log = async {
        tokio::time::sleep(QUIET).await;
        loop {
            if let Ok(obstacle) = obstacle(caches, storage).await {
                tracing::warn!("waiting: {obstacle}");
            }
            tokio::time::sleep(LOG_EVERY).await;
        }
    };
    tokio::select! {
        biased;
        () = reached(caches) => {}
        () = log => {}
    }
}

/// Checks that a request may be served.
///
/// # Errors
/// 503, which names the obstacle only to a caller that `is_authenticated`.
pub async fn require(caches: &Caches, storage: &Storage, is_authenticated: bool) -> Result<(), StatusError> {
    // A server that has just started has an empty cache.
    caches.consistent().await?;
    if tokio::time::timeout(QUIET, reached(caches)).await.is_ok() {
        return Ok(());
    }
    if !is_authenticated {
        return Err(status::service_unavailable("the API is not served yet; run `raftsman status`"));
    }
    Err(status::service_unavailable(obstacle(caches, storage).await?.to_string()))
}

/// Why the baseline is not reached.
///
/// # Errors
/// If the store does not respond.
pub async fn obstacle(caches: &Caches, storage: &Storage) -> Result<Obstacle, StatusError> {
    let store = health::store_version(storage).await.map_err(|error| unavailable(&error))?;
    Ok(find(store, version::lowest_registered(caches), version::current(caches)))
}

/// `store` is `None` for etcd.
fn find(store: Option<StoreVersion>, lowest_registered: Option<u32>, current: u32) -> Obstacle {
    match store {
        Some(store) if !store.held_back_by.is_empty() => Obstacle::Members(store.held_back_by),
        _ if lowest_registered.is_some_and(|lowest| lowest < BASELINE_CLUSTER_VERSION) => Obstacle::OlderApiServer,
        None if current == version::FIRST => Obstacle::Unconfirmed,
        _ => Obstacle::Unwritten,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(held_back_by: &[&str]) -> Option<StoreVersion> {
        Some(StoreVersion { version: 4, held_back_by: held_back_by.iter().map(ToString::to_string).collect() })
    }

    #[test]
    fn the_obstacle_is_the_one_that_the_operator_must_remove_first() {
        assert_eq!(find(store(&["c"]), Some(4), 4), Obstacle::Members(vec!["c".to_owned()]));
        assert_eq!(find(store(&[]), Some(4), 4), Obstacle::OlderApiServer);
        assert_eq!(find(None, Some(4), 4), Obstacle::OlderApiServer);
        assert_eq!(find(None, Some(6), 1), Obstacle::Unconfirmed);
        assert_eq!(find(None, Some(6), 4), Obstacle::Unwritten);
        assert_eq!(find(store(&[]), None, 1), Obstacle::Unwritten);
    }
}
