//! The directory of a Pod that ends without sealed results moves here, so that the Pod waits for nothing.
//!
//! One task replaces the volumes with an archive if the partial results are small, which frees the rest of the volume also while
//! the servers are unreachable. Another uploads the archives, and larger results straight from their volume. A directory that is
//! kept for a rescue stays after that.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::files::KEPT_HOURS;
use images::tree;
use parking_lot::Mutex;
use proto::raftsman_v1::ResultSource;
use tokio::sync::Notify;
use tokio::time::Instant;
use transfer::{Source, Transfer};

use super::cache::{Bound, Candidate};
use super::confined::{Mode, Packer};
use super::directory::{self, Directory, kept_since};
use super::error::Error;
use super::marker;
use super::results::{ARCHIVE, Collection, IDENTITY, KEPT, RECORD};
use super::scratch::{Scratch, children, move_to, subdirectories, unblock};

const ARCHIVES: Bound = Bound { bytes: 10 << 30, count: 10_000, seconds: 7 * 24 * 3600 };
/// Only disk pressure limits the bytes of volumes, because their size may be the reason why they are here.
const VOLUMES: Bound = Bound { bytes: u64::MAX, count: 1_000, ..ARCHIVES };
const KEPT_VOLUMES: Bound = Bound { seconds: KEPT_HOURS * 3600, ..VOLUMES };
const ARCHIVE_BYTES_MAX: usize = 16 << 20;
/// Beside an archive: the warnings from packing it.
const WARNINGS: &str = "results.warnings";
/// How long disk pressure spares a volume whose files are being sent.
pub const SENDING_GRACE: Duration = Duration::from_secs(300);
const TRIM_INTERVAL: Duration = Duration::from_secs(600);
/// Every attempt reads the files again, and short outages are covered by the transfer's own retries.
const RETRY: pacing::Backoff = pacing::Backoff::new(Duration::from_secs(2), Duration::from_secs(600));

pub struct Spool {
    pub directory: PathBuf,
    scratch: Arc<Scratch>,
    program: PathBuf,
    /// The entries that the first task is done with, and their bytes on disk.
    prepared: Mutex<HashMap<PathBuf, u64>>,
    /// The entries whose upload has failed.
    delayed: Mutex<HashSet<PathBuf>>,
    added: Notify,
    packed: Notify,
}

impl Spool {
    pub fn new(files: &Path, scratch: Arc<Scratch>, program: PathBuf) -> Spool {
        let (prepared, delayed, added, packed) = Default::default();
        Spool { directory: files.join("spool"), scratch, program, prepared, delayed, added, packed }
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
                let measure = move || {
                    if let Err(error) = marker::sync(subdirectories(&path).into_iter()) {
                        tracing::warn!(%error, "cannot sync the files of a Pod");
                    }
                    tree::size(&path, u64::MAX).bytes
                };
                // A tree that is too deep to measure reports a size that would overflow a sum.
                let bytes = unblock(measure).await.min(1 << 48);
                if entry.exists() {
                    self.prepared.lock().insert(entry, bytes);
                    self.trim(now());
                    self.packed.notify_one();
                }
            }
            let _ = tokio::time::timeout(TRIM_INTERVAL, self.added.notified()).await;
            self.trim(now());
        }
    }

    async fn compact(&self, entry: &Path) -> Result<(), Error> {
        if kept_since(entry).is_some() {
            return Ok(());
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
        let mut failures = HashMap::<PathBuf, (u32, Instant)>::new();
        loop {
            let unsent = self.unsent();
            let mut earlier = std::mem::take(&mut failures);
            for path in unsent {
                let (count, due) = earlier.remove(&path).unwrap_or((0, Instant::now()));
                if due > Instant::now() {
                    failures.insert(path, (count, due));
                } else if let Err(error) = self.send(transfer, &path).await {
                    if count == 0 {
                        self.delayed.lock().insert(path.clone());
                        tracing::warn!(%error, "cannot store partial results; retrying");
                        // Until there is room, only a rescue can get these files.
                        if matches!(&error, Error::Transfer(error) if error.is_full()) && has_unsent_volume(&path) {
                            let _ = directory::keep(&path);
                        }
                    }
                    failures.insert(path, (count + 1, Instant::now() + RETRY.delay(count)));
                }
            }
            match failures.values().map(|(_, due)| *due).min() {
                Some(due) => drop(tokio::time::timeout_at(due, self.packed.notified()).await),
                None => self.packed.notified().await,
            }
        }
    }

    /// Fails only if another attempt can help.
    async fn send(&self, transfer: &Transfer, entry: &Path) -> Result<(), Error> {
        match self.upload(transfer, entry).await {
            Ok(()) => {}
            Err(error) if !error.is_final() => return Err(error),
            Err(error) => {
                tracing::warn!(path = %entry.display(), %error, "cannot store the partial results of a Pod");
                if matches!(error, Error::Rejected(_)) {
                    directory::keep(entry)?;
                }
            }
        }
        Ok(if kept_since(entry).is_some() { fs::remove_file(entry.join(RECORD)) } else { self.remove(entry) }?)
    }

    async fn upload(&self, transfer: &Transfer, entry: &Path) -> Result<(), Error> {
        let collection = Collection::read(&entry.join(RECORD)).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => {
                Error::Rejected(format!("{RECORD} is damaged, as after a power cut: {error}"))
            }
            _ => error.into(),
        })?;
        let (archive, warning) = if entry.join(ARCHIVE).exists() {
            (
                Some(Source::from_tar(&entry.join(ARCHIVE)).await?),
                fs::read_to_string(entry.join(WARNINGS)).unwrap_or_default(),
            )
        } else {
            let packer = Packer::open(&self.program, &entry.join(&collection.volume), &collection).await?;
            let mut packed = packer.hash(Mode::Partial, &collection.paths).await?;
            if packed.has_omitted {
                directory::keep(entry)?;
                packed.warnings.insert_str(0, &format!("--rescue gets all files for up to {KEPT_HOURS} hours: "));
            }
            (packed.archive, packed.warnings)
        };
        if let Some(archive) = archive {
            transfer
                .upload(&archive, collection.request(ResultSource { partial: true, warning, ..collection.source() }))
                .await?;
        }
        Ok(())
    }

    fn entries(&self) -> Vec<Candidate> {
        let prepared = self.prepared.lock().clone();
        let describe = |(path, bytes): (PathBuf, u64)| {
            // The move into the spool has set the ctime.
            let time = kept_since(&path).or_else(|| Some(fs::metadata(&path).ok()?.ctime()))?;
            Some(Candidate { path, bytes, time })
        };
        prepared.into_iter().filter_map(describe).collect()
    }

    /// In the order in which their Pods started, so that an index's latest attempt is stored last.
    fn unsent(&self) -> Vec<PathBuf> {
        let started = |it: Candidate| Some((fs::metadata(it.path.join(RECORD)).ok()?.modified().ok()?, it.path));
        let mut unsent = Vec::from_iter(self.entries().into_iter().filter_map(started));
        unsent.sort();
        unsent.into_iter().map(|(_, path)| path).collect()
    }

    /// Discards the oldest entries that add up to at least `bytes`, kept ones last. Returns their Pods.
    pub fn shed(&self, mut bytes: u64) -> Vec<String> {
        let is_spared =
            |it: &Candidate| has_unsent_volume(&it.path) && now() - it.time < SENDING_GRACE.as_secs().cast_signed();
        let (spared, mut entries): (Vec<_>, Vec<_>) = self.entries().into_iter().partition(is_spared);
        bytes = bytes.saturating_sub(spared.iter().map(|it| it.bytes).sum());
        entries.sort_by_cached_key(|it| (kept_since(&it.path).is_some(), it.time));
        let mut pods = Vec::new();
        for entry in entries {
            if bytes == 0 {
                break;
            }
            bytes = bytes.saturating_sub(entry.bytes);
            pods.extend(Directory::read(&entry.path).map(|it| format!("{}/{}", it.namespace, it.source.pod)));
            self.abandon(&entry.path, "the disk is full");
        }
        pods
    }

    fn trim(&self, now: i64) {
        let (kept, others): (Vec<_>, Vec<_>) =
            self.entries().into_iter().partition(|it| kept_since(&it.path).is_some());
        let (archives, volumes) = others.into_iter().partition(|it| it.path.join(ARCHIVE).exists());
        for Candidate { path, .. } in KEPT_VOLUMES.excess(kept, now) {
            // Partial results that are not stored yet have their own bound.
            if !path.join(RECORD).exists() || fs::rename(path.join(KEPT), path.join(IDENTITY)).is_err() {
                self.abandon(&path, "the time for a rescue is over, or too many directories are kept");
            }
        }
        for entry in ARCHIVES.excess(archives, now).into_iter().chain(VOLUMES.excess(volumes, now)) {
            self.abandon(&entry.path, "they are too old, or the spool is full");
        }
    }

    fn abandon(&self, entry: &Path, reason: &str) {
        tracing::warn!(path = %entry.display(), reason, "dropping the files of a Pod");
        if let Err(error) = self.remove(entry) {
            tracing::warn!(path = %entry.display(), %error, "cannot remove the files of a Pod");
        }
    }

    fn remove(&self, entry: &Path) -> io::Result<()> {
        self.scratch.discard(entry)?;
        self.prepared.lock().remove(entry);
        self.delayed.lock().remove(entry);
        Ok(())
    }
}

fn has_unsent_volume(entry: &Path) -> bool {
    entry.join(RECORD).exists() && !entry.join(ARCHIVE).exists()
}

fn now() -> i64 {
    chrono::Utc::now().timestamp()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The entries that are left after `action`. Each takes 10 bytes.
    fn left(action: impl Fn(&Spool)) -> String {
        let directory = tempfile::tempdir().unwrap();
        let spool = Spool::new(directory.path(), Scratch::open(directory.path()), PathBuf::new());
        let entries = [("archive", &[RECORD, ARCHIVE][..]), ("kept", &[KEPT]), ("unsent", &[KEPT, RECORD])];
        for (name, files) in entries {
            let entry = spool.directory.join(name);
            fs::create_dir_all(&entry).unwrap();
            files.iter().for_each(|file| fs::write(entry.join(file), "").unwrap());
            spool.prepared.lock().insert(entry, 10);
        }
        action(&spool);
        Vec::from_iter(entries.iter().map(|(name, _)| *name).filter(|name| spool.directory.join(name).exists()))
            .join(" ")
    }

    #[test]
    fn a_kept_directory_goes_after_a_day_or_as_the_last_resort() {
        assert_eq!(left(|spool| spool.trim(now() + 23 * 3600)), "archive kept unsent");
        assert_eq!(left(|spool| spool.trim(now() + 25 * 3600)), "archive unsent");
        assert_eq!(left(|spool| drop(spool.shed(10))), "archive kept unsent");
        assert_eq!(left(|spool| drop(spool.shed(11))), "kept unsent");
        assert_eq!(left(|spool| drop(spool.shed(u64::MAX))), "unsent");
    }
}
