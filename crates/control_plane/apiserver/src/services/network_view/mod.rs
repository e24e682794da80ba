//! The network view: what nodes need for routes, Service addresses, DNS and NetworkPolicy.
//!
//! ```text
//!  watch cache --> Builder (one task) --> Table (encoded once) --> a cursor for each agent's stream
//!                     |                                                  ^
//!                     +--- a Pod of node N changed: send N the revision -+
//! ```
//!
//! The task runs only while an agent is subscribed.

mod builder;
mod items;
mod policy;
mod table;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::storage::cache::Caches;
use builder::Builder;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
pub(crate) use table::Table;
use table::{Cursor, Update};
use tokio::sync::{RwLock, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::Instrument;

/// The pause between two passes of the builder, in which changes gather.
const PASS_PAUSE: Duration = Duration::from_millis(5);
/// A stream pauses for this long per subscriber after each update, which limits a server to 10,000 updates per second. A
/// change to one of the node's own Pods ends the pause.
const PAUSE_PER_STREAM: Duration = Duration::from_micros(100);

/// The cache keys of the objects that policies depend on and that have changed.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    /// Changes were missed, so everything must be read again.
    pub all: bool,
    /// Empty while there are no policies.
    pub pods: BTreeSet<String>,
    pub namespaces: BTreeSet<String>,
    pub policies: BTreeSet<String>,
}

/// Serves the view to the agents of one API server.
pub(crate) struct NetworkViews {
    caches: Arc<Caches>,
    running: Mutex<Weak<Running>>,
}

/// Held by the streams. The task stops when the last one drops it.
struct Running {
    shared: Arc<Shared>,
    /// Cancelled when the task has ended.
    stopped: CancellationToken,
    _stop: DropGuard,
}

#[derive(Default)]
struct Shared {
    table: Arc<RwLock<Table>>,
    /// The revision of the table.
    revision: watch::Sender<i64>,
    /// The sequence number of the table.
    sequence: watch::Sender<u64>,
    /// For each subscribed node, signals that one of its Pods has changed.
    nodes: Mutex<HashMap<String, watch::Sender<()>>>,
}

impl NetworkViews {
    pub fn new(caches: Arc<Caches>) -> Self {
        NetworkViews { caches, running: Mutex::default() }
    }

    /// The encoded `NetworkViewUpdate`s for `node`. The snapshot is as new as the store, so an agent that changes servers
    /// never gets an older view. The stream ends when the server stops. `digest` is that of the view that the agent has.
    ///
    /// # Errors
    /// 503 or 504 without a quorum.
    pub async fn watch(&self, node: &str, digest: Vec<u8>) -> Result<BoxStream<'static, Bytes>, StatusError> {
        let revision = self.caches.consistent().await?;
        let running = self.running();
        let (shared, stopped) = (&running.shared, running.stopped.clone());
        let own_pods = shared.nodes.lock().entry(node.to_owned()).or_default().subscribe();
        let (sequence, cursor, node) = (shared.sequence.subscribe(), Cursor::default(), node.to_owned());
        let reader = Reader { running, node, own_pods, sequence, cursor, first: Some((revision, digest)) };
        let updates = futures::stream::unfold(reader, |mut reader| async { Some((reader.next().await, reader)) });
        Ok(updates.flat_map(futures::stream::iter).take_until(stopped.cancelled_owned()).boxed())
    }

    fn running(&self) -> Arc<Running> {
        let mut slot = self.running.lock();
        if let Some(running) = slot.upgrade().filter(|running| !running.stopped.is_cancelled()) {
            return running;
        }
        let (shared, stopped) = (Arc::<Shared>::default(), self.caches.draining.child_token());
        // Also after a panic, the streams end and their agents subscribe again.
        let task = build(self.caches.clone(), shared.clone(), stopped.clone().drop_guard());
        threads::spawn(stopped.clone().run_until_cancelled_owned(task).instrument(tracing::info_span!("network_view")));
        let running = Arc::new(Running { shared, _stop: stopped.clone().drop_guard(), stopped });
        *slot = Arc::downgrade(&running);
        running
    }
}

async fn build(caches: Arc<Caches>, shared: Arc<Shared>, _ended: DropGuard) {
    let (mut builder, mut revisions) = (Builder::default(), caches.subscribe());
    loop {
        let revision = *revisions.borrow_and_update();
        let mut work = builder.collect(&caches, revision);
        let (bound_to, is_rebuild) = (std::mem::take(&mut work.bound_to), work.is_rebuild());
        let mut table = shared.table.clone().write_owned().await;
        if !work.is_empty() {
            // A new policy may select thousands of Pods, and the store may share this runtime's threads.
            let caches = caches.clone();
            let pass = threads::blocking(move || {
                builder.apply(&caches, work, &mut table);
                (builder, table)
            });
            let Ok(done) = pass.await else { return };
            (builder, table) = done;
        }
        table.revision = revision;
        let sequence = table.sequence();
        drop(table);
        shared.revision.send_replace(revision);
        shared.sequence.send_if_modified(|known| std::mem::replace(known, sequence) != sequence);
        shared.wake(&bound_to, is_rebuild);
        tokio::time::sleep(PASS_PAUSE).await;
        if revisions.changed().await.is_err() {
            return;
        }
    }
}

impl Shared {
    /// Ends the pause of these nodes' streams, or of all.
    fn wake(&self, names: &BTreeSet<String>, all: bool) {
        let nodes = self.nodes.lock();
        if all {
            nodes.values().for_each(|node| node.send_replace(()));
        } else {
            names.iter().filter_map(|name| nodes.get(name)).for_each(|node| node.send_replace(()));
        }
    }
}

/// The state of one stream.
struct Reader {
    running: Arc<Running>,
    node: String,
    own_pods: watch::Receiver<()>,
    sequence: watch::Receiver<u64>,
    cursor: Cursor,
    /// The revision that the first update must include, and the digest of the agent's view; `None` once it is sent.
    first: Option<(i64, Vec<u8>)>,
}

impl Reader {
    /// The senders live as long as `running`, so no receiver fails.
    async fn next(&mut self) -> Update {
        let shared = self.running.shared.clone();
        loop {
            let mut wants_revision = true;
            if let Some((revision, digest)) = self.first.take() {
                shared.revision.subscribe().wait_for(|reached| *reached >= revision).await.map(drop).ok();
                self.cursor = shared.table.read().await.cursor_at(&digest);
            } else {
                let pause = PAUSE_PER_STREAM * u32::try_from(shared.sequence.receiver_count()).unwrap_or(u32::MAX);
                let earliest = tokio::time::Instant::now() + pause;
                let changed = async {
                    self.sequence.changed().await.ok();
                    tokio::time::sleep_until(earliest).await;
                };
                tokio::select! {
                    _ = self.own_pods.changed() => {}
                    () = changed => wants_revision = false,
                }
            }
            if let Some(update) = shared.table.read().await.read(&mut self.cursor, wants_revision) {
                return update;
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut nodes = self.running.shared.nodes.lock();
        if nodes.get(&self.node).is_some_and(|node| node.receiver_count() == 1) {
            nodes.remove(&self.node);
        }
    }
}
