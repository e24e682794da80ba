//! The cache of one kind: its objects now, and their recent changes.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::watch;

use super::object::CachedObject;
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
    last_sequence: i64,
    /// The keys of the objects that are placeholders for unreadable Secrets.
    unreadable: BTreeSet<String>,
    ring: Ring,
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

    /// The objects whose key begins with `prefix`, in key order.
    pub fn prefixed(&self, prefix: &str) -> Vec<Arc<CachedObject>> {
        let inner = self.inner.read();
        let range = inner.objects.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let objects = range.take_while(|(key, _)| key.starts_with(prefix)).map(|(_, object)| object);
        objects.filter(|object| !object.is_unreadable()).cloned().collect()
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
        let inner = self.inner.read();
        if inner.epoch != epoch {
            return Since::Forgotten;
        }
        inner.ring.after(position).map_or(Since::Forgotten, Since::Batches)
    }

    /// Counts the times that the cache was filled anew.
    pub fn epoch(&self) -> u64 {
        self.inner.read().epoch
    }

    /// Wakes at each batch.
    pub fn subscribe(&self) -> watch::Receiver<i64> {
        self.changed.subscribe()
    }

    /// Fills the cache with the state of `revision`.
    pub fn fill(&self, objects: BTreeMap<Box<str>, Arc<CachedObject>>, revision: i64) {
        let mut inner = self.inner.write();
        inner.awaited.clear();
        inner.waiting = Waiting::default();
        objects.values().for_each(|object| inner.waiting.moved(None, object.waits_in()));
        objects.values().for_each(|object| inner.waits(object));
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
            if before.is_some() || after.is_some() {
                batch.push(Step { before, after });
            }
        }
        inner.ring.push(Arc::new(Batch::new(revision, batch)));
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
