//! The informer's protocol: list, follow, resume, list again.
//!
//! ```text
//!            +------------------------ expired -------------------------+
//!            v                                                          |
//!  Start --(watch from nothing)--> Listing --(initial end)--> Following +--(closed, unreachable)--+
//!            ^                        |                           ^                               |
//!            +--- closed, failed -----+                           +---- watch from revision ------+
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::uri::PathAndQuery;
use pacing::Backoff;
use proto::raftsman_v1::{ProgressRequest, ProgressResponse};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::error::Error;
use crate::watch::{ADDED, DELETED, Event, MODIFIED, Metadata, Unread, Watch, WatchOptions, Watched};

use super::store::Delta;
use super::transform::{Kept, Transformer, identify};
use super::{Progress, Shared, Turn};

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// When so many bytes wait to be read, it is the informer's turn in any case.
const UNREAD_BYTES_MAX: usize = 32 << 20;

/// Objects of a list that is not complete, with their resourceVersions.
type Buffer<V> = HashMap<String, (V, i64)>;

enum State<V> {
    Listing(Buffer<V>),
    /// Everything up to this revision is in the store.
    Following(i64),
}

/// A batch of events, reduced to what the informer keeps.
struct Batch<V> {
    revision: i64,
    changes: Vec<Change<V>>,
}

enum Change<V> {
    Put(Kept<V>),
    Remove { key: String },
    Bookmark { initial_end: bool },
}

impl<V> Change<V> {
    fn of<K: Watched>(event: Event<K>, transformer: &Transformer<K, V>) -> Self {
        match event {
            Event::Added(object) | Event::Modified(object) => Change::Put(transformer.apply(object).0),
            Event::Deleted(object) => Change::Remove { key: object.about().map(api::meta::key).unwrap_or_default() },
            Event::Bookmark { initial_end } => Change::Bookmark { initial_end },
        }
    }
}

/// The part of an informer that depends on its types. The watch loop uses only this trait, so it is compiled once.
pub(super) trait Sink: Send {
    /// The revision at which a watch can resume. `None` until a list is complete.
    fn revision(&self) -> Option<i64>;
    /// Starts a new list.
    fn relist(&mut self);
    /// Decodes one batch and applies it.
    fn consume(&mut self, watch: &Watch<Metadata>, unread: Unread) -> Result<(), Error>;
}

struct TypedSink<K, V> {
    shared: Arc<Shared<V>>,
    transformer: Arc<Transformer<K, V>>,
    state: State<V>,
}

pub(super) fn sink<K: Watched, V: Send + Sync + 'static>(
    shared: Arc<Shared<V>>,
    transformer: Arc<Transformer<K, V>>,
) -> Box<dyn Sink> {
    Box::new(TypedSink { shared, transformer, state: State::Listing(HashMap::new()) })
}

impl<K: Watched, V: Send + Sync + 'static> Sink for TypedSink<K, V> {
    fn revision(&self) -> Option<i64> {
        match self.state {
            State::Listing(_) => None,
            State::Following(revision) => Some(revision),
        }
    }

    fn relist(&mut self) {
        self.state = State::Listing(HashMap::new());
    }

    fn consume(&mut self, watch: &Watch<Metadata>, unread: Unread) -> Result<(), Error> {
        take(&self.shared, read(watch, unread, &self.transformer)?, &mut self.state);
        if let State::Following(revision) = self.state {
            tracing::trace!(revision, checksum = self.shared.store.read().checksum(), "informer advanced");
        }
        Ok(())
    }
}

/// Feeds `sink` from a task of its own, until `shutdown`.
pub(super) fn spawn(
    sink: Box<dyn Sink>,
    progress: Arc<Progress>,
    kind: (PathAndQuery, u32),
    options: WatchOptions,
    turn: Option<Turn>,
    shutdown: CancellationToken,
) {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let span = tracing::debug_span!("informer", id, path = %kind.0, fields = %options.field_selector);
    let task = async move { shutdown.run_until_cancelled(run(sink, &progress, kind, options, turn)).await };
    tokio::spawn(task.instrument(span));
}

async fn run(
    mut sink: Box<dyn Sink>,
    progress: &Progress,
    (path, since): (PathAndQuery, u32),
    options: WatchOptions,
    turn: Option<Turn>,
) {
    let mut backoff = RETRY;
    loop {
        let resource_version = match sink.revision() {
            // What has come of a list that broke off is of no use: the next list may be of another revision.
            None => {
                sink.relist();
                String::new()
            }
            Some(revision) => revision.to_string(),
        };
        let before = progress.revision();
        let options = WatchOptions { resource_version, ..options.clone() };
        let error = match progress.client().open_watch(path.clone(), options).await {
            Ok(watch) => {
                let server = watch.server().clone();
                tokio::select! {
                    error = follow(&mut *sink, progress, watch, turn.as_ref()) => error,
                    // Progress requests on the old connection would fail once its certificate has expired.
                    () = server.superseded() => None,
                }
            }
            Err(error) => Some(error),
        };
        if progress.revision() > before {
            backoff.reset();
        }
        match error {
            Some(error) if error.is_expired() => {
                tracing::info!(%path, "the watch expired; relisting");
                sink.relist();
            }
            Some(_) if since > 1 && skip_unsupported(progress, since).await => backoff.reset(),
            Some(error) => tracing::warn!(%path, %error, "watch failed; retrying"),
            None => {}
        }
        tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
    }
}

/// During an upgrade, an older server does not know a kind that needs cluster version `since`. No such object can exist below that
/// version, so the informer is up to date without a watch. Returns whether that is the case.
async fn skip_unsupported(progress: &Progress, since: u32) -> bool {
    let path = PathAndQuery::from_static("/raftsman.v1.WatchService/Progress");
    let response: Result<ProgressResponse, Error> = progress.client().read(path, ProgressRequest::default()).await;
    let below = response.ok().filter(|response| response.cluster_version < since);
    below.map(|response| progress.moved(response.revision)).is_some()
}

async fn follow(
    sink: &mut dyn Sink,
    progress: &Progress,
    mut watch: Watch<Metadata>,
    turn: Option<&Turn>,
) -> Option<Error> {
    progress.served_by(watch.server());
    loop {
        // Nobody can decide anything without the first list, so that does not wait.
        let turn = turn.filter(|_| sink.revision().is_some());
        let (unread, end) = gather(&mut watch, turn).await;
        // Also when the watch has ended: the last answer may say why.
        for next in unread {
            if let Err(error) = sink.consume(&watch, next) {
                return Some(error);
            }
            tokio::task::yield_now().await;
        }
        if let Some(end) = end {
            return end.err();
        }
    }
}

/// What comes until it is the informer's turn, at least one answer; and how the watch ended, if it did.
async fn gather(watch: &mut Watch<Metadata>, turn: Option<&Turn>) -> (Vec<Unread>, Option<Result<(), Error>>) {
    let (mut unread, mut bytes) = (Vec::new(), 0);
    let mut its_turn = None;
    while bytes < UNREAD_BYTES_MAX {
        let received = match &mut its_turn {
            None => watch.receive().await,
            Some(its_turn) => tokio::select! {
                biased;
                () = its_turn => break,
                received = watch.receive() => received,
            },
        };
        match received {
            Ok(Some(next)) => {
                bytes += next.bytes();
                unread.push(next);
            }
            Ok(None) => return (unread, Some(Ok(()))),
            Err(error) => return (unread, Some(Err(error))),
        }
        let Some(turn) = turn else { break };
        // One for all: who asks anew at each answer may wait for ever.
        its_turn.get_or_insert_with(|| turn());
    }
    (unread, None)
}

/// Transforms each object before it decodes the next. Their many small allocations are then reused while they are in the CPU's cache.
fn read<K: Watched, V>(
    watch: &Watch<Metadata>,
    unread: Unread,
    transformer: &Transformer<K, V>,
) -> Result<Batch<V>, Error> {
    let response = watch.read(unread)?;
    let mut changes = Vec::with_capacity(response.events.len());
    for event in response.events {
        let known = match event.r#type.as_str() {
            ADDED | MODIFIED => transformer.take(&event.object).map(Change::Put),
            DELETED => identify(&event.object).map(|(key, _)| Change::Remove { key }),
            _ => None,
        };
        changes.push(match known {
            Some(change) => change,
            None => Change::of(watch.decode(event)?, transformer),
        });
    }
    transformer.discard_through(response.revision);
    Ok(Batch { revision: response.revision, changes })
}

/// Takes one batch: into the buffer while listing, into the store afterwards.
fn take<V: Send + Sync + 'static>(shared: &Shared<V>, batch: Batch<V>, state: &mut State<V>) {
    let State::Listing(buffer) = state else {
        apply(shared, batch);
        *state = State::Following(shared.progress.revision());
        return;
    };
    let mut complete = false;
    for change in batch.changes {
        match change {
            Change::Put(Kept { key, object, revision }) => {
                buffer.insert(key, (object, revision));
            }
            Change::Remove { key } => {
                buffer.remove(&key);
            }
            Change::Bookmark { initial_end } => complete |= initial_end,
        }
    }
    if complete {
        let list = std::mem::take(buffer);
        let handlers = shared.handlers.lock();
        shared.progress.replacing(batch.revision);
        let deltas = shared.store.write().replace(list);
        tell(&handlers, &deltas);
        shared.progress.listed(batch.revision);
        *state = State::Following(batch.revision);
    }
}

fn apply<V: Send + Sync + 'static>(shared: &Shared<V>, batch: Batch<V>) {
    let handlers = shared.handlers.lock();
    let mut deltas = Vec::with_capacity(batch.changes.len());
    {
        // One hold for the whole batch: no reader sees half of a revision.
        let mut store = shared.store.write();
        for change in batch.changes {
            match change {
                Change::Put(Kept { key, object, revision }) => deltas.push(store.put(&key, object, revision)),
                Change::Remove { key } => deltas.extend(store.remove(&key)),
                Change::Bookmark { .. } => {}
            }
        }
    }
    tell(&handlers, &deltas);
    // After the handlers: who waits for a revision finds their effects too.
    shared.progress.moved(batch.revision);
}

fn tell<V>(handlers: &[super::Handler<V>], deltas: &[Delta<V>]) {
    for delta in deltas {
        handlers.iter().for_each(|handler| handler(delta));
    }
}

#[cfg(test)]
#[path = "follow_tests.rs"]
mod tests;
