//! What the objects of the namespaces with quotas use, derived from the watch cache.
//!
//! A namespace's objects of one kind are added up when a quota first needs them. After that, the ledger applies the changes in the
//! cache's ring, so the cost of a write does not depend on the number of objects.

use std::collections::{HashMap, HashSet};

use api::kind::Kind;
use api::quota::{Totals, Usage};
use api::resources::Amounts;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Resource;
use apiserver_core::storage::cache::{CachedObject, Caches, KindCache, Since};
use parking_lot::Mutex;
use proto::core_v1::{PersistentVolumeClaim, Pod, ResourceQuotaSpec, Service};

/// Whether objects of this kind use more than their count.
pub(super) fn has_size(resource: &Resource) -> bool {
    [Pod::INFO.kind, PersistentVolumeClaim::INFO.kind, Service::INFO.kind].contains(&resource.info.kind)
}

pub(super) fn usage(object: &dyn Object) -> Usage {
    if let Some(pod @ Pod { spec: Some(spec), .. }) = object.downcast_ref::<Pod>() {
        Usage::of_pod(spec, !api::pod_phase::holds_resources(pod))
    } else if let Some(claim) = object.downcast_ref::<PersistentVolumeClaim>() {
        Usage::of_claim(claim)
    } else if let Some(service) = object.downcast_ref::<Service>() {
        Usage::of_service(service)
    } else {
        Usage::of_object(object.kind())
    }
}

pub(super) fn stored_usage(object: &CachedObject) -> Usage {
    if has_size(object.resource()) { usage(&*object.decode()) } else { Usage::of_object(object.resource().info) }
}

/// Whether it is clear without decoding that an update leaves the usage as it is. That is so for most writes of Pods.
fn uses_the_same(before: &CachedObject, after: &CachedObject) -> bool {
    fn spec(object: &CachedObject) -> Option<&[u8]> {
        api::storage::split_spec(object.raw()).map(|(_, spec)| spec)
    }
    if before.resource().info.kind != Pod::INFO.kind {
        return !has_size(before.resource()) && before.is_unreadable() == after.is_unreadable();
    }
    before.holds_resources == after.holds_resources && spec(before).is_some_and(|before| Some(before) == spec(after))
}

#[derive(Default)]
pub(crate) struct Ledger(Mutex<Books>);

#[derive(Default)]
struct Books {
    /// By the index of the kind.
    kinds: HashMap<usize, Book>,
    /// The namespaces whose usage has changed since [`Ledger::take_changed`].
    changed: HashSet<String>,
}

/// The usage of one kind.
struct Book {
    /// The cache's epoch, and the revision up to which its changes have been applied.
    epoch: u64,
    position: i64,
    /// The totals, and the revision at which they were first added up.
    namespaces: HashMap<String, (Totals, i64)>,
}

impl Ledger {
    /// What the namespace's objects of one kind use of a quota, as of now in the cache.
    pub(crate) fn used(
        &self,
        caches: &Caches,
        resource: &Resource,
        namespace: &str,
        quota: &ResourceQuotaSpec,
    ) -> Amounts {
        let (mut books, cache) = (self.0.lock(), caches.kind(resource));
        books.catch_up(resource.index, cache);
        if let Some((totals, _)) = books.kinds.get(&resource.index).and_then(|book| book.namespaces.get(namespace)) {
            return totals.charged_to(quota);
        }
        let (epoch, view, mut totals) = (cache.epoch(), cache.view(namespace, 0), Totals::default());
        view.objects.iter().for_each(|object| totals.add(&stored_usage(object)));
        let used = totals.charged_to(quota);
        let book = Book { epoch, position: view.revision, namespaces: HashMap::new() };
        books
            .kinds
            .entry(resource.index)
            .or_insert(book)
            .namespaces
            .insert(namespace.to_owned(), (totals, view.revision));
        used
    }

    /// Returns the namespaces whose usage may have changed since the last call, and forgets those that are no longer `limited`.
    pub(crate) fn take_changed(&self, caches: &Caches, limited: impl Fn(&str) -> bool) -> HashSet<String> {
        let mut books = self.0.lock();
        books.kinds.retain(|_, book| {
            book.namespaces.retain(|namespace, _| limited(namespace));
            !book.namespaces.is_empty()
        });
        for resource in apiserver_core::model::strategy::resources() {
            books.catch_up(resource.index, caches.kind(resource));
        }
        std::mem::take(&mut books.changed)
    }
}

impl Books {
    fn catch_up(&mut self, index: usize, cache: &KindCache) {
        let Some(book) = self.kinds.get_mut(&index) else { return };
        let Since::Batches(batches) = cache.since(book.position, book.epoch) else {
            // The ring has moved on, so the totals are added up again when they are next needed.
            self.changed.extend(self.kinds.remove(&index).into_iter().flat_map(|book| book.namespaces.into_keys()));
            return;
        };
        for batch in batches {
            book.position = batch.revision;
            for step in &batch.changes {
                let (before, after) = (step.before.as_deref(), step.after.as_deref());
                let Some(namespace) = after.or(before).map(CachedObject::namespace) else { continue };
                let Some((totals, since)) = book.namespaces.get_mut(namespace) else { continue };
                if batch.revision <= *since
                    || before.zip(after).is_some_and(|(before, after)| uses_the_same(before, after))
                {
                    continue;
                }
                // Views omit unreadable Secrets too.
                let [before, after] =
                    [before, after].map(|object| object.filter(|object| !object.is_unreadable()).map(stored_usage));
                if before != after {
                    before.iter().for_each(|usage| totals.remove(usage));
                    after.iter().for_each(|usage| totals.add(usage));
                    self.changed.insert(namespace.to_owned());
                }
            }
        }
    }
}
