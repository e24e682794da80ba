//! The cache of one kind: its objects now, and their recent changes.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::watch;

use super::by_node::ByNode;
use super::filter::Filter;
use super::object::CachedObject;
use super::retries::Retries;
use super::ring::{Batch, Ring, Step};
use super::waiting::Waiting;

/// One kind's objects. One writer (the feed), many readers; the lock is held for moments, never over an await.
pub struct KindCache {
    inner: RwLock<Inner>,
    /// The revision of the last batch: watchers wait here.
    changed: watch::Sender<i64>,
}

#[derive(Default)]
struct Inner {
    objects: BTreeMap<Box<str>, Arc<CachedObject>>,
    /// How many objects wait for the one of this key, whether it exists or not.
    awaited: HashMap<String, usize>,
    waiting: Waiting,
    retries: Retries,
    last_sequence: i64,
    /// The keys of the objects that are placeholders for unreadable Secrets.
    unreadable: BTreeSet<String>,
    ring: Ring,
    by_node: ByNode,
    revision: i64,
    /// Grows when the cache was filled anew and watchers must start over.
    epoch: u64,
}

/// A consistent view of the matching objects.
pub struct View {
    pub objects: Vec<Arc<CachedObject>>,
    /// The revision of which this is the state.
    pub revision: i64,
}

/// What a watcher finds when it looks.
pub enum Since {
    /// These whole revisions came after its position.
    Batches(Vec<Arc<Batch>>),
    /// It was too slow, or asked for a past that is gone.
    Forgotten,
}

impl KindCache {
    pub(crate) fn new() -> Self {
        KindCache { inner: RwLock::default(), changed: watch::Sender::new(0) }
    }

    /// One object by its key, and the revision that this cache has surely reached (at least `global`).
    pub fn get(&self, key: &str) -> Option<Arc<CachedObject>> {
        self.inner.read().objects.get(key).cloned()
    }

    /// Objects of `namespace` (empty: all) in key order. `global` is what all caches had reached before this call.
    pub fn view(&self, namespace: &str, global: i64) -> View {
        let inner = self.inner.read();
        let objects = inner.in_namespace(namespace).filter(|object| !object.is_unreadable()).cloned().collect();
        View { objects, revision: inner.revision.max(global) }
    }

    /// As [`KindCache::view`], for the objects that `filter` wants. If it names a node, only that node's objects are read.
    pub fn select(&self, filter: &Filter, global: i64) -> View {
        let mut view = match filter.node() {
            Some(node) => self.of_node(node, global),
            None => self.view(&filter.namespace, global),
        };
        if filter.selects() {
            view.objects.retain(|object| filter.wants(object));
        }
        view
    }

    /// As [`KindCache::any`], among the objects of one node. The predicate runs without the lock.
    pub fn any_on_node(&self, node: &str, namespace: &str, mut is: impl FnMut(&CachedObject) -> bool) -> bool {
        let objects = self.of_node(node, 0).objects;
        objects.iter().any(|object| (namespace.is_empty() || object.namespace() == namespace) && is(object))
    }

    fn of_node(&self, node: &str, global: i64) -> View {
        let inner = self.inner.read();
        let objects = inner.by_node.keys(node).filter_map(|key| inner.objects.get(key)).cloned().collect();
        View { objects, revision: inner.revision.max(global) }
    }

    /// The objects whose key begins with `prefix`, in key order.
    pub fn prefixed(&self, prefix: &str) -> Vec<Arc<CachedObject>> {
        let inner = self.inner.read();
        let range = inner.objects.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let objects = range.take_while(|(key, _)| key.starts_with(prefix)).map(|(_, object)| object);
        objects.filter(|object| !object.is_unreadable()).cloned().collect()
    }

    /// The retries of the Job with this key, whether it exists or not, in key order.
    pub fn retries(&self, first: &str) -> Vec<Arc<CachedObject>> {
        let inner = self.inner.read();
        inner.retries.keys(first).filter_map(|key| inner.objects.get(key)).cloned().collect()
    }

    /// The keys of the unreadable Secrets of `namespace` (empty: all), which views omit.
    pub fn unreadable(&self, namespace: &str) -> Vec<String> {
        let is_inside = |key: &&String| namespace.is_empty() || key.split('/').next() == Some(namespace);
        self.inner.read().unreadable.iter().filter(is_inside).cloned().collect()
    }

    /// How many objects there are.
    pub fn len(&self) -> usize {
        self.inner.read().objects.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether some object of `namespace` (empty: any) satisfies the predicate.
    pub fn any(&self, namespace: &str, mut is: impl FnMut(&CachedObject) -> bool) -> bool {
        self.inner.read().in_namespace(namespace).any(|object| !object.is_unreadable() && is(object))
    }

    /// Whether some object of this kind waits for the one of this key.
    pub fn is_awaited(&self, key: &str) -> bool {
        self.inner.read().awaited.contains_key(key)
    }

    /// How many objects of this kind wait in the LocalQueue of this key.
    pub fn waiting(&self, queue: &str) -> usize {
        self.inner.read().waiting.get(queue)
    }

    /// The highest sequence number that a queued object of this kind has had.
    pub fn last_sequence(&self) -> i64 {
        self.inner.read().last_sequence
    }

    /// Batches after `position`.
    pub fn since(&self, position: i64, epoch: u64) -> Since {
        self.since_on(None, position, epoch)
    }

    /// With a node, which must be subscribed to, the batches have only its changes.
    pub(super) fn since_on(&self, node: Option<&str>, position: i64, epoch: u64) -> Since {
        let inner = self.inner.read();
        if inner.epoch != epoch {
            return Since::Forgotten;
        }
        let batches = node.map_or_else(|| inner.ring.after(position), |node| inner.by_node.after(node, position));
        batches.map_or(Since::Forgotten, Since::Batches)
    }

    /// Counts the times that the cache was filled anew.
    pub fn epoch(&self) -> u64 {
        self.inner.read().epoch
    }

    /// Wakes at each batch.
    pub fn subscribe(&self) -> watch::Receiver<i64> {
        self.changed.subscribe()
    }

    /// Wakes at each batch with a change on the node. Call [`KindCache::unsubscribe_node`] afterwards.
    pub(super) fn subscribe_node(&self, node: &str) -> watch::Receiver<i64> {
        self.inner.write().by_node.subscribe(node)
    }

    pub(super) fn unsubscribe_node(&self, node: &str) {
        self.inner.write().by_node.unsubscribe(node);
    }

    /// Fills the cache with the state of `revision`.
    pub fn fill(&self, objects: BTreeMap<Box<str>, Arc<CachedObject>>, revision: i64) {
        let mut inner = self.inner.write();
        inner.by_node.fill(objects.values(), revision);
        inner.awaited.clear();
        inner.waiting = Waiting::default();
        objects.values().for_each(|object| inner.waiting.moved(None, object.waits_in()));
        objects.values().for_each(|object| inner.waits(object));
        inner.retries = Retries::default();
        objects.values().for_each(|object| inner.retries.insert(object));
        inner.unreadable = objects.values().filter(|one| one.is_unreadable()).map(|one| one.key().to_owned()).collect();
        inner.objects = objects;
        inner.ring = Ring::new(revision);
        inner.revision = revision;
        inner.epoch += 1;
        drop(inner);
        self.changed.send_replace(revision);
    }

    /// Applies all changes of one revision: the new state, or `None` for a deleted key.
    pub fn apply(&self, revision: i64, changes: Vec<(Box<str>, Option<Arc<CachedObject>>)>) {
        let mut inner = self.inner.write();
        let mut batch = Vec::with_capacity(changes.len());
        for (key, after) in changes {
            if after.as_ref().is_some_and(|object| object.is_unreadable()) {
                inner.unreadable.insert(key.to_string());
            } else {
                inner.unreadable.remove(&*key);
            }
            let before = match &after {
                Some(object) => inner.objects.insert(key, object.clone()),
                None => inner.objects.remove(&key),
            };
            let [from, to] = [&before, &after].map(|object| object.as_deref().and_then(CachedObject::waits_in));
            inner.waiting.moved(from, to);
            after.iter().for_each(|object| inner.waits(object));
            before.iter().for_each(|object| inner.waits_no_more(object));
            before.iter().for_each(|object| inner.retries.remove(object));
            after.iter().for_each(|object| inner.retries.insert(object));
            if before.is_some() || after.is_some() {
                batch.push(Step { before, after });
            }
        }
        let batch = Arc::new(Batch::new(revision, batch));
        let Inner { ring, by_node, .. } = &mut *inner;
        by_node.apply(&batch);
        ring.push(batch);
        by_node.trim(ring.floor());
        inner.revision = revision;
        drop(inner);
        self.changed.send_replace(revision);
    }
}

impl Inner {
    fn waits(&mut self, object: &CachedObject) {
        self.last_sequence = self.last_sequence.max(object.sequence);
        for name in object.awaits() {
            *self.awaited.entry(format!("{}/{name}", object.namespace())).or_default() += 1;
        }
    }

    fn waits_no_more(&mut self, object: &CachedObject) {
        for name in object.awaits() {
            if let Entry::Occupied(mut count) = self.awaited.entry(format!("{}/{name}", object.namespace())) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }

    fn in_namespace(&self, namespace: &str) -> Box<dyn Iterator<Item = &Arc<CachedObject>> + '_> {
        if namespace.is_empty() {
            return Box::new(self.objects.values());
        }
        let prefix = format!("{namespace}/");
        let start = (Bound::Included(prefix.as_str()), Bound::Unbounded);
        let range = self.objects.range::<str, _>(start);
        Box::new(range.take_while(move |(key, _)| key.starts_with(&prefix)).map(|(_, object)| object))
    }
}
