//! The directory of a Pod that ends without sealed results moves here, so that the Pod waits for nothing.
//!
//! One task replaces the volumes with an archive if the partial results are small, which frees the rest of the volume also while
//! the servers are unreachable. Another uploads the archives, and larger results straight from their volume. A directory that is
//! kept for a rescue stays after that. Age removes nothing: an entry goes with its Job's record (`expiry.rs`), or when the node is
//! short of room (`shedding.rs`).

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use images::tree;
use parking_lot::Mutex;
use proto::raftsman_v1::{CheckedJob, ResultSource};
use tokio::sync::Notify;
use tokio::time::Instant;
use transfer::{Source, Transfer};

use super::cache;
use super::confined::{Mode, Packer};
use super::directory::{self, Directory, kept_since};
use super::error::Error;
use super::marker;
use super::results::{ARCHIVE, Collection, RECORD};
use super::scratch::{Scratch, children, move_to, subdirectories, unblock};
use super::shedding::{self, Content, Dropped, Entry, Origin, Shortage};

const ARCHIVE_BYTES_MAX: usize = 16 << 20;
/// Beside an archive: the warnings from packing it.
const WARNINGS: &str = "results.warnings";
/// How long disk pressure spares a volume whose files are being sent.
pub const SENDING_GRACE: Duration = Duration::from_secs(300);
/// Short outages are covered by the transfer's own retries.
const RETRY: pacing::Backoff = pacing::Backoff::new(Duration::from_secs(2), Duration::from_secs(600));

/// The partial results of a volume. They may wait for room for weeks, so they are hashed only once.
#[derive(Clone)]
struct Hashed {
    archive: Option<Source>,
    warning: String,
}

/// The attempts to send one entry.
struct Attempts {
    failures: u32,
    due: Instant,
    hashed: Option<Hashed>,
}

pub struct Spool {
    pub directory: PathBuf,
    scratch: Arc<Scratch>,
    program: PathBuf,
    /// The entries that the first task is done with.
    prepared: Mutex<HashMap<PathBuf, Entry>>,
    /// The entries whose upload has failed.
    delayed: Mutex<HashSet<PathBuf>>,
    /// What is not reported yet.
    dropped: Mutex<Vec<Dropped>>,
    added: Notify,
    packed: Notify,
    has_dropped: Notify,
}

impl Spool {
    pub fn new(files: &Path, scratch: Arc<Scratch>, program: PathBuf) -> Spool {
        Spool {
            directory: files.join("spool"),
            scratch,
            program,
            prepared: Mutex::default(),
            delayed: Mutex::default(),
            dropped: Mutex::default(),
            added: Notify::new(),
            packed: Notify::new(),
            has_dropped: Notify::new(),
        }
    }

    pub fn add(&self, pod_uid: &str, pod_directory: &Path) -> io::Result<()> {
        let entry = self.directory.join(pod_uid);
        self.remove(&entry)?;
        move_to(pod_directory, &entry).map(|()| self.added.notify_one())
    }

    pub fn is_sending(&self, pod_uid: &str) -> bool {
        has_unsent_volume(&self.directory.join(pod_uid))
    }

    /// What can be rescued: the kept directories, and the partial results that could not be stored so far. Blocking.
    pub fn directories(&self) -> Vec<Directory> {
        let describe = |entry: PathBuf| {
            let is_unsent = self.delayed.lock().contains(&entry) && entry.join(RECORD).exists();
            let directory = Directory::read(&entry).filter(|directory| directory.is_kept || is_unsent)?;
            let archive = Some(entry.join(ARCHIVE)).filter(|archive| archive.exists());
            Some(Directory { is_kept: true, is_unsent, archive, ..directory })
        };
        children(&self.directory).into_iter().filter_map(describe).collect()
    }

    /// Never returns.
    pub async fn keep_packing(&self) {
        loop {
            for entry in children(&self.directory) {
                if self.prepared.lock().contains_key(&entry) {
                    continue;
                }
                if let Err(error) = self.compact(&entry).await {
                    tracing::debug!(%error, "cannot archive partial results; sending them from their volume");
                }
                let path = entry.clone();
                let examined = unblock(move || examine(path)).await;
                if let Some(examined) = examined.filter(|_| entry.exists()) {
                    self.prepared.lock().insert(entry, examined);
                    self.trim();
                    self.packed.notify_one();
                }
            }
            self.added.notified().await;
        }
    }

    async fn compact(&self, entry: &Path) -> Result<(), Error> {
        if kept_since(entry).is_some() {
            // Its inputs would stay in the cache with it.
            let Some(kept) = Directory::read(entry) else { return Ok(()) };
            let mut others = subdirectories(entry).into_iter().filter(|volume| *volume != kept.volume);
            return Ok(others.try_for_each(|volume| self.scratch.discard(&volume))?);
        }
        if !entry.join(ARCHIVE).exists() {
            let collection = Collection::read(&entry.join(RECORD))?;
            let packer = Packer::open(&self.program, &entry.join(&collection.volume), &collection).await?;
            let Some(packed) = packer.small(&collection.paths, ARCHIVE_BYTES_MAX).await? else { return Ok(()) };
            if packed.has_omitted {
                return Ok(directory::keep(entry)?);
            }
            if packed.archive.is_empty() {
                return Ok(self.remove(entry)?);
            }
            let draft = self.scratch.draft()?;
            let (tar, entry) = (draft.path.join(ARCHIVE), entry.to_owned());
            let write = move || {
                fs::write(entry.join(WARNINGS), packed.warnings)?;
                fs::write(&tar, packed.archive)?;
                File::open(&tar)?.sync_data().and_then(|()| fs::rename(tar, entry.join(ARCHIVE)))
            };
            unblock(write).await?;
        }
        Ok(subdirectories(entry).iter().try_for_each(|volume| self.scratch.discard(volume))?)
    }

    /// Never returns.
    pub async fn keep_uploading(&self, transfer: &Transfer) {
        let mut failures = HashMap::<PathBuf, Attempts>::new();
        loop {
            let unsent = self.unsent();
            let mut earlier = std::mem::take(&mut failures);
            for path in unsent {
                let first = Attempts { failures: 0, due: Instant::now(), hashed: None };
                let mut attempts = earlier.remove(&path).unwrap_or(first);
                if attempts.due <= Instant::now() {
                    let Err(error) = self.send(transfer, &path, &mut attempts.hashed).await else { continue };
                    if attempts.failures == 0 {
                        self.delayed.lock().insert(path.clone());
                        tracing::warn!(%error, "cannot store partial results; retrying");
                    }
                    if !error.awaits_servers() {
                        attempts.hashed = None;
                    }
                    attempts.due = Instant::now() + RETRY.delay(attempts.failures);
                    attempts.failures += 1;
                }
                failures.insert(path, attempts);
            }
            match failures.values().map(|attempts| attempts.due).min() {
                Some(due) => drop(tokio::time::timeout_at(due, self.packed.notified()).await),
                None => self.packed.notified().await,
            }
        }
    }

    /// Fails only if another attempt can help.
    async fn send(&self, transfer: &Transfer, entry: &Path, hashed: &mut Option<Hashed>) -> Result<(), Error> {
        match self.upload(transfer, entry, hashed).await {
            Ok(()) => {}
            Err(error) if !error.is_final() => return Err(error),
            Err(error) => {
                tracing::warn!(path = %entry.display(), %error, "cannot store the partial results of a Pod");
                let is_job_gone = matches!(&error, Error::Transfer(error) if error.is_not_found());
                if !is_job_gone && !matches!(error, Error::Lost) {
                    self.keep(entry)?;
                }
            }
        }
        Ok(if kept_since(entry).is_some() { fs::remove_file(entry.join(RECORD)) } else { self.remove(entry) }?)
    }

    async fn upload(&self, transfer: &Transfer, entry: &Path, hashed: &mut Option<Hashed>) -> Result<(), Error> {
        let collection = Collection::read(&entry.join(RECORD)).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => {
                Error::Rejected(format!("{RECORD} is damaged, as after a power cut: {error}"))
            }
            _ => error.into(),
        })?;
        let Hashed { archive, warning } = if entry.join(ARCHIVE).exists() {
            let warning = fs::read_to_string(entry.join(WARNINGS)).unwrap_or_default();
            Hashed { archive: Some(Source::from_tar(&entry.join(ARCHIVE)).await?), warning }
        } else if let Some(known) = hashed.clone() {
            known
        } else {
            let packer = Packer::open(&self.program, &entry.join(&collection.volume), &collection).await?;
            let mut packed = packer.hash(Mode::Partial, &collection.paths).await?;
            if packed.has_omitted {
                self.keep(entry)?;
                packed.warnings.insert_str(0, "--rescue gets all files while the node keeps them: ");
            }
            hashed.insert(Hashed { archive: packed.archive, warning: packed.warnings }).clone()
        };
        if let Some(archive) = archive {
            transfer
                .upload(&archive, collection.request(ResultSource { partial: true, warning, ..collection.source() }))
                .await?;
        }
        Ok(())
    }

    /// Marks an entry that the first task is done with for a rescue.
    fn keep(&self, entry: &Path) -> io::Result<()> {
        directory::keep(entry)?;
        if let Some(known) = self.prepared.lock().get_mut(entry) {
            known.content = Content::Kept;
        }
        Ok(())
    }

    /// In the order in which their Pods started, so that an index's latest attempt is stored last.
    fn unsent(&self) -> Vec<PathBuf> {
        let paths: Vec<PathBuf> = self.prepared.lock().keys().cloned().collect();
        let started = |path: PathBuf| Some((fs::metadata(path.join(RECORD)).ok()?.modified().ok()?, path));
        let mut unsent: Vec<_> = paths.into_iter().filter_map(started).collect();
        unsent.sort();
        unsent.into_iter().map(|(_, path)| path).collect()
    }

    /// The Jobs that have entries.
    pub fn jobs(&self) -> Vec<CheckedJob> {
        let prepared = self.prepared.lock();
        let origins = prepared.values().map(|entry| &entry.origin).filter(|origin| !origin.job_uid.is_empty());
        let by_uid: HashMap<&str, &Origin> = origins.map(|origin| (origin.job_uid.as_str(), origin)).collect();
        let describe = |origin: &Origin| CheckedJob {
            namespace: origin.namespace.clone(),
            name: origin.job.clone(),
            uid: origin.job_uid.clone(),
        };
        by_uid.into_values().map(describe).collect()
    }

    /// Removes the entries of Jobs that are gone.
    pub fn expire(&self, job_uids: &[String]) {
        let gone: HashSet<&String> = job_uids.iter().collect();
        let due: Vec<Entry> =
            self.prepared.lock().values().filter(|entry| gone.contains(&entry.origin.job_uid)).cloned().collect();
        for entry in due {
            tracing::info!(path = %entry.path.display(), "removing the files of a Pod whose Job has no record");
            self.try_remove(&entry.path);
        }
    }

    /// Drops entries until `needed` of what `weight` measures is free. Returns their Pods.
    pub fn shed(&self, needed: u64, weight: fn(&Entry) -> u64) -> Vec<String> {
        if needed == 0 {
            return Vec::new();
        }
        let entries: Vec<Entry> = self.prepared.lock().values().cloned().collect();
        let is_spared = |entry: &&Entry| {
            now() - entry.time < SENDING_GRACE.as_secs().cast_signed() && has_unsent_volume(&entry.path)
        };
        let (spared, others): (Vec<&Entry>, Vec<&Entry>) = entries.iter().partition(is_spared);
        let needed = needed.saturating_sub(spared.into_iter().map(weight).sum());
        let mut pods = Vec::new();
        for entry in shedding::to_free(others, needed, weight) {
            pods.push(format!("{}/{}", entry.origin.namespace, entry.origin.pod));
            self.abandon(entry, Shortage::Disk);
        }
        pods
    }

    fn trim(&self) {
        let mut due: Vec<Entry> = Vec::new();
        for content in Content::ALL {
            let prepared = self.prepared.lock();
            let alike = prepared.values().filter(|entry| entry.content == content).collect();
            due.extend(shedding::excess(alike, content.limit()).into_iter().cloned());
        }
        for entry in &due {
            self.abandon(entry, Shortage::Count);
        }
    }

    fn abandon(&self, entry: &Entry, shortage: Shortage) {
        tracing::warn!(path = %entry.path.display(), shortage = shortage.label(), "dropping the files of a Pod");
        if self.try_remove(&entry.path) {
            self.dropped.lock().push(Dropped { origin: entry.origin.clone(), shortage });
            self.has_dropped.notify_one();
        }
    }

    /// Waits for the entries that were dropped since the last call.
    pub async fn next_dropped(&self) -> Vec<Dropped> {
        self.has_dropped.notified().await;
        std::mem::take(&mut *self.dropped.lock())
    }

    fn try_remove(&self, entry: &Path) -> bool {
        let removed = self.remove(entry);
        if let Err(error) = &removed {
            tracing::warn!(path = %entry.display(), %error, "cannot remove the files of a Pod");
        }
        removed.is_ok()
    }

    fn remove(&self, entry: &Path) -> io::Result<()> {
        self.scratch.discard(entry)?;
        self.prepared.lock().remove(entry);
        self.delayed.lock().remove(entry);
        Ok(())
    }
}

/// Syncs and measures an entry. `None` if it is gone. Blocking.
fn examine(path: PathBuf) -> Option<Entry> {
    if let Err(error) = marker::sync(subdirectories(&path).into_iter()) {
        tracing::warn!(%error, "cannot sync the files of a Pod");
    }
    let mut size = tree::size(&path, u64::MAX);
    // A tree that is too deep to measure reports a size that would overflow a sum.
    size.bytes = size.bytes.min(1 << 48) + cache::pinned_bytes(&path);
    let kept = kept_since(&path);
    let content = match kept {
        Some(_) => Content::Kept,
        None if path.join(ARCHIVE).exists() => Content::Archive,
        None => Content::Volume,
    };
    // The move into the spool has set the ctime.
    let time = kept.or_else(|| Some(fs::metadata(&path).ok()?.ctime()))?;
    let found = Directory::read(&path);
    let started = found.as_ref().map_or(time, |found| DateTime::<Utc>::from(found.time).timestamp());
    let origin = found.map(|Directory { namespace, source, .. }| Origin {
        namespace,
        job: source.job,
        job_uid: source.job_uid,
        pod: source.pod,
    });
    Some(Entry { path, content, origin: origin.unwrap_or_default(), size, time, seconds: time - started })
}

fn has_unsent_volume(entry: &Path) -> bool {
    entry.join(RECORD).exists() && !entry.join(ARCHIVE).exists()
}

fn now() -> i64 {
    Utc::now().timestamp()
}

#[cfg(test)]
mod tests {
    use super::super::results::KEPT;
    use super::*;

    /// The entries that are left after `action`, and how many are reported as dropped. Each takes 10 bytes, and is the only one of
    /// a Job with its name. They are written as by release 0.5.0.
    fn left(age: i64, action: impl Fn(&Spool)) -> (String, usize) {
        let directory = tempfile::tempdir().unwrap();
        let spool = Spool::new(directory.path(), Scratch::open(directory.path()), PathBuf::new());
        let entries = [("archive", &[RECORD, ARCHIVE][..]), ("kept", &[KEPT]), ("unsent", &[KEPT, RECORD])];
        for (name, files) in entries {
            let path = spool.directory.join(name);
            let collection = serde_json::json!({
                "volume": "work", "paths": ["out"], "namespace": "lab", "job": name, "job_uid": name, "pod": "pod",
                "pod_uid": "uid", "index": null, "node": "node",
            });
            fs::create_dir_all(&path).unwrap();
            files.iter().for_each(|file| fs::write(path.join(file), collection.to_string()).unwrap());
            let mut entry = examine(path.clone()).unwrap();
            entry.size.bytes = 10;
            entry.time -= age;
            spool.prepared.lock().insert(path, entry);
        }
        action(&spool);
        let names: Vec<&str> =
            entries.iter().map(|(name, _)| *name).filter(|name| spool.directory.join(name).exists()).collect();
        let dropped = spool.dropped.lock().len();
        (names.join(" "), dropped)
    }

    #[test]
    fn an_entry_stays_at_any_age_until_its_job_is_gone() {
        assert_eq!(left(365 * 24 * 3600, Spool::trim), ("archive kept unsent".to_owned(), 0));
        let expire = |spool: &Spool| {
            assert_eq!(spool.jobs().len(), 3);
            spool.expire(&["kept".to_owned(), "archive".to_owned()]);
        };
        assert_eq!(left(0, expire), ("unsent".to_owned(), 0));
    }

    #[test]
    fn a_short_disk_takes_a_kept_directory_last_and_reports_it() {
        let shed = |age, bytes| left(age, |spool| drop(spool.shed(bytes, |entry| entry.size.bytes)));
        assert_eq!(shed(0, 10), ("archive kept unsent".to_owned(), 0));
        assert_eq!(shed(0, 11), ("kept unsent".to_owned(), 1));
        assert_eq!(shed(0, u64::MAX), ("unsent".to_owned(), 2));
        assert_eq!(shed(3600, u64::MAX), (String::new(), 3));
    }
}
