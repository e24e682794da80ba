//! The watch cache: every kind's objects in memory, fed by one watch of the store.
//!
//! ```text
//!  store --watch(/registry/)--> feed --decode--> KindCache(pods)   objects + ring --> lists, gets
//!                                 |              KindCache(jobs)        |
//!                                 |              ...                    +--cursor--> watchers (no queues: a watcher is a
//!                                 +--> revision (all kinds are there)                position in the ring)
//! ```
//!
//! One watch over the whole prefix, not one per kind: all kinds move along one order of revisions, so that "reached
//! revision N" means the same for each of them, a Commit over several kinds arrives whole, and an idle kind is never behind.
//!
//! A consistent read asks the store for its revision (one tiny read, shared by all who ask at that time) and waits until
//! the cache has it. Nothing else in the read path talks to the store.

mod active;
mod by_node;
mod event;
mod feed;
mod filter;
mod kind;
mod object;
mod queued;
mod repair;
mod retries;
mod revision;
mod ring;
mod side;
mod stored;
mod waiting;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
pub use event::{EventType, WatchEvent, WatchItem};
pub use feed::feed;
pub use filter::Filter;
use futures::future::BoxFuture;
pub use kind::KindCache;
pub use kind::Since;
pub use object::CachedObject;
use pki::ClusterKeys;
pub use queued::Queued;
pub use repair::repair;
pub use side::SideKeys;
pub use stored::DecodedObjects;
pub use stored::{AtRest, is_secret, read};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
pub use waiting::waits_in;
pub use watcher::{WatchStream, Watcher};

use crate::metrics::Watches;
use crate::model::resource::Resource;
use crate::storage::client::{self, Storage};
use crate::storage::encryption::Encryption;

/// How long a read waits for a revision that its caller names before it gives up with 504; Kubernetes' own.
const REACH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a consistent read waits for the revision that the store has told: the watch may have to be opened anew.
const CONSISTENT_TIMEOUT: Duration = Duration::from_secs(10);

/// All kinds' caches.
pub struct Caches {
    kinds: Vec<KindCache>,
    active: Vec<active::Active>,
    /// Claims and guards: keys of ours beside the kinds.
    pub side: SideKeys,
    /// The keys that decrypt Secrets.
    pub encryption: Encryption,
    pub decoded: DecodedObjects,
    /// All kinds have reached this revision.
    revision: revision::Revision,
    /// Cancelled when the server stops: watches end, so that the connections can.
    pub draining: CancellationToken,
    /// The tasks of upgraded connections, which the HTTP server no longer knows.
    pub upgraded: TaskTracker,
    /// Where watches and changes are counted.
    pub metrics: Watches,
    /// Those who wait for the store's revision.
    asks: mpsc::UnboundedSender<oneshot::Sender<Result<i64, StatusError>>>,
}

impl Caches {
    /// Empty caches, and the task that answers [`Caches::store_revision`]; [`feed`] fills them.
    pub fn start(storage: Arc<Storage>, metrics: Watches, cluster_keys: Arc<ClusterKeys>) -> Arc<Self> {
        let (asks, inbox) = mpsc::unbounded_channel();
        threads::spawn(answer_revisions(storage, inbox));
        Arc::new(Caches {
            kinds: crate::model::strategy::resources().iter().map(|_| KindCache::new()).collect(),
            active: crate::model::strategy::resources().iter().map(|_| active::Active::default()).collect(),
            side: SideKeys::default(),
            encryption: Encryption::new(cluster_keys),
            decoded: DecodedObjects::default(),
            revision: revision::Revision::default(),
            draining: CancellationToken::new(),
            upgraded: TaskTracker::new(),
            metrics,
            asks,
        })
    }

    /// The cache of one kind.
    pub fn kind(&self, resource: &Resource) -> &KindCache {
        &self.kinds[resource.index]
    }

    /// The unfinished Jobs, and the Jobs or Pods that are in a queue or hold its quota, in key order.
    pub fn active(&self, resource: &Resource) -> Vec<Arc<CachedObject>> {
        self.active[resource.index].list()
    }

    /// Whether the object stored under this key exists.
    pub fn holds(&self, stored_key: &str) -> bool {
        crate::model::strategy::of_key(stored_key).is_some_and(|(resource, key)| self.kind(resource).get(key).is_some())
    }

    /// What all kinds have reached.
    pub fn revision(&self) -> i64 {
        self.revision.get()
    }

    /// Signals each new value of [`Caches::revision`].
    pub fn subscribe(&self) -> watch::Receiver<i64> {
        self.revision.subscribe()
    }

    /// Whether the caches were filled once.
    pub fn ready(&self) -> bool {
        self.revision() > 0
    }

    /// Waits until the caches are as new as the store is now; answers that revision.
    ///
    /// # Errors
    /// The store's, or 504 when the cache does not get there in time.
    pub fn consistent(&self) -> BoxFuture<'_, Result<i64, StatusError>> {
        Box::pin(async move {
            let revision = self.store_revision().await?;
            self.reached_within(revision, CONSISTENT_TIMEOUT).await?;
            Ok(revision)
        })
    }

    /// The store's revision, read linearizably.
    pub async fn store_revision(&self) -> Result<i64, StatusError> {
        let (reply, answer) = oneshot::channel();
        let stopping = || api::status::service_unavailable("the API server is shutting down");
        self.asks.send(reply).map_err(|_| stopping())?;
        answer.await.map_err(|_| stopping())?
    }

    /// Waits until all kinds have reached `revision`.
    ///
    /// # Errors
    /// 504 Timeout "Too large resource version" when that takes too long.
    pub fn reached(&self, revision: i64) -> BoxFuture<'_, Result<(), StatusError>> {
        Box::pin(async move { self.reached_within(revision, REACH_TIMEOUT).await })
    }

    async fn reached_within(&self, revision: i64, patience: Duration) -> Result<(), StatusError> {
        if self.revision() >= revision {
            return Ok(());
        }
        match tokio::time::timeout(patience, self.revision.reached(revision)).await {
            Ok(()) => Ok(()),
            Err(_) => Err(api::status::too_large_resource_version(revision, self.revision())),
        }
    }
}

/// Reads the store's revision for whoever asks: all who asked before a read began share its answer.
async fn answer_revisions(
    storage: Arc<Storage>,
    mut inbox: mpsc::UnboundedReceiver<oneshot::Sender<Result<i64, StatusError>>>,
) {
    let mut waiting = Vec::new();
    while inbox.recv_many(&mut waiting, 1024).await > 0 {
        let read = storage.range(crate::model::keys::nothing()).await;
        let answer = match read {
            Ok(answer) => Ok(answer.header.map_or(0, |header| header.revision)),
            Err(status) => Err(client::unavailable(&status)),
        };
        for reply in waiting.drain(..) {
            // The asker may have gone away meanwhile.
            reply.send(answer.clone()).ok();
        }
    }
}
