//! Partial results. The directory of a Pod that ends without sealed results moves here, so that the Pod waits for nothing. One
//! task replaces its volumes with an archive, also while the servers are unreachable, and another uploads the archives.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use transfer::{Source, Transfer};

use super::cache::{Bound, Candidate};
use super::confined;
use super::error::Error;
use super::results::{ARCHIVE, Collection, RECORD};
use super::scratch::{Scratch, children, move_to, subdirectories, unblock};

const BOUND: Bound = Bound { bytes: 10 << 30, count: 10_000, seconds: 7 * 24 * 3600 };
/// Every attempt reads the archive again, and short outages are covered by the transfer's own retries.
const RETRY: pacing::Backoff = pacing::Backoff::new(Duration::from_secs(2), Duration::from_secs(600));

pub struct Spool {
    directory: PathBuf,
    scratch: Arc<Scratch>,
    added: Notify,
    packed: Notify,
}

impl Spool {
    pub fn new(files: &Path, scratch: Arc<Scratch>) -> Spool {
        Spool { directory: files.join("spool"), scratch, added: Notify::new(), packed: Notify::new() }
    }

    pub fn add(&self, pod_uid: &str, pod_directory: &Path) -> io::Result<()> {
        let entry = self.directory.join(pod_uid);
        self.scratch.discard(&entry)?;
        move_to(pod_directory, &entry).map(|()| self.added.notify_one())
    }

    /// Never returns.
    pub async fn keep_packing(&self, program: &Path) {
        loop {
            for entry in children(&self.directory) {
                let mut packed = self.pack(program, &entry).await;
                // Once only, because the volume may hold the space that a full disk needs.
                if packed.as_ref().is_err_and(|error| !error.is_final()) {
                    tokio::time::sleep(RETRY.delay(2)).await;
                    packed = self.pack(program, &entry).await;
                }
                if let Err(error) = packed {
                    self.abandon(&entry, &error);
                }
            }
            self.added.notified().await;
        }
    }

    async fn pack(&self, program: &Path, entry: &Path) -> Result<(), Error> {
        if !entry.join(ARCHIVE).exists() && entry.exists() {
            let (collection, draft) = (Collection::read(entry)?, self.scratch.draft()?);
            let (tar, target) = (draft.path.join(ARCHIVE), entry.join(ARCHIVE));
            confined::pack(program, &entry.join(&collection.volume), &collection.paths, true, &tar).await?;
            if fs::metadata(&tar)?.len() == 0 {
                return Ok(self.scratch.discard(entry)?);
            }
            unblock(move || File::open(&tar)?.sync_data().and_then(|()| fs::rename(tar, target))).await?;
            self.trim(BOUND);
            self.packed.notify_one();
        }
        Ok(subdirectories(entry).iter().try_for_each(|volume| self.scratch.discard(volume))?)
    }

    /// Never returns.
    pub async fn keep_uploading(&self, transfer: &Transfer) {
        let mut failures = HashMap::<PathBuf, (u32, Instant)>::new();
        loop {
            self.trim(BOUND);
            for Candidate { path, .. } in self.archives() {
                let (count, due) = failures.get(&path).copied().unwrap_or((0, Instant::now()));
                if due > Instant::now() {
                    continue;
                }
                match self.upload(transfer, &path).await {
                    Ok(()) => {}
                    Err(error) if error.is_final() => self.abandon(&path, &error),
                    Err(error) if count == 0 => tracing::warn!(%error, "cannot store partial results; retrying"),
                    Err(_) => {}
                }
                failures.insert(path, (count + 1, Instant::now() + RETRY.delay(count)));
            }
            failures.retain(|path, _| path.join(ARCHIVE).exists());
            match failures.values().map(|(_, due)| *due).min() {
                Some(due) => drop(tokio::time::timeout_at(due, self.packed.notified()).await),
                None => self.packed.notified().await,
            }
        }
    }

    async fn upload(&self, transfer: &Transfer, entry: &Path) -> Result<(), Error> {
        let request = Collection::read(entry)?.request(true);
        transfer.upload(&Source::from_tar(&entry.join(ARCHIVE)).await?, request).await?;
        Ok(self.scratch.discard(entry)?)
    }

    /// In the order in which their Pods started, so that an index's latest attempt is stored last.
    fn archives(&self) -> Vec<Candidate> {
        let describe = |path: PathBuf| {
            let about = fs::metadata(path.join(ARCHIVE)).ok()?;
            Some(Candidate { path, bytes: about.len(), time: about.mtime() })
        };
        let mut archives: Vec<Candidate> = children(&self.directory).into_iter().filter_map(describe).collect();
        archives.sort_by_cached_key(|it| fs::metadata(it.path.join(RECORD)).and_then(|about| about.modified()).ok());
        archives
    }

    /// Discards the oldest archives that add up to at least `bytes`.
    pub fn shed(&self, bytes: u64) {
        let total: u64 = self.archives().iter().map(|archive| archive.bytes).sum();
        self.trim(Bound { bytes: total.saturating_sub(bytes), ..BOUND });
    }

    fn trim(&self, bound: Bound) {
        for archive in bound.excess(self.archives(), chrono::Utc::now().timestamp()) {
            self.abandon(&archive.path, &"they are too old, or the spool or the disk is full");
        }
    }

    fn abandon(&self, entry: &Path, reason: &dyn std::fmt::Display) {
        tracing::warn!(path = %entry.display(), %reason, "dropping the partial results of a Pod");
        if let Err(error) = self.scratch.discard(entry) {
            tracing::warn!(path = %entry.display(), %error, "cannot remove partial results");
        }
    }
}
