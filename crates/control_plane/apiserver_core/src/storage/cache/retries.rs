//! The retries of each Job. Every creation of a Job looks them up, and their names cannot be derived from a long one.

use std::collections::{BTreeSet, HashMap};

use super::object::CachedObject;

/// The keys of the retries, by the key of their first attempt.
#[derive(Default)]
pub(super) struct Retries(HashMap<String, BTreeSet<Box<str>>>);

impl Retries {
    pub fn keys(&self, first: &str) -> impl Iterator<Item = &str> {
        self.0.get(first).into_iter().flatten().map(|key| &**key)
    }

    pub fn insert(&mut self, object: &CachedObject) {
        if let Some(first) = first_attempt(object) {
            self.0.entry(first).or_default().insert(object.key().into());
        }
    }

    pub fn remove(&mut self, object: &CachedObject) {
        let Some(first) = first_attempt(object) else { return };
        let Some(keys) = self.0.get_mut(&first) else { return };
        keys.remove(object.key());
        if keys.is_empty() {
            self.0.remove(&first);
        }
    }
}

/// `None` unless the object is the retry of a Job.
fn first_attempt(object: &CachedObject) -> Option<String> {
    let name = object.field("status.retryOf");
    (!name.is_empty()).then(|| api::meta::key_of(object.namespace(), name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prost::Message;
    use proto::batch_v1::{Job, JobStatus};

    use super::*;
    use crate::model::resource::resource_of;
    use crate::storage::cache::KindCache;

    fn job(key: &str, retry_of: &str) -> Arc<CachedObject> {
        let job = Job { status: Some(JobStatus { retry_of: retry_of.into(), ..Default::default() }), ..Job::default() };
        Arc::new(CachedObject::new(resource_of::<Job>(), key, job.encode_to_vec().into(), 1).unwrap())
    }

    #[test]
    fn the_cache_knows_the_retries_through_updates_deletions_and_a_refill() {
        let cache = KindCache::new();
        let retries = || Vec::from_iter(cache.retries("a/x").iter().map(|job| job.name().to_owned()));
        let jobs = [job("a/x", ""), job("a/x-r1", "x"), job("a/x-r2", ""), job("b/x-r3", "x")];
        cache.fill(jobs.map(|job| (job.key().into(), job)).into(), 1);
        assert_eq!(retries(), ["x-r1"]);

        let changed = [job("a/x-r1", "x"), job("a/cut-r2", "x")];
        cache.apply(2, changed.map(|job| (job.key().into(), Some(job))).into());
        assert_eq!(retries(), ["cut-r2", "x-r1"]);

        cache.apply(3, vec![("a/x-r1".into(), None)]);
        cache.apply(4, vec![("a/x-r1".into(), Some(job("a/x-r1", "")))]);
        assert_eq!(retries(), ["cut-r2"]);

        cache.fill([("a/cut-r2".into(), job("a/cut-r2", ""))].into(), 5);
        assert!(retries().is_empty());
    }
}
