//! The informer: a local, indexed copy of the objects of one kind, kept current by a watch.
//!
//! ```text
//!  Watch (whole revisions) --> follow --> Store (objects, indices)  <-- get, list, by_index: any number of readers
//!                                |            one writer
//!                                +--> handlers (old, new), in revision order
//!                                +--> the revision that has been reached
//! ```
//!
//! What it holds is the API's state as of some revision, a moment ago: all of a Commit or nothing of it. Whoever has written
//! something waits with [`Informer::reached`] before looking again. A transform may strip the objects before they are kept, for
//! a controller of 10,000 Pods needs little of each.

mod follow;
mod progress;
mod store;
mod transform;

use std::sync::Arc;

use api::kind::KindInfo;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::resource::{Resource, object_key};
use crate::watch::{self, WatchOptions, Watched};

pub use progress::Progress;
use store::Store;
pub use store::{Delta, IndexFn};
use transform::{Transform, Transformer};

/// Ends when an informer may read what has come.
pub type Turn = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;
type Handler<V> = Box<dyn Fn(&Delta<V>) + Send + Sync>;

/// A handle to a running informer; clones are the same one.
pub struct Informer<V> {
    shared: Arc<Shared<V>>,
}

impl<V> Clone for Informer<V> {
    fn clone(&self) -> Self {
        Informer { shared: self.shared.clone() }
    }
}

struct Shared<V> {
    progress: Arc<Progress>,
    store: RwLock<Store<V>>,
    // The writer holds this from before it applies a batch until every handler has seen it. So a handler that joins late sees
    // each object exactly once. Who needs both locks takes this one first.
    handlers: Mutex<Vec<Handler<V>>>,
}

impl<V> Shared<V> {
    fn new(client: &Client, indices: Vec<(&'static str, IndexFn<V>)>) -> Arc<Self> {
        let progress = Arc::new(Progress::new(client));
        Arc::new(Shared { progress, store: RwLock::new(Store::new(indices)), handlers: Mutex::new(Vec::new()) })
    }
}

/// What to follow and how to keep it.
pub struct Builder<K, V> {
    /// The method that watches this kind.
    path: PathAndQuery,
    /// The cluster version from which objects of this kind can exist.
    since: u32,
    watch: WatchOptions,
    transform: Transform<K, V>,
    indices: Vec<(&'static str, IndexFn<V>)>,
    turn: Option<Turn>,
}

impl<K: Resource> Builder<K, K> {
    /// Keeps objects whole, but for metadata.managedFields, which no controller reads.
    pub fn whole() -> Self {
        Builder::of(|mut object: K| {
            object.metadata_mut().managed_fields = Vec::new();
            object
        })
    }
}

impl<K: Resource, V: Send + Sync + 'static> Builder<K, V> {
    /// Keeps what `transform` leaves of each object.
    pub fn of(transform: impl Fn(K) -> V + Send + Sync + 'static) -> Self {
        Builder::of_kind(K::INFO, transform)
    }

    /// The same for a transform that leaves an object from a [`crate::Handoff`] to other informers. `is_selected` should match the watch's
    /// selectors. It only saves work.
    pub fn borrowing(transform: impl Fn(&K) -> V + Send + Sync + 'static, is_selected: fn(&K) -> bool) -> Self {
        Builder::new(K::INFO, Transform::Borrowing { transform: Box::new(transform), is_selected })
    }
}

impl<K: Watched, V: Send + Sync + 'static> Builder<K, V> {
    /// The same for a kind that is known by its names alone; its objects are read as `K`, mostly [`crate::watch::Metadata`].
    pub fn of_kind(kind: &KindInfo, transform: impl Fn(K) -> V + Send + Sync + 'static) -> Self {
        Builder::new(kind, Transform::Consuming(Box::new(transform)))
    }

    fn new(kind: &KindInfo, transform: Transform<K, V>) -> Self {
        let (path, since) = (watch::path(kind), api::version::of_kind(kind));
        Builder { path, since, watch: WatchOptions::default(), transform, indices: Vec::new(), turn: None }
    }

    /// Only one namespace.
    pub fn namespace(mut self, namespace: &str) -> Self {
        self.watch.namespace = namespace.to_owned();
        self
    }

    pub fn field_selector(mut self, selector: &str) -> Self {
        self.watch.field_selector = selector.to_owned();
        self
    }

    /// Adds an index; see [`Informer::by_index`].
    pub fn index(mut self, name: &'static str, of: IndexFn<V>) -> Self {
        self.indices.push((name, of));
        self
    }

    /// After the first list, reads what has come only when a `turn` has ended. Then the next one is made.
    pub fn in_turn(mut self, turn: Turn) -> Self {
        self.turn = Some(turn);
        self
    }

    /// Starts following, until `shutdown`. Must be called within a tokio runtime.
    pub fn start(self, client: &Client, shutdown: CancellationToken) -> Informer<V> {
        let shared = Shared::new(client, self.indices);
        let transformer = Arc::new(Transformer::new(self.transform));
        client.handoff.iter().for_each(|handoff| handoff.add(transformer.clone()));
        let sink = follow::sink(shared.clone(), transformer);
        follow::spawn(sink, shared.progress.clone(), (self.path, self.since), self.watch, self.turn, shutdown);
        Informer { shared }
    }
}

impl<V: Send + Sync + 'static> Informer<V> {
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<V>> {
        self.get_key(&object_key(namespace, name))
    }

    /// By `namespace/name`, or `name`.
    pub fn get_key(&self, key: &str) -> Option<Arc<V>> {
        self.shared.store.read().get(key).cloned()
    }

    /// All objects, by key.
    pub fn list(&self) -> Vec<Arc<V>> {
        self.shared.store.read().iter().map(|(_, object)| object.clone()).collect()
    }

    /// The number of objects.
    pub fn count(&self) -> usize {
        self.shared.store.read().count()
    }

    /// All keys, in order.
    pub fn keys(&self) -> Vec<Arc<str>> {
        self.shared.store.read().iter().map(|(key, _)| key.clone()).collect()
    }

    /// The objects that index `index` has under `value`, by key.
    pub fn by_index(&self, index: &str, value: &str) -> Vec<Arc<V>> {
        self.shared.store.read().by_index(index, value).cloned().collect()
    }

    /// Folds over the objects of an index under the read lock, without copying them; `each` must be quick.
    pub fn visit_index(&self, index: &str, value: &str, each: impl FnMut(&Arc<V>)) {
        self.shared.store.read().by_index(index, value).for_each(each);
    }

    /// Calls `handler` for every object that is known now, and then for each one that comes, changes or goes, in revision
    /// order. It runs on the informer's own task: it should note what it needs and return, and must not call
    /// [`Informer::on_change`].
    pub fn on_change(&self, handler: impl Fn(&Delta<V>) + Send + Sync + 'static) {
        let mut handlers = self.shared.handlers.lock();
        let known: Vec<Delta<V>> = self
            .shared
            .store
            .read()
            .iter()
            .map(|(key, object)| Delta { key: key.clone(), old: None, new: Some(object.clone()) })
            .collect();
        known.iter().for_each(&handler);
        handlers.push(Box::new(handler));
    }

    /// Waits until the first list is complete.
    pub async fn synced(&self) {
        self.shared.progress.wait(1).await;
    }

    /// How far this informer is.
    pub fn progress(&self) -> &Progress {
        &self.shared.progress
    }

    /// Waits until everything up to `revision` is known here; see [`Progress::reached`].
    pub async fn reached(&self, revision: i64) {
        self.shared.progress.reached(revision).await;
    }
}
