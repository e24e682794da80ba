//! The node's copy of each Pod's checkpoint. It is outside the Pod's directory, so it is not the Pod's ephemeral storage.
//!
//! It stays for a while after its Pod, so that the task's next attempt on this node need not download it. Disk pressure removes all.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use transfer::Source;

use super::cache::{Bound, Candidate};
use super::error::Error;
use super::scratch::{Draft, Scratch, children, move_to};
use crate::runtime::listing::is_plain;

pub const CHECKPOINT: &str = "checkpoint.tar";
pub const COLLECTED: &str = "collected.tar";
/// The `ResultSource` of a running task's copy.
pub const SOURCE: &str = "source.pb";
/// For those whose Pod has gone.
const LEFT_OVER: Bound = Bound { bytes: 64 << 30, count: 256, seconds: 3600 };
/// A directory is quiet after this part of the interval.
pub const QUIET_PART: u32 = 6;
/// A pause lasts at least this many times as long as the work before it.
pub const PAUSE_FACTOR: u32 = 3;
/// The copies that are taken at once, and those that are uploaded at once.
const CONCURRENCY: usize = 2;

pub struct CopySettings {
    /// The least time between two uploads of one task.
    pub interval: Duration,
    /// For the size of a disk, the free bytes below which the node evicts Pods.
    pub floor: Box<dyn Fn(u64) -> u64 + Send + Sync>,
}

pub struct Copies {
    pub settings: CopySettings,
    pub taking: Semaphore,
    pub uploading: Semaphore,
    directory: PathBuf,
    pods: PathBuf,
    scratch: Arc<Scratch>,
}

impl Copies {
    pub fn new(files: &Path, scratch: Arc<Scratch>, settings: CopySettings) -> Copies {
        Copies {
            settings,
            taking: Semaphore::new(CONCURRENCY),
            uploading: Semaphore::new(CONCURRENCY),
            directory: files.join("copies"),
            pods: files.join("pods"),
            scratch,
        }
    }

    pub fn of(&self, pod_uid: &str) -> PathBuf {
        self.directory.join(pod_uid)
    }

    pub fn draft(&self) -> io::Result<Draft> {
        self.scratch.draft()
    }

    pub fn install(&self, draft: &Draft, pod_uid: &str) -> io::Result<()> {
        self.discard(pod_uid)?;
        move_to(&draft.path, &self.of(pod_uid))
    }

    pub fn discard(&self, pod_uid: &str) -> io::Result<()> {
        if is_plain(pod_uid) { self.scratch.discard(&self.of(pod_uid)) } else { Ok(()) }
    }

    /// The bytes that a copy may take. As many stay free above the eviction threshold, for the program's next save.
    pub fn room(&self) -> io::Result<u64> {
        let disk = nix::sys::statvfs::statvfs(&self.pods)?;
        let [free, all] =
            [disk.blocks_available(), disk.blocks()].map(|blocks| blocks.saturating_mul(disk.fragment_size()));
        Ok(free.saturating_sub((self.settings.floor)(all)) / 2)
    }

    /// Like [`Copies::room`], but frees what it can, and fails if `bytes` do not fit. Blocking.
    pub fn require_room(&self, bytes: u64) -> io::Result<u64> {
        if self.room()? < bytes {
            self.trim(Bound::NOTHING)?;
            self.scratch.empty_trash();
        }
        let room = self.room()?;
        if room >= bytes {
            return Ok(room);
        }
        let message = format!(
            "the node's disk has no room for a copy of {} MiB, which needs twice that above the eviction threshold",
            bytes.div_ceil(1 << 20)
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }

    /// Hashes the checkpoint of a Pod's copy, and lets [`Copies::find`] find it.
    pub async fn hash(&self, pod_uid: &str, namespace: &str) -> Result<Source, Error> {
        let archive = self.of(pod_uid).join(CHECKPOINT);
        let source = Source::from_checkpoint(File::open(&archive)?).await?;
        // It exists after an earlier upload has failed. Otherwise a failure only costs a download.
        let _ = fs::hard_link(&archive, self.of(pod_uid).join(name(namespace, &source.digest())));
        Ok(source)
    }

    /// The archive with this digest, if the node has it intact. One whose Pod has gone passes to `pod_uid`.
    pub async fn find(&self, namespace: &str, digest: &str, pod_uid: &str) -> Option<File> {
        let name = api::files::is_digest(digest).then(|| name(namespace, digest))?;
        let entry = children(&self.directory).into_iter().find(|entry| entry.join(&name).exists())?;
        let archive = File::open(entry.join(&name)).ok()?;
        // Hashing does not move the file's offset.
        if Source::from_checkpoint(archive.try_clone().ok()?).await.ok()?.digest() != digest {
            return None;
        }
        if self.is_left_over(&entry) {
            let _ = fs::rename(&entry, self.of(pod_uid));
        }
        Some(archive)
    }

    fn is_left_over(&self, entry: &Path) -> bool {
        entry.file_name().is_some_and(|pod_uid| !self.pods.join(pod_uid).exists())
    }

    /// Discards the copies of Pods that have gone, beyond the bound. Blocking.
    pub fn trim(&self, bound: Bound) -> io::Result<()> {
        let describe = |path: PathBuf| {
            let size = |name| fs::metadata(path.join(name)).map_or(0, |about| about.len());
            let time = fs::metadata(&path).map_or(0, |about| about.ctime());
            Candidate { bytes: size(CHECKPOINT) + size(COLLECTED), time, path }
        };
        let left_over = children(&self.directory).into_iter().filter(|entry| self.is_left_over(entry)).map(describe);
        let excess = bound.excess(left_over.collect(), chrono::Utc::now().timestamp());
        excess.iter().try_for_each(|entry| self.scratch.discard(&entry.path))
    }

    /// `is_short`: the disk is under pressure, and a copy is not worth an eviction. Blocking.
    pub fn clean(&self, is_short: bool) -> io::Result<()> {
        if is_short {
            children(&self.directory).iter().try_for_each(|entry| self.scratch.discard(entry))
        } else {
            self.trim(LEFT_OVER)
        }
    }
}

/// Namespaces share nothing.
fn name(namespace: &str, digest: &str) -> String {
    format!("{namespace}.{digest}")
}
