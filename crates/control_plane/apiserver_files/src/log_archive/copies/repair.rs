//! Gives a second copy to each object of this server that lacks one.
//!
//! A pass lists the directory and asks the other servers for each batch, so its memory does not grow with the archive. It deletes
//! nothing, and offers a server nothing that its retention has given up.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::strategy;
use apiserver_core::reconciler::Reconciler;
use container_log::packed::UPLOAD_BYTES_MAX;
use object_store::ObjectMeta;
use object_store::path::Path as Key;
use proto::raftsman_v1::{PeerLogCheckRequest, PeerLogCopy, PeerLogCopyRequest, PeerLogObject};
use tokio::time::Instant;

use super::ledger;
use super::transfer::{self, BATCH_LOGS, Partner};
use crate::blobs::holders::{self, Holder};
use crate::blobs::store::cluster_prefix;
use crate::log_archive::expiry::Expiry;
use crate::log_archive::name;
use crate::log_archive::sources::{LogArchive, NAME};
use crate::log_archive::store::Store;

const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a pass that has left objects without a copy grows up to this.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// It is also this many times as long as the pass, up to [`PAUSE_MAX`].
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// For this long, a server that does not respond is assumed to have its copies still.
const ABSENCE_MAX: Duration = Duration::from_secs(30 * 60);
/// A server takes no logs back for this long after it has deleted some for space.
const CALM: Duration = Duration::from_secs(600);
/// A younger object may still be on its way to another server.
const FRESH_SECONDS: u64 = 60;

/// Never returns.
pub async fn run(archive: &LogArchive, store: &Store) {
    let mut reconciler = Reconciler::periodic("copy archived logs to other servers", INTERVAL).quiet();
    let mut task = Task {
        archive,
        store,
        generations: BTreeMap::new(),
        not_before: Instant::now(),
        retry: Duration::ZERO,
        absent_since: None,
        evicted: (BTreeMap::new(), Instant::now()),
    };
    loop {
        reconciler.pass(task.reconcile()).await;
    }
}

struct Task<'a> {
    archive: &'a LogArchive,
    store: &'a Store,
    /// By location, those of the other servers when the last pass began.
    generations: BTreeMap<String, Vec<String>>,
    /// The earliest time for a pass, unless the servers change.
    not_before: Instant,
    retry: Duration,
    /// Since when each pass has missed a server.
    absent_since: Option<Instant>,
    /// [`Store::evicted`], and since when it has been like that.
    evicted: (BTreeMap<String, i64>, Instant),
}

impl Task<'_> {
    async fn reconcile(&mut self) -> Result<(), StatusError> {
        let Task { archive, store, .. } = *self;
        if !archive.publish_ledger(store).await? {
            return Ok(());
        }
        archive.forget_removed_ledgers().await?;
        let partners = archive.partners().await;
        if partners.is_empty() || store.directory().is_none() {
            let mut state = archive.copier.state.lock();
            state.partners.clear();
            state.queue.clear();
            state.single = 0;
            self.generations.clear();
            return Ok(());
        }
        self.notice_free_space(&partners).await;
        if self.absent_since.is_none() && partners.iter().any(|partner| archive.copier.is_paused(partner.location())) {
            // It begins the time for which a server that does not respond is awaited.
            archive.copier.state.lock().needs_pass = true;
        }
        let generations = generations(archive, &partners);
        if generations != self.generations {
            self.generations = generations;
            self.not_before = Instant::now();
            self.retry = Duration::ZERO;
            archive.copier.state.lock().needs_pass = true;
        }
        let mut pass = Pass { archive, store, partners, single: 0, published: Instant::now() };
        pass.drain_queue().await?;
        let is_due = Instant::now() >= self.not_before && std::mem::take(&mut archive.copier.state.lock().needs_pass);
        if is_due {
            Box::pin(self.check_all()).await?;
        }
        archive.publish_ledger(store).await.map(drop)
    }

    /// A directory that was emptied needs its copies back. So does one with room for what it had given up.
    async fn notice_free_space(&mut self, partners: &[Partner]) {
        let Task { archive, store, .. } = *self;
        let was_emptied = store.restore_id().await.unwrap_or(false);
        if was_emptied {
            tracing::warn!("the directory of the log archive was emptied; other servers will copy their logs to it");
            store.bytes.store(0, Ordering::Relaxed);
        }
        let evicted = store.evicted.lock().clone();
        if evicted != self.evicted.0 {
            self.evicted = (evicted, Instant::now());
        }
        // A result may be about to take the room.
        let is_calm = !self.evicted.0.is_empty() && self.evicted.1.elapsed() >= CALM;
        if was_emptied || (is_calm && self.is_half_empty() && self.do_all_respond(partners).await) {
            store.evicted.lock().clear();
            archive.copier.state.lock().begin_generation();
        }
    }

    /// Until a server can copy its logs back, readers must know that this one lacks some.
    async fn do_all_respond(&self, partners: &[Partner]) -> bool {
        for partner in partners {
            let check = holders::ask(&self.archive.config, NAME, &partner.holders, |peers, url| {
                peers.check(url, PeerLogCheckRequest::default())
            });
            if !matches!(tokio::time::timeout(INTERVAL, check).await, Ok(Ok(_))) {
                return false;
            }
        }
        true
    }

    fn is_half_empty(&self) -> bool {
        let bytes = self.store.bytes.load(Ordering::Relaxed);
        self.store.is_measured.load(Ordering::Relaxed)
            && bytes < self.archive.config.max_bytes / 2
            && self.archive.disk_shortage(bytes + 2 * UPLOAD_BYTES_MAX as u64).is_none()
    }

    async fn check_all(&mut self) -> Result<(), StatusError> {
        let Task { archive, store, .. } = *self;
        let started = Instant::now();
        let partners = archive.partners().await;
        let locations: BTreeSet<String> = partners.iter().map(|partner| partner.location().to_owned()).collect();
        let is_patient = archive.copier.state.lock().is_covered_by(&locations)
            && self.absent_since.is_none_or(|since| since.elapsed() < ABSENCE_MAX);
        let mut pass = Pass { archive, store, partners, single: 0, published: started };
        let outcome = pass.visit_all(is_patient).await;
        let is_someone_absent = pass.partners.iter().any(|partner| partner.is_silent);
        self.absent_since = is_someone_absent.then(|| self.absent_since.unwrap_or(started));
        let mut state = archive.copier.state.lock();
        if outcome.is_ok() {
            if pass.single > 0 && self.retry == RETRY_MAX / 2 {
                let cause = pass.partners.iter().find_map(|partner| partner.problem.as_deref()).unwrap_or_default();
                tracing::warn!(logs = pass.single, cause, "no other server takes a second copy of some archived logs");
            }
            state.partners = locations;
            state.single = pass.single;
        }
        if outcome.is_ok() && pass.single == 0 {
            self.retry = Duration::ZERO;
        } else {
            state.needs_pass = true;
            self.retry = (self.retry + RETRY_MAX / 10).min(RETRY_MAX);
        }
        self.not_before = Instant::now() + self.retry.max(started.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
        outcome
    }
}

fn generations(archive: &LogArchive, partners: &[Partner]) -> BTreeMap<String, Vec<String>> {
    let of = |partner: &Partner| -> (String, Vec<String>) {
        let ledgers = ledger::of(&archive.handles.caches, &partner.holders);
        (partner.location().to_owned(), ledgers.into_iter().map(|ledger| ledger.generation).collect())
    };
    partners.iter().map(of).collect()
}

struct Pass<'a> {
    archive: &'a LogArchive,
    store: &'a Store,
    partners: Vec<Partner>,
    /// The objects that no other server has taken.
    single: u64,
    published: Instant,
}

impl Pass<'_> {
    /// With `is_patient`, it fails rather than copy what a server that does not respond may have.
    async fn visit_all(&mut self, is_patient: bool) -> Result<(), StatusError> {
        let Pass { archive, store, .. } = *self;
        let failed = |error| archive.failed(store, &error);
        let expiry = Expiry::read(&archive.handles, &archive.config).await;
        let namespaces = archive.handles.caches.kind(strategy::namespaces()).view("", 0).objects;
        let namespaces: HashSet<String> = namespaces.iter().map(|namespace| namespace.uid()).collect();
        let mut objects = store.logs(&cluster_prefix(&archive.handles)?).await.map_err(failed)?;
        let mut batch = Vec::new();
        while let Some(object) = store.next(&mut objects).await.map_err(failed)? {
            let (namespace_uid, job_uid) = name::owners(name::in_cluster(&object.location));
            if namespaces.contains(namespace_uid) && !expiry.deletes(job_uid, object.last_modified) {
                batch.push(object);
            }
            if batch.len() == BATCH_LOGS {
                self.single += self.copy_missing(std::mem::take(&mut batch), is_patient).await?;
                self.attend_to_the_rest().await?;
            }
        }
        self.single += self.copy_missing(batch, is_patient).await?;
        Ok(())
    }

    /// A long pass must not delay the queue or the ledger.
    async fn attend_to_the_rest(&mut self) -> Result<(), StatusError> {
        if self.published.elapsed() >= INTERVAL {
            self.drain_queue().await?;
            self.archive.publish_ledger(self.store).await?;
            self.published = Instant::now();
        }
        Ok(())
    }

    async fn drain_queue(&mut self) -> Result<(), StatusError> {
        let Pass { archive, store, .. } = *self;
        let queued: Vec<Key> = archive.copier.state.lock().queue.iter().cloned().collect();
        for keys in queued.chunks(BATCH_LOGS) {
            let mut objects = Vec::new();
            for key in keys {
                objects.extend(store.head(key).await.map_err(|error| archive.failed(store, &error))?);
            }
            let single = self.copy_missing(objects, false).await?;
            self.single += single;
            let mut state = archive.copier.state.lock();
            state.single += single;
            state.needs_pass |= single > 0;
            for key in keys {
                state.queue.remove(key);
            }
        }
        Ok(())
    }

    /// Returns how many of the objects are left with one copy, although another server should take them.
    async fn copy_missing(&mut self, objects: Vec<ObjectMeta>, is_patient: bool) -> Result<u64, StatusError> {
        let Pass { archive, store, .. } = *self;
        let logs = self.find_missing(objects).await;
        if logs.is_empty() {
            return Ok(0);
        }
        let holders: Vec<Holder> = self.partners.iter().flat_map(|partner| partner.holders.clone()).collect();
        let ledgers = ledger::of(&archive.handles.caches, &holders);
        let now = archive.handles.now().timestamp();
        if is_patient && self.partners.iter().any(|partner| partner.is_silent) {
            return Err(status::service_unavailable("a server that may have the second copies does not respond"));
        }
        let is_lost = |log: &PeerLogCopy| {
            (log.archived_at + FRESH_SECONDS).cast_signed() < now && !transfer::is_unwanted(&ledgers, log, now)
        };
        if is_patient && logs.iter().any(is_lost) {
            // The ledger must not claim copies until the end of this pass.
            archive.copier.state.lock().partners.clear();
        }
        let source = store.id().await.map_err(|error| archive.failed(store, &error))?.to_owned();
        let left = archive.spread(&mut self.partners, PeerLogCopyRequest { source, logs, is_upload: false }).await;
        // One that a server has given up is on its way out, unless a third one has room.
        Ok(left.iter().filter(|log| !transfer::is_unwanted(&ledgers, log, now)).count() as u64)
    }

    /// The objects that no partner which responds has.
    async fn find_missing(&mut self, mut objects: Vec<ObjectMeta>) -> Vec<PeerLogCopy> {
        // Nobody could read the others.
        objects.retain(|object| (1..=UPLOAD_BYTES_MAX as u64).contains(&object.size));
        let mut logs: Vec<PeerLogCopy> = objects.iter().map(transfer::by_key).collect();
        for partner in &mut self.partners {
            if partner.is_silent || logs.is_empty() {
                continue;
            }
            let wanted: Vec<PeerLogObject> =
                logs.iter().map(|log| PeerLogObject { key: log.key.clone(), bytes: log.bytes }).collect();
            match self.archive.find_at(&partner.holders, &wanted).await {
                Ok(found) => {
                    let numbered = logs.into_iter().enumerate();
                    logs = numbered.filter(|(position, _)| !found.contains(position)).map(|(_, log)| log).collect();
                }
                Err(error) => partner.fail(&error),
            }
        }
        logs
    }
}
