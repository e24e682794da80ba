//! The volume source `nodeCache`: directories that Pods write, and that outlive them.
//!
//! ```text
//!  node-caches/KEY.UUID/tree/      what containers mount
//!                       complete   the marker. Pods pin it as in cache.rs
//!                       bytes      the size, if it was measured after the last use. Its mtime is the time of that use
//! ```
//!
//! Environments have symlinks into a cache, so it is removed only whole, and only without pins. Programs rarely sync their
//! downloads, so a cache survives a reboot only if the agent has synced it after its last use. A key has several entries while
//! Pods still pin a discarded one.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use api::files::is_node_cache;
use api::meta::Object;
use client::Client;
use images::tree::{self, Size};
use parking_lot::Mutex;
use proto::core_v1::{Container, Namespace, Pod, PodSpec};
use ring::digest::{SHA256, digest};
use uuid::Uuid;

use super::cache::{self, BYTES, Bound, Candidate, ENTRY, PIN, TREE};
use super::error::Error;
use super::marker::{self, MARKER};
use super::scratch::{Scratch, children, create_private, move_to, unblock};
use super::volume::Owner;
use crate::types::{spec, uid};

/// In a Pod's directory. No volume's name has a dot.
const VOLUME: &str = "node.cache";
const NAMESPACE: &str = "namespace.uid";
/// A container or the agent creates this file in a cache, so that later Pods get a new one.
const DISCARD: &str = ".discard";
const UNUSED: Bound = Bound { bytes: u64::MAX, count: 64, seconds: 14 * 24 * 3600 };
/// Unused caches may take a fifth of the disk.
const DISK_PART: u64 = 5;
const TRIM_INTERVAL: Duration = Duration::from_secs(30);
/// A cache that has been in use for this long without a break is measured once in [`TRIMS_PER_ROTATION`] passes.
const BUSY_FOR: Duration = Duration::from_secs(24 * 3600);
const TRIMS_PER_ROTATION: u64 = 120;

#[derive(Clone)]
pub struct NodeCaches {
    pub(super) directory: PathBuf,
    pods: PathBuf,
    scratch: Arc<Scratch>,
    /// Keeps an entry from being removed or marked as synced while it gets a pin.
    pinning: Arc<Mutex<()>>,
}

impl NodeCaches {
    pub(super) fn new(files: &Path, scratch: Arc<Scratch>) -> NodeCaches {
        NodeCaches { directory: files.join("node-caches"), pods: files.join("pods"), scratch, pinning: Arc::default() }
    }

    fn volume(&self, pod_uid: &str) -> PathBuf {
        self.pods.join(pod_uid).join(VOLUME)
    }

    /// What the Pod's containers mount after [`NodeCaches::attach`].
    pub(super) fn root(&self, pod_uid: &str) -> PathBuf {
        self.volume(pod_uid).join(ENTRY).join(TREE)
    }

    /// Records the UID of the Pod's namespace, so that [`NodeCaches::attach`] needs no server.
    pub(super) async fn prepare(&self, client: &Client, pod: &Pod) -> Result<(), Error> {
        if !spec(pod).volumes.iter().any(is_node_cache) || cache::is_intact(&self.volume(uid(pod)))? {
            return Ok(());
        }
        let namespace = client.get::<Namespace>("", pod.namespace()).await.map_err(transfer::Error::from)?;
        // Otherwise the namespace could be a new one with the same name.
        if client.get::<Pod>(pod.namespace(), pod.name()).await.map_err(transfer::Error::from)?.uid() != uid(pod) {
            return Err(Error::Rejected("the Pod was deleted".to_owned()));
        }
        let directory = self.pods.join(uid(pod));
        create_private(&directory)?;
        Ok(fs::write(directory.join(NAMESPACE), namespace.uid())?)
    }

    /// Call it before each start of a container. The first one that mounts the volume chooses the Pod's cache.
    pub async fn attach(&self, pod: &Pod, container: &Container, image_id: &str, owner: Owner) -> io::Result<()> {
        if !mounts_cache(spec(pod), container) {
            return Ok(());
        }
        let (caches, volume) = (self.clone(), self.volume(uid(pod)));
        if cache::is_intact(&volume)? {
            return unblock(move || begin_use(&volume.join(ENTRY))).await;
        }
        let namespace = fs::read_to_string(volume.with_file_name(NAMESPACE))?;
        let identity = format!("{namespace} {} {image_id}{}", owner.uid, other_users(spec(pod), container));
        unblock(move || caches.pin(&hex::encode(digest(&SHA256, identity.as_bytes())), owner, &volume)).await
    }

    fn pin(&self, key: &str, owner: Owner, volume: &Path) -> io::Result<()> {
        let _pinning = self.pinning.lock();
        let fits = |entry: &PathBuf| entry.file_stem().is_some_and(|stem| stem == key) && is_usable(entry);
        let entry = children(&self.directory).into_iter().find(fits).map_or_else(|| self.create(key, owner), Ok)?;
        begin_use(&entry)?;
        let draft = self.scratch.draft()?;
        cache::link(&entry, &draft.path)?;
        self.scratch.discard(volume)?;
        move_to(&draft.path, volume)
    }

    fn create(&self, key: &str, owner: Owner) -> io::Result<PathBuf> {
        let (draft, entry) = (self.scratch.draft()?, self.directory.join(format!("{key}.{}", Uuid::new_v4())));
        owner.create_directory(&draft.path.join(TREE))?;
        marker::write(&draft.path)?;
        move_to(&draft.path, &entry).map(|()| entry)
    }

    /// Whether the Pod had a cache, which a reboot may have torn.
    pub(super) fn is_lost(&self, pod_uid: &str) -> bool {
        let volume = self.volume(pod_uid);
        volume.exists() && cache::is_intact(&volume).is_ok_and(|is_intact| !is_intact)
    }

    /// The Pod's directory may wait for days to be stored, which its cache need not.
    pub fn unpin(&self, pod_uid: &str) {
        // Most Pods have none, and a pin that stays ends with the directory.
        let _ = fs::remove_file(self.volume(pod_uid).join(PIN));
    }

    /// Gives later Pods a new cache, so that this Pod's is removed after its current users.
    pub fn retire(&self, pod_uid: &str) {
        retire(&self.volume(pod_uid).join(ENTRY));
    }

    /// The part of the disk that caches may take.
    pub fn allowance(&self) -> io::Result<Size> {
        let disk = nix::sys::statvfs::statvfs(&self.directory)?;
        Ok(Size {
            bytes: disk.blocks().saturating_mul(disk.fragment_size()) / DISK_PART,
            files: disk.files() / DISK_PART,
        })
    }

    /// The ID and size of each Pod's cache, by the Pod's UID.
    pub async fn sizes(&self) -> HashMap<String, (u64, Size)> {
        let (pods, mut sizes) = (self.pods.clone(), HashMap::new());
        let measure = move |pod: PathBuf| {
            let volume = pod.join(VOLUME);
            let pin = fs::metadata(volume.join(PIN)).ok()?;
            let size = *sizes.entry(pin.ino()).or_insert_with(|| tree::size(&volume.join(ENTRY).join(TREE), u64::MAX));
            Some((pod.file_name()?.to_str()?.to_owned(), (pin.ino(), size)))
        };
        unblock(move || children(&pods).into_iter().filter_map(measure).collect()).await
    }

    /// For a full disk: removes the least recently used cache without pins. Returns whether there was one.
    pub async fn remove_oldest(&self) -> bool {
        let caches = self.clone();
        unblock(move || {
            let oldest = caches.unused().min_by_key(|candidate| (is_usable(&candidate.path), candidate.time));
            let is_removed = oldest.is_some_and(|candidate| caches.discard(candidate).is_ok());
            caches.scratch.empty_trash();
            is_removed
        })
        .await
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        for pass in 0_u64.. {
            let caches = self.clone();
            let work = move || {
                let Size { bytes, files } = caches.allowance()?;
                if pass % TRIMS_PER_ROTATION == 0 {
                    let disk = nix::sys::statvfs::statvfs(&caches.directory)?;
                    // The default eviction thresholds are below this reserve.
                    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
                    let files = disk.files_available().saturating_sub(files);
                    // Btrfs has no limit on inodes, and reports none.
                    caches.rotate(Size {
                        bytes: free.saturating_sub(bytes),
                        files: if disk.files() == 0 { u64::MAX } else { files },
                    });
                }
                caches.settle().and(caches.trim(Bound { bytes, ..UNUSED }))
            };
            if self.directory.exists()
                && let Err(error) = unblock(work).await
            {
                tracing::warn!(%error, "cannot sync or remove unused nodeCache volumes");
            }
            tokio::time::sleep(TRIM_INTERVAL).await;
        }
    }

    /// On a busy node, a cache is never unused. This retires a large one while `room` still suffices for a successor of the same
    /// size, because its Pods may need all of it again.
    fn rotate(&self, room: Size) {
        // The entry last changed when its use began.
        let age = |entry: &Path| entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        let is_busy = |it: &PathBuf| is_usable(it) && !it.join(BYTES).exists() && age(it) >= Some(BUSY_FOR);
        let is_due = |entry: &PathBuf| {
            let Size { bytes, files } = tree::size(&entry.join(TREE), room.bytes);
            (bytes > room.bytes / 2 || files > room.files / 2) && bytes <= room.bytes && files <= room.files
        };
        if let Some(entry) = children(&self.directory).into_iter().filter(is_busy).find(is_due) {
            retire(&entry);
        }
    }

    fn unused(&self) -> impl Iterator<Item = Candidate> {
        children(&self.directory).into_iter().filter_map(cache::unused).map(|candidate| {
            let time = fs::metadata(candidate.path.join(BYTES)).map_or(candidate.time, |about| about.mtime());
            Candidate { time, ..candidate }
        })
    }

    /// Measures and syncs the caches whose last Pod has ended.
    fn settle(&self) -> io::Result<()> {
        let unsettled = self.unused().filter(|it| !it.path.join(BYTES).exists() && is_usable(&it.path));
        for Candidate { path: entry, time, .. } in unsettled {
            let unused_since = || {
                let marker = fs::metadata(entry.join(MARKER)).ok().filter(|marker| marker.nlink() == 1)?;
                Some((marker.ctime(), marker.ctime_nsec()))
            };
            let Some(since) = unused_since() else { continue };
            let bytes = tree::size(&entry, u64::MAX).bytes;
            nix::unistd::syncfs(File::open(&self.directory)?)?;
            let _pinning = self.pinning.lock();
            if unused_since() == Some(since) {
                marker::set_synced(&entry)?;
                fs::write(entry.join(BYTES), bytes.to_string())?;
                File::open(entry.join(BYTES))?.set_modified(UNIX_EPOCH + Duration::from_secs(time.unsigned_abs()))?;
            }
        }
        Ok(())
    }

    fn trim(&self, bound: Bound) -> io::Result<()> {
        // One that is too large by itself must not push out the older ones.
        let (fit, unfit): (Vec<_>, Vec<_>) =
            self.unused().partition(|it| it.bytes <= bound.bytes && is_usable(&it.path));
        let excess = bound.excess(fit, chrono::Utc::now().timestamp());
        unfit.into_iter().chain(excess).try_for_each(|candidate| self.discard(candidate))
    }

    fn discard(&self, candidate: Candidate) -> io::Result<()> {
        let _pinning = self.pinning.lock();
        cache::unused(candidate.path).map_or(Ok(()), |still| self.scratch.discard(&still.path))
    }
}

/// Whether another Pod may get the entry.
fn is_usable(entry: &Path) -> bool {
    let discard = entry.join(TREE).join(DISCARD).symlink_metadata();
    discard.is_err() && entry.join(TREE).is_dir() && marker::is_valid(entry).unwrap_or(false)
}

fn retire(entry: &Path) {
    // It follows no symlink that a container has put there.
    match File::create_new(entry.join(TREE).join(DISCARD)) {
        Ok(_) => tracing::info!(path = %entry.display(), "replacing a nodeCache volume to free disk space"),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => tracing::warn!(path = %entry.display(), %error, "cannot replace a nodeCache volume"),
    }
}

fn begin_use(entry: &Path) -> io::Result<()> {
    // It is missing if the cache is in use already.
    let _ = fs::remove_file(entry.join(BYTES));
    marker::set_unsynced(entry)
}

fn mounts_cache(spec: &PodSpec, container: &Container) -> bool {
    let mut caches = spec.volumes.iter().filter(|volume| is_node_cache(volume));
    caches.any(|volume| container.volume_mounts.iter().any(|mount| mount.name == volume.name))
}

/// The users and images, other than those of `first`, with which the Pod mounts its cache. Their files could lock out other Pods.
fn other_users(spec: &PodSpec, first: &Container) -> String {
    let declared = |container: &Container| {
        let own = container.security_context.as_ref().and_then(|context| context.run_as_user);
        let user = own.or_else(|| spec.security_context.as_ref()?.run_as_user);
        format!("\n{} {}", user.unwrap_or(-1), container.image)
    };
    let all = spec.init_containers.iter().chain(&spec.containers).filter(|container| mounts_cache(spec, container));
    BTreeSet::from_iter(all.map(declared)).into_iter().filter(|other| *other != declared(first)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> (tempfile::TempDir, NodeCaches) {
        let files = tempfile::tempdir_in("/dev/shm").unwrap();
        let caches = NodeCaches::new(files.path(), Scratch::open(files.path()));
        (files, caches)
    }

    /// Starts a Pod that writes a file. Returns whether the cache had one already.
    fn start(caches: &NodeCaches, pod: &str, key: &str, bytes: usize) -> bool {
        caches.pin(key, Owner::default(), &caches.volume(pod)).unwrap();
        let is_warm = has_file(caches, pod);
        fs::write(caches.root(pod).join("file"), vec![1; bytes]).unwrap();
        is_warm
    }

    fn has_file(caches: &NodeCaches, pod: &str) -> bool {
        caches.root(pod).join("file").exists()
    }

    fn reboot(caches: &NodeCaches) {
        for marker in children(&caches.directory).into_iter().map(|entry| entry.join(MARKER)) {
            fs::write(&marker, fs::read_to_string(&marker).unwrap().replace('-', "+")).unwrap();
        }
    }

    #[test]
    fn only_a_cache_that_was_synced_after_its_last_use_survives_a_reboot() {
        let (_files, caches) = open();
        start(&caches, "first", "key", 1);
        caches.unpin("first");
        caches.settle().unwrap();
        reboot(&caches);
        assert!(start(&caches, "second", "key", 1) && !caches.is_lost("second"));
        caches.settle().unwrap();
        reboot(&caches);
        assert!(caches.is_lost("second") && !caches.is_lost("third"));
        caches.unpin("second");
        caches.settle().unwrap();
        assert!(!start(&caches, "third", "key", 1));
        caches.trim(UNUSED).unwrap();
        assert_eq!(children(&caches.directory).len(), 1);
    }

    #[tokio::test]
    async fn a_pinned_cache_outlasts_the_agent_a_discard_and_a_full_disk() {
        let (files, caches) = open();
        start(&caches, "old", "key", 1);
        std::os::unix::fs::symlink(files.path(), caches.root("old").join(DISCARD)).unwrap();
        let caches = NodeCaches::new(files.path(), Scratch::open(files.path()));
        assert!(!start(&caches, "new", "key", 1));
        caches.trim(Bound::NOTHING).unwrap();
        assert!(!caches.remove_oldest().await && has_file(&caches, "old") && !caches.is_lost("old"));
        caches.unpin("old");
        assert!(caches.remove_oldest().await && !has_file(&caches, "old") && has_file(&caches, "new"));
    }

    #[test]
    fn a_busy_cache_is_replaced_if_it_is_old_and_large_and_a_second_one_fits() {
        for (is_old, mib, files, stays) in [
            (true, 3, 9, false),
            (true, 9, 1, false),
            (false, 3, 9, true),
            (true, 9, 9, true),
            (true, 1, 9, true),
            (true, 3, 0, true),
        ] {
            let (_files, caches) = open();
            start(&caches, "first", "key", 2 << 20);
            if is_old {
                File::open(caches.volume("first").join(ENTRY)).unwrap().set_modified(UNIX_EPOCH).unwrap();
            }
            start(&caches, "second", "key", 2 << 20);
            caches.rotate(Size { bytes: mib << 20, files });
            assert_eq!(start(&caches, "third", "key", 1), stays, "{is_old} {mib} {files}");
        }
    }

    #[tokio::test]
    async fn caches_in_use_are_measured_and_a_huge_one_goes_alone() {
        let (_files, caches) = open();
        for (pod, key, bytes) in [("a", "small", 1 << 16), ("b", "huge", 1 << 20), ("c", "huge", 1 << 20)] {
            start(&caches, pod, key, bytes);
        }
        let sizes = caches.sizes().await;
        assert_eq!(["a", "b", "c"].map(|pod| sizes[pod].1.bytes), [1 << 16, 1 << 20, 1 << 20]);
        sizes.keys().for_each(|pod| caches.unpin(pod));
        caches.settle().unwrap();
        caches.trim(Bound { bytes: 1 << 19, ..UNUSED }).unwrap();
        assert!(has_file(&caches, "a") && !has_file(&caches, "b"));
    }
}
