//! Keeps this server's store equal to the records: fetches what it lacks, and removes what has been deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::model::bundle::{Bundle, PREFIX, State, key};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::records::{self, Record};
use tokio::time::Instant;

use super::copies;
use super::objects::{OBJECT_BYTES_MAX, Objects};
use super::replica::Copied;
use super::service::Files;

const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The least time between two passes.
const PAUSE: Duration = Duration::from_secs(1);
/// A pass stops copying after this, so that deletions and new bundles do not wait for a long backlog.
const PASS_TIME: Duration = Duration::from_secs(30);
/// How often every bundle is checked again for missing objects.
const SCAN_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// How long a directory without a record stays, in case a newer snapshot is restored.
const ORPHAN_TIME: Duration = Duration::from_secs(7 * 86_400);
/// Paces the rewriting of all records after an upgrade or a change of servers.
const REWRITES_PER_PASS: usize = 6000;

struct Mirror<'a> {
    files: &'a Files,
    objects: &'a Objects,
    /// By directory, the revision of the record with which it was last checked.
    checked: BTreeMap<String, i64>,
    /// Directories that were found without a record, and when.
    orphans: BTreeMap<String, Instant>,
    /// When a directory last could not be copied. The others go first.
    failed: BTreeMap<String, Instant>,
    next_scan: Instant,
    /// It has looked for what a restore has forgotten.
    has_recovered: bool,
}

pub(super) async fn run(files: &Files, objects: &Objects) {
    let changes = files.handles.caches.side.files.subscribe();
    let mut reconciler =
        Reconciler::new("copy the files of Jobs", RETRY_AFTER).on_change(changes).resync(SCAN_INTERVAL / 6);
    let mut mirror = Mirror {
        files,
        objects,
        checked: BTreeMap::new(),
        orphans: BTreeMap::new(),
        failed: BTreeMap::new(),
        next_scan: Instant::now(),
        has_recovered: false,
    };
    files.started().await;
    let caches = &files.handles.caches;
    let mut side_changes = caches.side.subscribe();
    loop {
        let known = copies::stores(caches);
        if reconciler.attempt(mirror.pass()).await == Some(true) {
            // A pass decodes every record.
            let bundles = files.handles.caches.side.files.borrow().total.bundles;
            tokio::time::sleep(PAUSE + Duration::from_micros(bundles * 50)).await;
            let changed = async { while copies::stores(caches) == known && side_changes.changed().await.is_ok() {} };
            tokio::select! {
                () = reconciler.next_due() => {}
                () = changed => {}
            }
        }
    }
}

impl Mirror<'_> {
    /// Returns whether all is done.
    async fn pass(&mut self) -> Result<bool, StatusError> {
        let (caches, now) = (&self.files.handles.caches, Instant::now());
        if !self.has_recovered {
            Box::pin(self.files.recover_forgotten(self.objects)).await?;
            self.has_recovered = true;
        }
        if now >= self.next_scan {
            for directory in self.objects.directories().await? {
                self.orphans.entry(directory).or_insert(now);
            }
            self.checked.clear();
            self.failed.clear();
            self.next_scan = now + SCAN_INTERVAL;
        }
        // Before the records are read, because a directory is written only after its record.
        let recorded = self.objects.recorded.lock().clone();
        caches.consistent().await?;
        let records = threads::in_place(|| records::list::<Bundle>(caches, PREFIX));
        let usage = caches.side.files.borrow().total;
        self.files.metrics.bytes.set(usage.bytes.cast_signed());
        self.files.metrics.lost.set(usage.lost.cast_signed());
        let removed = self.remove_deleted(&records, &recorded).await;
        let mut due = Vec::from_iter(records.iter().filter(|it| it.value.state != State::Open && !self.is_checked(it)));
        due.sort_by_cached_key(|it| (self.failed.get(&it.value.directory).copied(), std::cmp::Reverse(it.revision)));
        let is_done = self.copy(&due, now + PASS_TIME).await;
        let failed = due.iter().filter(|record| self.failed.contains_key(&record.value.directory));
        self.files.disk.backlog_bytes.store(failed.map(|record| record.value.charged()).sum(), Ordering::Relaxed);
        let is_done = self.files.relieve(OBJECT_BYTES_MAX, is_done).await;
        self.record_copies(&records).await?;
        if !matches!(is_done, Ok(false)) {
            self.recount(&records).await?;
        }
        removed.and(is_done)
    }

    fn is_checked(&self, record: &Record<Bundle>) -> bool {
        self.checked.get(&record.value.directory) == Some(&record.revision)
    }

    /// Each changed record causes another pass, which handles conflicts and the rest.
    async fn record_copies(&self, records: &[Record<Bundle>]) -> Result<(), StatusError> {
        let (own, stores) = (self.objects.tag().await?, copies::stores(&self.files.handles.caches));
        let mut changed = Vec::new();
        for record in records.iter().filter(|record| record.value.is_readable()) {
            let Bundle { copies, directory, .. } = &record.value;
            let copies = if self.is_checked(record) {
                copies::with_copy(copies, &stores, &own)
            } else {
                let is_incomplete = self.failed.contains_key(directory) && !self.objects.is_bucket();
                (is_incomplete && copies.contains(&own))
                    .then(|| copies.iter().filter(|it| **it != own).cloned().collect())
            };
            changed.extend(
                copies.map(|copies| Record { value: Bundle { copies, ..record.value.clone() }, ..record.clone() }),
            );
        }
        changed.truncate(REWRITES_PER_PASS);
        self.files.rewrite_all(&changed).await.map(drop)
    }

    async fn recount(&self, records: &[Record<Bundle>]) -> Result<(), StatusError> {
        for namespace_uid in self.files.ledger.namespaces() {
            let prefix = key(&namespace_uid, "");
            let rest = &records[records.partition_point(|record| record.key < prefix)..];
            let own = &rest[..rest.partition_point(|record| record.key.starts_with(&prefix))];
            if self.files.ledger.retain(&namespace_uid, own) {
                self.files.recount(&namespace_uid).await?;
            }
        }
        Ok(())
    }

    async fn remove_deleted(
        &mut self,
        records: &[Record<Bundle>],
        recorded: &BTreeSet<String>,
    ) -> Result<(), StatusError> {
        let live: BTreeSet<String> = records.iter().map(|record| record.value.directory.clone()).collect();
        self.objects.recorded.lock().extend(live.difference(recorded).cloned());
        self.checked.retain(|directory, _| live.contains(directory));
        self.orphans.retain(|directory, _| !live.contains(directory));
        let expired =
            self.orphans.iter().filter(|(_, found)| found.elapsed() > ORPHAN_TIME).map(|(directory, _)| directory);
        let mut due: BTreeSet<String> = recorded.difference(&live).chain(expired).cloned().collect();
        for directory in due.clone() {
            // It may have had the last links into directories that were deleted earlier.
            let links = self.objects.links(&directory).await?;
            let owners = links.values().filter(|owner| !live.contains(*owner)).cloned();
            self.objects.recorded.lock().extend(owners.clone());
            due.extend(owners);
        }
        let mut outcome = Ok(());
        for (directory, spared) in self.files.linked(self.objects, records, due).await? {
            match self.objects.remove(&directory, &spared).await {
                Ok(()) => {
                    self.objects.recorded.lock().remove(&directory);
                    self.orphans.remove(&directory);
                }
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// A bundle that cannot be copied does not hold up the others.
    async fn copy(&mut self, due: &[&Record<Bundle>], until: Instant) -> Result<bool, StatusError> {
        let (uncopied, mut failure) = (&self.files.metrics.uncopied, Ok(()));
        uncopied.set(due.len() as i64);
        for record in due {
            let checked = self.check(record).await;
            uncopied.dec_by(checked.is_ok().into());
            self.failed.extend(checked.is_err().then(|| (record.value.directory.clone(), Instant::now())));
            failure = checked.and(failure);
            if Instant::now() > until {
                return failure.map(|()| false);
            }
        }
        failure.map(|()| true)
    }

    async fn check(&mut self, record: &Record<Bundle>) -> Result<(), StatusError> {
        let lost = self.files.copy(self.objects, record, None, None).await? != Copied::Complete;
        if lost != record.value.lost {
            self.files.rewrite(record, Bundle { lost, ..record.value.clone() }).await?;
        }
        if !lost {
            Box::pin(self.files.deduplicate(self.objects, record)).await?;
            self.objects.describe(record).await;
        }
        self.failed.remove(&record.value.directory);
        self.checked.insert(record.value.directory.clone(), record.revision);
        Ok(())
    }
}
