//! Small summaries of cached objects, by which views filter, sort and count.
//!
//! An object is decoded when a view first looks at it, and once per revision for all consoles. A table is dropped soon
//! after the last console has stopped using it.

use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use api::kind::Kind;
use apiserver_core::storage::cache::CachedObject;
use parking_lot::Mutex;

use super::call::{Call, decode};

/// An unused table is dropped after this time, and at most twice this time.
const LINGER: Duration = Duration::from_secs(15);

pub(super) trait Summary: Send + Sync + 'static {
    type Kind: Kind;

    fn of(object: Self::Kind, now: api::time::Instant) -> Self;
}

pub(super) struct Entry<S> {
    pub object: Arc<CachedObject>,
    summary: OnceLock<S>,
}

impl<S: Summary> Entry<S> {
    pub fn summary(&self, call: &Call) -> &S {
        self.summary.get_or_init(|| S::of(decode(&self.object), call.ctx.now))
    }
}

/// All objects of a kind at one moment, in key order.
pub(super) struct Snapshot<S>(Vec<Arc<Entry<S>>>);

impl<S> Snapshot<S> {
    /// The entries whose key begins with `prefix`.
    pub fn prefixed(&self, prefix: &str) -> &[Arc<Entry<S>>] {
        let rest = &self.0[self.0.partition_point(|entry| entry.object.key() < prefix)..];
        &rest[..rest.partition_point(|entry| entry.object.key().starts_with(prefix))]
    }

    /// The entries of a [`Call::scope`].
    pub fn within(&self, scope: &[String]) -> Vec<&Entry<S>> {
        scope.iter().flat_map(|prefix| self.prefixed(prefix)).map(Arc::as_ref).collect()
    }

    /// A snapshot of `objects` that keeps the summaries of those that have not changed.
    fn updated(&self, objects: Vec<Arc<CachedObject>>) -> Snapshot<S> {
        let mut old = self.0.iter().peekable();
        let entry = |object: Arc<CachedObject>| {
            while let Some(known) =
                old.next_if(|known| Arc::ptr_eq(&known.object, &object) || known.object.key() <= object.key())
            {
                if Arc::ptr_eq(&known.object, &object) {
                    return known.clone();
                }
            }
            Arc::new(Entry { object, summary: OnceLock::new() })
        };
        Snapshot(objects.into_iter().map(entry).collect())
    }
}

struct State<S> {
    snapshot: Arc<Snapshot<S>>,
    /// The cache's epoch and revision, read before the snapshot was taken.
    version: (u64, i64),
    taken: Instant,
    used: Instant,
}

pub(super) struct Table<S>(Arc<Mutex<Option<State<S>>>>);

impl<S> Default for Table<S> {
    fn default() -> Self {
        Table(Arc::default())
    }
}

impl<S: Summary> Table<S> {
    /// A snapshot that is not older than the call's `as_of`. It is not authorized.
    pub fn snapshot(&self, call: &Call) -> Arc<Snapshot<S>> {
        let cache = call.cache::<S::Kind>();
        let mut guard = self.0.lock();
        let now = Instant::now();
        let version = (cache.epoch(), *cache.subscribe().borrow());
        let update = |old: &Snapshot<S>| Arc::new(old.updated(cache.view("", 0).objects));
        let state = guard.get_or_insert_with(|| {
            threads::spawn(expire(Arc::downgrade(&self.0)));
            State { snapshot: update(&Snapshot(Vec::new())), version, taken: now, used: now }
        });
        if state.version != version && state.taken < call.as_of {
            (state.snapshot, state.version, state.taken) = (update(&state.snapshot), version, now);
        }
        state.used = now;
        state.snapshot.clone()
    }
}

async fn expire<S>(table: Weak<Mutex<Option<State<S>>>>) {
    loop {
        tokio::time::sleep(LINGER).await;
        let Some(table) = table.upgrade() else { return };
        let expired = table.try_lock().and_then(|mut state| state.take_if(|state| state.used.elapsed() >= LINGER));
        if expired.is_some() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::resource::resource_of;
    use prost::Message;
    use proto::batch_v1::Job;

    use super::*;

    fn object(key: &str) -> Arc<CachedObject> {
        Arc::new(CachedObject::new(resource_of::<Job>(), key, Job::default().encode_to_vec().into(), 1).unwrap())
    }

    #[test]
    fn only_changed_objects_lose_their_summary() {
        let [a, b, c, d] = ["n/a", "n/b", "n/c", "n/d"].map(object);
        let old = Snapshot::<u8>(Vec::new()).updated(vec![a, b.clone(), c, d.clone()]);
        old.0.iter().for_each(|entry| entry.summary.set(1).unwrap());
        let new = old.updated(vec![b, object("n/bb"), object("n/c"), d, object("n/e")]);
        let kept: Vec<bool> = new.0.iter().map(|entry| entry.summary.get().is_some()).collect();
        assert_eq!(kept, [true, false, false, true, false]);
    }

    #[test]
    fn a_scope_excludes_namespaces_with_similar_names() {
        let snapshot = Snapshot::<u8>(Vec::new()).updated(["a-b/x", "a/x", "a/y", "ab/x"].map(object).to_vec());
        let keys: Vec<&str> = snapshot.within(&["a/".to_owned()]).into_iter().map(|entry| entry.object.key()).collect();
        assert_eq!(keys, ["a/x", "a/y"]);
        assert_eq!(snapshot.prefixed("").len(), 4);
    }
}
