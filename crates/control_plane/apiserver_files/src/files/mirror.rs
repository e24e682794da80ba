//! Keeps this server's store equal to the records: fetches what it lacks, and removes what has been deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::model::bundle::{Bundle, PREFIX, State};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::records::{self, Record};
use tokio::time::Instant;

use super::objects::Objects;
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
    };
    files.started().await;
    loop {
        if reconciler.attempt(mirror.pass()).await == Some(true) {
            // A pass decodes every record.
            let bundles = files.handles.caches.side.files.borrow().total.bundles;
            tokio::time::sleep(PAUSE + Duration::from_micros(bundles * 50)).await;
            reconciler.next_due().await;
        }
    }
}

impl Mirror<'_> {
    /// Returns whether all is done.
    async fn pass(&mut self) -> Result<bool, StatusError> {
        let (caches, now) = (&self.files.handles.caches, Instant::now());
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
        let mut records = threads::in_place(|| records::list::<Bundle>(caches, PREFIX));
        let usage = caches.side.files.borrow().total;
        self.files.metrics.bytes.set(usage.bytes.cast_signed());
        self.files.metrics.lost.set(usage.lost.cast_signed());
        let removed = self.remove_deleted(&records, &recorded).await;
        records
            .retain(|it| it.value.state != State::Open && self.checked.get(&it.value.directory) != Some(&it.revision));
        records
            .sort_by_cached_key(|it| (self.failed.get(&it.value.directory).copied(), std::cmp::Reverse(it.revision)));
        let is_done = self.copy(&records, now + PASS_TIME).await?;
        removed.map(|()| is_done)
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
        let due: Vec<String> = recorded.difference(&live).chain(expired).cloned().collect();
        let mut outcome = Ok(());
        for directory in due {
            match self.objects.remove(&directory).await {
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
    async fn copy(&mut self, due: &[Record<Bundle>], until: Instant) -> Result<bool, StatusError> {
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
        let lost = self.files.copy(self.objects, &record.value, None, None).await? != Copied::Complete;
        if lost != record.value.lost {
            self.files.rewrite(record, Bundle { lost, ..record.value.clone() }).await?;
        }
        self.checked.insert(record.value.directory.clone(), record.revision);
        Ok(())
    }
}
