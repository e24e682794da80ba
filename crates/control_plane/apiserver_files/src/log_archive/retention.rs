//! Deletes archived logs: with their namespace, by [`Expiry`], and to stay within the size limit and above the free space floor.
//!
//! Servers that share a bucket all sweep it. They choose the same objects, and deleting twice is harmless.

use std::collections::{BTreeMap, BinaryHeap, HashSet};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::status::StatusError;
use api::time::Instant;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::handles::Handles;
use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use object_store::ObjectMeta;
use object_store::path::Path as Key;
use parking_lot::Mutex;

use super::expiry::{self, Expiry};
use super::metrics::Metrics;
use super::sources::LogArchive;
use super::store::{self, Store, charge};
use super::{name, orphans};
use crate::blobs::Config;
use crate::blobs::store::cluster_prefix;

const INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// The least time between two sweeps.
const PAUSE: Duration = Duration::from_secs(1);
/// The same after the bucket has refused a deletion, because a lock lasts for days.
const PAUSE_WHEN_LOCKED: Duration = Duration::from_secs(300);
const RETRY_AFTER: Duration = Duration::from_secs(10);
const DELETIONS_AT_ONCE: usize = 8;
/// The longest time between two listings of the whole archive.
const SURVEY_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The Jobs that a [`Survey`] remembers.
const EXPIRING_MAX: usize = 50_000;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error(transparent)]
    Api(#[from] StatusError),
}

/// The objects of one Job.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    bytes: u64,
    oldest: Instant,
    newest: Instant,
}

/// By namespace UID and Job UID.
type Usages = BTreeMap<String, BTreeMap<String, Usage>>;

/// What a listing of the whole archive has found. The following sweeps list only the Jobs that have expired logs.
#[derive(Default)]
struct Survey {
    /// `expiring` has every Job with a log from before this time.
    horizon: Instant,
    /// With the namespace UID and the Job UID.
    expiring: Vec<(Usage, String, String)>,
    /// [`Store::uploaded`] at that time.
    uploaded: u64,
}

impl Survey {
    fn new(usages: &Usages, horizon: Instant, uploaded: u64) -> Survey {
        let jobs =
            usages.iter().flat_map(|(namespace, jobs)| jobs.iter().map(move |(job, usage)| (usage, namespace, job)));
        let mut jobs: Vec<_> = jobs.filter(|(usage, ..)| usage.oldest < horizon).collect();
        jobs.sort_by_key(|(usage, ..)| usage.oldest);
        let horizon = jobs.get(EXPIRING_MAX).map_or(horizon, |(usage, ..)| usage.oldest);
        let kept =
            jobs.into_iter().take(EXPIRING_MAX).map(|(usage, namespace, job)| (*usage, namespace.clone(), job.clone()));
        Survey { horizon, expiring: kept.collect(), uploaded }
    }

    /// Only a listing shows what other servers have added to a shared bucket, so each lists it after adding 2 % of the limit.
    fn is_current(&self, config: &Config, expired: Instant, uploaded: u64) -> bool {
        expired < self.horizon && uploaded - self.uploaded < config.max_bytes / 50
    }
}

pub async fn run(archive: &LogArchive, store: &Store) {
    let LogArchive { handles, config, metrics, .. } = archive;
    let mut namespaces = handles.caches.kind(apiserver_core::model::strategy::namespaces()).subscribe();
    let interval = (expiry::age(config) / 10).min(INTERVAL_MAX);
    let (mut due, mut is_full) = (tokio::time::Instant::now(), false);
    let mut reconciler = Reconciler::new("delete expired logs from the log archive", RETRY_AFTER);
    let mut survey = Survey::default();
    loop {
        namespaces.mark_unchanged();
        let started = tokio::time::Instant::now();
        let refusal = Mutex::new(None);
        let pass = async {
            let Ok(cluster) = cluster_prefix(handles) else { return Ok(()) };
            let sweep = Sweep { archive, handles, config, store, metrics, cluster, refusal: &refusal };
            sweep.delete_namespaces().await?;
            if is_full || started >= due {
                (due, is_full) = (started, false);
                return sweep.apply_limits(&mut survey).await.map(|()| due += interval);
            }
            Ok(())
        };
        if reconciler.attempt(pass).await.is_none() {
            continue;
        }
        if let Some(error) = refusal.into_inner() {
            tracing::warn!(%error, "keeping archived logs that are locked, or that need s3:DeleteObject");
            tokio::time::sleep(PAUSE_WHEN_LOCKED.min(interval)).await;
        }
        // A large archive that stays full must not keep a CPU busy.
        tokio::time::sleep(PAUSE.max(started.elapsed() * 2)).await;
        tokio::select! {
            () = tokio::time::sleep_until(due) => {}
            () = store.is_full.notified() => is_full = true,
            _ = namespaces.changed() => {}
        }
    }
}

struct Sweep<'a> {
    archive: &'a LogArchive,
    handles: &'a Handles,
    config: &'a Config,
    store: &'a Store,
    metrics: &'a Metrics,
    cluster: Key,
    /// The last deletion that the bucket has refused. The sweep continues with the other objects.
    refusal: &'a Mutex<Option<store::Error>>,
}

impl Sweep<'_> {
    async fn delete_namespaces(&self) -> Result<(), Error> {
        let listed = self.store.client().await?.list_with_delimiter(Some(&self.cluster)).await;
        let prefixes = listed.map_err(|error| self.store.error(&error))?.common_prefixes;
        if prefixes.is_empty() {
            return Ok(());
        }
        // After the listing, so a namespace that has logs in it and is missing here has been deleted.
        self.handles.caches.consistent().await?;
        let namespaces = self.handles.caches.kind(apiserver_core::model::strategy::namespaces()).view("", 0).objects;
        let existing: HashSet<String> = namespaces.iter().map(|namespace| namespace.uid()).collect();
        self.store.evicted.lock().retain(|uid, _| existing.contains(uid));
        orphans::forget_deleted(self.handles, &existing).await?;
        for prefix in &prefixes {
            if prefix.filename().is_some_and(|uid| !existing.contains(uid)) {
                self.visit(prefix, |_| Some("namespace")).await?;
            }
        }
        Ok(())
    }

    async fn apply_limits(&self, survey: &mut Survey) -> Result<(), Error> {
        self.store.names.clear();
        let expiry = Expiry::read(self.handles, self.config).await;
        let expired = expiry.before;
        let uploaded = self.store.uploaded.load(Ordering::Relaxed);
        let missing = self.archive.share_shortage(self.store).await;
        let is_over = excess(self.config, self.store.bytes.load(Ordering::Relaxed), missing).is_some();
        if self.store.has_backdated.swap(false, Ordering::Relaxed) {
            *survey = Survey::default();
        }
        if is_over || !survey.is_current(self.config, expired, uploaded) {
            let horizon = expired + (expiry::age(self.config) / 10).min(SURVEY_AGE_MAX);
            let mut usages = self.sweep_all(&expiry, missing).await?;
            // The next survey finds those that lose their record meanwhile.
            usages.values_mut().for_each(|jobs| jobs.retain(|job, _| !expiry.keeps(job)));
            *survey = Survey::new(&usages, horizon, uploaded);
            return Ok(());
        }
        for (_, namespace, job) in survey.expiring.iter().filter(|(usage, ..)| usage.oldest < expired) {
            let prefix = self.cluster.clone().join(namespace.as_str()).join(job.as_str());
            self.visit(&prefix, |object| expiry.deletes(job, object.last_modified).then_some("age")).await?;
        }
        survey.expiring.retain(|(usage, ..)| usage.newest >= expired);
        Ok(())
    }

    /// Returns what the archive held before the size limits were applied.
    async fn sweep_all(&self, expiry: &Expiry, missing: u64) -> Result<Usages, Error> {
        if let Some(dir) = self.store.directory().map(|dir| dir.join(self.cluster.as_ref())) {
            threads::blocking(move || remove_interrupted_writes(&dir, 2)).await.ok();
        }
        let usages = Mutex::new(Usages::new());
        let before = self.store.bytes.load(Ordering::Relaxed);
        let deleted = self.visit(&self.cluster, |object| {
            let parts: Vec<_> = object.location.parts().collect();
            let [_, namespace, job, _] = &parts[..] else { return None };
            if expiry.deletes(job.as_ref(), object.last_modified) {
                return Some("age");
            }
            let mut usages = usages.lock();
            let (jobs, at) = (usages.entry(namespace.as_ref().into()).or_default(), object.last_modified);
            let usage = jobs.entry(job.as_ref().into()).or_insert(Usage { bytes: 0, oldest: at, newest: at });
            *usage = Usage {
                bytes: usage.bytes + charge(object.size),
                oldest: usage.oldest.min(at),
                newest: usage.newest.max(at),
            };
            None
        });
        let deleted = deleted.await?;
        let before = before.saturating_sub(deleted);
        let usages = usages.into_inner();
        let bytes = usages.values().flat_map(BTreeMap::values).map(|usage| usage.bytes).sum();
        // Keeps the uploads during the listing.
        self.adjust(|current| current.saturating_sub(before) + bytes);
        self.store.is_measured.store(true, Ordering::Relaxed);
        let Some((excess, reason)) = excess(self.config, bytes, missing.saturating_sub(deleted)) else {
            return Ok(usages);
        };
        for (namespace, job, mut left) in choose(&usages, excess) {
            let objects = self.store.logs(&self.cluster.clone().join(namespace).join(job)).await?;
            let objects: Vec<ObjectMeta> = objects.try_collect().await.map_err(|error| self.store.error(&error))?;
            for run in by_run(objects) {
                if left == 0 {
                    break;
                }
                for object in run {
                    self.note_eviction(namespace, &object);
                    left = left.saturating_sub(self.delete(object, reason).await?);
                }
            }
        }
        Ok(usages)
    }

    /// So that other servers do not copy it back.
    fn note_eviction(&self, namespace_uid: &str, object: &ObjectMeta) {
        let mut evicted = self.store.evicted.lock();
        let newest = evicted.entry(namespace_uid.to_owned()).or_default();
        *newest = object.last_modified.timestamp().max(*newest);
    }

    /// Deletes the logs under `prefix` for which `decide` returns a reason, and returns their size.
    async fn visit(&self, prefix: &Key, decide: impl Fn(&ObjectMeta) -> Option<&'static str>) -> Result<u64, Error> {
        let mut objects = self.store.logs(prefix).await?;
        let (mut deletions, mut bytes) = (FuturesUnordered::new(), 0);
        while let Some(object) = objects.try_next().await.map_err(|error| self.store.error(&error))? {
            let Some(reason) = decide(&object) else { continue };
            deletions.push(self.delete(object, reason));
            if deletions.len() == DELETIONS_AT_ONCE {
                while let Some(freed) = deletions.try_next().await? {
                    bytes += freed;
                }
            }
        }
        while let Some(freed) = deletions.try_next().await? {
            bytes += freed;
        }
        Ok(bytes)
    }

    async fn delete(&self, object: ObjectMeta, reason: &'static str) -> Result<u64, store::Error> {
        match self.store.delete(&object.location).await {
            Err(error @ store::Error::Undeletable(_)) => {
                *self.refusal.lock() = Some(error);
                return Ok(0);
            }
            deleted => deleted?,
        }
        self.metrics.deleted(reason).inc_by(u64::from(!is_part(&object)));
        self.adjust(|bytes| bytes.saturating_sub(charge(object.size)));
        Ok(charge(object.size))
    }

    fn adjust(&self, change: impl Fn(u64) -> u64) {
        self.store.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |bytes| Some(change(bytes))).ok();
        self.metrics.bytes.set(self.store.bytes.load(Ordering::Relaxed).try_into().unwrap_or(i64::MAX));
    }
}

fn is_part(object: &ObjectMeta) -> bool {
    name::digest_in(name::last(&object.location)).is_some()
}

/// The objects of each run, oldest run first. A log comes before its parts, so that none is listed without them.
fn by_run(objects: Vec<ObjectMeta>) -> Vec<Vec<ObjectMeta>> {
    let mut runs = BTreeMap::<String, Vec<ObjectMeta>>::new();
    for object in objects {
        runs.entry(name::key_in(name::last(&object.location)).to_owned()).or_default().push(object);
    }
    let mut runs: Vec<Vec<ObjectMeta>> = runs.into_values().collect();
    runs.iter_mut().for_each(|run| run.sort_by_key(is_part));
    runs.sort_by_cached_key(|run| run.iter().map(|object| object.last_modified).max());
    runs
}

/// How many bytes to delete from an archive of this size whose disk is `missing` some, and why.
/// It makes room beyond the limit, so that sweeps stay rare.
fn excess(config: &Config, bytes: u64, missing: u64) -> Option<(u64, &'static str)> {
    let over_size = (bytes > config.max_bytes).then(|| (bytes - config.max_bytes / 10 * 9, "size"));
    // If something else has filled the disk, deleting every log would not even make room for new ones.
    let over_disk = (missing > 0 && missing < bytes).then(|| (missing + (bytes - missing) / 10, "disk"));
    over_size.max(over_disk)
}

/// The namespace, the Job and the bytes to delete from it. It takes the oldest Job of the namespace that uses the most, so one
/// tenant's flood does not push out the logs of the others.
fn choose(usages: &Usages, mut excess: u64) -> Vec<(&str, &str, u64)> {
    let mut namespaces = BinaryHeap::new();
    for (namespace, jobs) in usages {
        let mut jobs: Vec<_> = jobs.iter().map(|(job, usage)| (usage.newest, job.as_str(), usage.bytes)).collect();
        jobs.sort_unstable_by(|a, b| b.cmp(a));
        namespaces.push((jobs.iter().map(|job| job.2).sum::<u64>(), namespace.as_str(), jobs));
    }
    let mut chosen = Vec::new();
    while let Some((total, namespace, mut jobs)) = namespaces.pop().filter(|_| excess > 0) {
        let Some((_, job, bytes)) = jobs.pop() else { continue };
        chosen.push((namespace, job, bytes.min(excess)));
        excess = excess.saturating_sub(bytes);
        namespaces.push((total - bytes, namespace, jobs));
    }
    chosen
}

/// Removes the temporary files (`NAME#N`) that a crash has left `depth` directories below `dir`. Listings do not show them.
fn remove_interrupted_writes(dir: &Path, depth: u32) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if depth > 0 {
            remove_interrupted_writes(&entry.path(), depth - 1);
        } else if entry.file_name().to_string_lossy().contains('#') && age() > Some(INTERVAL_MAX) {
            std::fs::remove_file(entry.path()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_namespace_loses_its_oldest_jobs() {
        let job = |name: &str, bytes, second| {
            (name.to_owned(), Usage { bytes, newest: Instant::from_timestamp(second, 0).unwrap(), ..Usage::default() })
        };
        let usages = Usages::from([
            ("flood".into(), [job("c", 40, 7), job("a", 40, 9), job("b", 40, 8)].into()),
            ("quiet".into(), [job("nightly", 50, 1)].into()),
        ]);
        assert_eq!(choose(&usages, 50), [("flood", "c", 40), ("flood", "b", 10)]);
        assert_eq!(choose(&usages, 90)[2], ("quiet", "nightly", 10));
        assert_eq!(choose(&usages, u64::MAX).len(), 4);
    }

    #[test]
    fn a_log_is_deleted_with_all_its_parts_and_before_them() {
        let object = |(name, second): (&str, i64)| ObjectMeta {
            location: Key::from(name),
            last_modified: Instant::from_timestamp(second, 0).unwrap(),
            size: 1,
            e_tag: None,
            version: None,
        };
        let part = "large.0123456789abcdef.part";
        let runs = by_run([(part, 1), ("small.ok", 2), ("large.ok", 3)].map(object).into());
        let names: Vec<&str> = runs.iter().flatten().map(|object| object.location.as_ref()).collect();
        assert_eq!((runs.len(), names), (2, vec!["small.ok", "large.ok", part]));
    }

    #[test]
    fn a_disk_that_something_else_has_filled_does_not_empty_the_archive() {
        const GIB: u64 = 1 << 30;
        let config = Config { max_bytes: 10 * GIB, ..Config::default() };
        assert_eq!(excess(&config, 10 * GIB, 0), None);
        assert_eq!(excess(&config, 11 * GIB, 0), Some((2 * GIB, "size")));
        assert!(matches!(excess(&config, 5 * GIB, GIB), Some((bytes, "disk")) if (GIB..2 * GIB).contains(&bytes)));
        assert_eq!(excess(&config, GIB / 2, GIB), None);
    }

    #[test]
    fn a_survey_lasts_while_it_knows_every_job_that_expires() {
        let at = |second: usize| Instant::from_timestamp(second.try_into().unwrap(), 0).unwrap();
        let job = |second: usize| (second.to_string(), Usage { oldest: at(second), ..Usage::default() });
        let usages = Usages::from([("team".into(), (0..=EXPIRING_MAX).map(job).collect())]);
        let (config, survey) = (Config { max_bytes: 1000, ..Config::default() }, Survey::new(&usages, at(3), 100));
        assert_eq!(survey.expiring.iter().map(|(.., job)| job.as_str()).collect::<Vec<_>>(), ["0", "1", "2"]);
        let is_current = |(expired, uploaded)| survey.is_current(&config, at(expired), uploaded);
        assert_eq!([(2, 110), (4, 110), (2, 120)].map(is_current), [true, false, false]);
        assert_eq!(Survey::new(&usages, at(2 * EXPIRING_MAX), 0).horizon, at(EXPIRING_MAX));
    }
}
