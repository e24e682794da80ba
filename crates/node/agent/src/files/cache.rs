//! Unpacked bundles. A volume pins its entry with a hard link to the entry's marker, so pins survive the agent and end with
//! their volume. The marker's ctime is therefore the time of the last use.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use images::tree;
use parking_lot::Mutex;

use super::marker::{self, MARKER};
use super::scratch::{Draft, Scratch, children, move_to};

/// In an entry: the files, and their size on disk.
pub const TREE: &str = "tree";
pub const BYTES: &str = "bytes";
/// In a volume: a symlink to the entry, and the pin.
pub const ENTRY: &str = "entry";
pub const PIN: &str = "pin";

/// How much is kept of what no Pod uses.
#[derive(Clone, Copy)]
pub struct Bound {
    pub bytes: u64,
    pub count: usize,
    pub seconds: i64,
}

/// A directory that may be removed.
pub struct Candidate {
    pub path: PathBuf,
    pub bytes: u64,
    /// Seconds since 1970.
    pub time: i64,
}

impl Bound {
    pub const NOTHING: Bound = Bound { bytes: 0, count: 0, seconds: 0 };

    /// Those that have to go. The newest stay.
    pub fn excess(self, mut all: Vec<Candidate>, now: i64) -> Vec<Candidate> {
        all.sort_by_key(|candidate| std::cmp::Reverse(candidate.time));
        let mut bytes = 0;
        let fits = |candidate: &&Candidate| {
            bytes += candidate.bytes;
            bytes <= self.bytes && now - candidate.time < self.seconds
        };
        let kept = all.iter().take(self.count).take_while(fits).count();
        all.split_off(kept)
    }
}

pub struct Cache {
    pub directory: PathBuf,
    scratch: Arc<Scratch>,
    /// Keeps an entry from being evicted while it gets a pin.
    pinning: Mutex<()>,
}

impl Cache {
    pub fn new(files: &Path, scratch: Arc<Scratch>) -> Cache {
        Cache { directory: files.join("cache"), scratch, pinning: Mutex::default() }
    }

    /// Pins an entry for a volume. Returns false if the cache has no valid one.
    pub fn pin(&self, key: &str, volume: &Path) -> io::Result<bool> {
        let (_pinning, entry) = (self.pinning.lock(), self.directory.join(key));
        if !marker::is_valid(&entry)? {
            return Ok(false);
        }
        link(&entry, volume).map(|()| true)
    }

    /// Finishes a draft whose [`TREE`] is complete. Blocking.
    pub fn complete(draft: &Path) -> io::Result<()> {
        fs::write(draft.join(BYTES), tree::size(draft, u64::MAX).bytes.to_string())?;
        marker::write(draft)
    }

    /// Adds a completed draft, pinned for a volume, in place of an entry that is missing or invalid.
    pub fn insert(&self, key: &str, draft: &Draft, volume: &Path) -> io::Result<()> {
        let (_pinning, entry) = (self.pinning.lock(), self.directory.join(key));
        self.scratch.discard(&entry)?;
        move_to(&draft.path, &entry)?;
        link(&entry, volume)
    }

    /// Discards the unused entries beyond the bound. Blocking.
    pub fn trim(&self, bound: Bound) -> io::Result<()> {
        let candidates = children(&self.directory).into_iter().filter_map(unused).collect();
        for candidate in bound.excess(candidates, chrono::Utc::now().timestamp()) {
            let _pinning = self.pinning.lock();
            unused(candidate.path).map(|still| self.scratch.discard(&still.path)).transpose()?;
        }
        Ok(())
    }
}

/// Pins an entry for a volume.
pub fn link(entry: &Path, volume: &Path) -> io::Result<()> {
    fs::hard_link(entry.join(MARKER), volume.join(PIN))?;
    // Relative, because the data directory of `raftsman dev` may move.
    let in_files = PathBuf::from_iter(entry.iter().skip(entry.iter().count() - 2));
    symlink(Path::new("../../..").join(in_files), volume.join(ENTRY))
}

/// `None` if the entry is pinned.
pub fn unused(path: PathBuf) -> Option<Candidate> {
    let time = match fs::metadata(path.join(MARKER)) {
        Ok(marker) if marker.nlink() == 1 => marker.ctime(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        _ => return None,
    };
    let bytes = fs::read_to_string(path.join(BYTES)).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    Some(Candidate { path, bytes, time })
}

/// The share that the volumes of a Pod's directory have in the entries that they pin. Blocking.
pub fn pinned_bytes(pod_directory: &Path) -> u64 {
    let share = |volume: PathBuf| {
        let pins = fs::metadata(volume.join(PIN)).ok()?.nlink().checked_sub(1)?;
        fs::read_to_string(volume.join(ENTRY).join(BYTES)).ok()?.parse::<u64>().ok()?.checked_div(pins)
    };
    children(pod_directory).into_iter().filter_map(share).sum()
}

/// Whether the entry that a volume has pinned is still there, and valid.
pub fn is_intact(volume: &Path) -> io::Result<bool> {
    let inode = |path: PathBuf| fs::metadata(path).map(|about| about.ino()).ok();
    let entry = volume.join(ENTRY);
    Ok(marker::is_valid(&entry)? && inode(entry.join(MARKER)) == inode(volume.join(PIN)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_removes_the_oldest() {
        let excess = |bytes, count, seconds| {
            let all = [2, 3, 1].map(|time| Candidate { path: PathBuf::new(), bytes: 10, time });
            Bound { bytes, count, seconds }.excess(all.into(), 4).iter().map(|it| it.time).collect::<Vec<_>>()
        };
        assert!(excess(30, 3, 4).is_empty());
        assert_eq!([excess(29, 3, 4), excess(30, 2, 4), excess(30, 3, 3)], [[1]; 3]);
        assert_eq!(excess(0, 0, 0), [3, 2, 1]);
    }

    #[test]
    fn an_entry_stays_while_it_is_pinned_and_is_replaced_after_a_power_failure() {
        let files = tempfile::tempdir().unwrap();
        let scratch = Scratch::open(files.path());
        let cache = Cache::new(files.path(), scratch.clone());
        let [first, second, third] = ["a", "b", "c"].map(|pod| files.path().join("pods").join(pod).join("volume"));
        [&first, &second, &third].iter().for_each(|volume| fs::create_dir_all(volume).unwrap());
        let fetch = |volume: &Path| {
            assert!(!cache.pin("key", volume).unwrap());
            let draft = scratch.draft().unwrap();
            Cache::complete(&draft.path).unwrap();
            cache.insert("key", &draft, volume).unwrap();
        };
        fetch(&first);
        cache.trim(Bound::NOTHING).unwrap();
        assert!(cache.pin("key", &second).unwrap() && is_intact(&first).unwrap());
        fs::write(first.join(PIN), "an earlier boot").unwrap();
        fetch(&third);
        assert!(!is_intact(&first).unwrap() && is_intact(&third).unwrap());
        fs::remove_dir_all(third).unwrap();
        cache.trim(Bound::NOTHING).unwrap();
        assert!(children(&cache.directory).is_empty());
    }
}
