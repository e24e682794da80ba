//! A member's space: the size of its state against the quota, and the free space on its disk. [`crate::alarms`] acts on it.
//!
//! A member keeps a ballast file. When the disk is all but full, the file is emptied, and the log can still take the
//! writes that keep the cluster alive and the deletions that make room. The empty file records that across restarts.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;

use crate::error::{Error, names_os_error};

/// Bytes that the state may take where nothing else is said; etcd's default.
pub const QUOTA_BYTES: i64 = 2 << 30;
/// Bytes of the ballast: a log's worth of deletions, and a flush.
const BALLAST_BYTES: u64 = 64 << 20;
/// The disk is short of space below this share of it ...
const SHORT_PERCENT: u64 = 5;
/// ... but not while this many quotas are free, more than the store can ever take.
const ENOUGH_QUOTAS: u64 = 4;
/// An alarm clears only when its measure is this many percent inside the limit, so that it does not flap.
const HYSTERESIS_PERCENT: u64 = 5;
/// With less free space a member does not reopen its databases after a failed write.
const REOPEN_BYTES: u64 = 16 << 20;
/// A disk with fewer free inodes counts as full.
const INODES_MIN: u64 = 64;

/// A disk and what the store takes of it, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Space {
    total: u64,
    free: u64,
    ballast: u64,
    /// Of `free`, what is free only because the ballast was released.
    released: u64,
}

/// What is to be done about the disk.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Decision {
    /// Whether it is nearly full.
    low: bool,
    /// Whether the ballast is to be there; `None`: as it is.
    ballast: Option<bool>,
}

/// The free bytes and inodes that a store with this `--quota-backend-bytes` needs on a disk of `total` bytes.
pub fn space_needed(quota: i64, total: u64) -> (u64, u64) {
    (low_disk_bytes(effective_quota(quota), total).max(REOPEN_BYTES), INODES_MIN)
}

/// The quota in bytes that a `--quota-backend-bytes` means.
pub fn effective_quota(quota: i64) -> u64 {
    (if quota > 0 { quota } else { QUOTA_BYTES }) as u64
}

fn low_disk_bytes(quota: u64, total: u64) -> u64 {
    (total / 100 * SHORT_PERCENT).min(quota.saturating_mul(ENOUGH_QUOTAS))
}

fn decide(quota: u64, space: Space, was_low: bool) -> Decision {
    let short = low_disk_bytes(quota, space.total);
    let low =
        space.free.saturating_sub(space.released) < short + if was_low { short / 100 * HYSTERESIS_PERCENT } else { 0 };
    let ballast = match space.ballast {
        0 => (space.free > short.saturating_add(2 * BALLAST_BYTES)).then_some(true),
        // What is left is not even another ballast: give this one up while it still helps.
        _ => (space.free < BALLAST_BYTES.min(short / 2)).then_some(false),
    };
    Decision { low, ballast }
}

/// The space of one member.
pub struct Quota {
    bytes: u64,
    ballast: PathBuf,
    dir: PathBuf,
    low: AtomicBool,
}

impl Quota {
    /// A quota of `bytes` (0 or less: the default) for the store in `dir`.
    pub fn new(bytes: i64, dir: &Path) -> Self {
        Self { bytes: effective_quota(bytes), ballast: dir.join("ballast"), dir: dir.to_owned(), low: false.into() }
    }

    /// The quota in bytes.
    pub fn bytes(&self) -> i64 {
        self.bytes as i64
    }

    fn space(&self) -> io::Result<Space> {
        let disk = statvfs(&self.dir)?;
        let ballast = fs::metadata(&self.ballast).map_or(0, |file| file.len());
        let unit = disk.fragment_size();
        // File systems that allocate inodes on demand report none at all.
        let has_inodes = disk.files() == 0 || disk.files_available() >= INODES_MIN;
        let free = if has_inodes { disk.blocks_available() * unit } else { 0 };
        let released = if self.has_released_ballast() { BALLAST_BYTES } else { 0 };
        Ok(Space { total: disk.blocks() * unit, free, ballast, released })
    }

    fn weigh(&self, wanted: bool) -> io::Result<()> {
        if !wanted {
            tracing::error!(
                "the disk of {} is almost full; releasing the reserved space so that data can be deleted",
                self.dir.display()
            );
            return File::options().write(true).open(&self.ballast)?.set_len(0);
        }
        let file = File::create(&self.ballast)?;
        let filled = fallocate(&file, FallocateFlags::empty(), 0, BALLAST_BYTES as i64);
        if filled.is_err() {
            // A file system without reservations: then there is no ballast.
            fs::remove_file(&self.ballast)?;
        }
        Ok(())
    }

    /// Whether a state of this size needs the alarm; `alarmed` says that it is raised already.
    pub fn is_exceeded(&self, state_bytes: u64, alarmed: bool) -> bool {
        state_bytes >= self.bytes - if alarmed { self.bytes / 100 * HYSTERESIS_PERCENT } else { 0 }
    }

    /// Whether the disk was nearly full at the last [`Self::check_disk`].
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Whether the ballast was released and has not been created again.
    pub fn has_released_ballast(&self) -> bool {
        fs::metadata(&self.ballast).is_ok_and(|file| file.len() == 0)
    }

    /// Measures the disk, and creates or releases the ballast.
    pub fn check_disk(&self) -> io::Result<()> {
        let space = self.space()?;
        let decision = decide(self.bytes, space, self.is_low());
        let (dir, mib) = (self.dir.display(), space.free >> 20);
        match (self.low.swap(decision.low, Ordering::Relaxed), decision.low) {
            (false, true) => {
                tracing::error!("alarm LOWDISK: only {mib} MiB are free on the disk of {dir}; free some space")
            }
            (true, false) => tracing::info!("alarm LOWDISK has cleared: {mib} MiB are free on the disk of {dir}"),
            _ => {}
        }
        decision.ballast.map_or(Ok(()), |wanted| self.weigh(wanted))
    }
}

/// Whether the store in `dir` ended with `error` because its disk is full. Then it can run again once [`make_room`] holds.
pub fn is_disk_full(error: &Error, dir: &Path) -> bool {
    let reported = names_os_error(&error.to_string(), &[Errno::ENOSPC, Errno::EDQUOT]);
    let is_full = || Quota::new(0, dir).space().is_ok_and(|space| space.free < 1 << 20);
    reported || (matches!(error, Error::Stopped(_)) && is_full())
}

/// Releases the ballast of the stopped store in `dir` if the space is needed. Returns whether there is room to start it.
pub fn make_room(dir: &Path) -> bool {
    // The first start may have failed before it created the directory.
    let Some(existing) = dir.ancestors().find(|path| path.exists()) else { return true };
    let quota = Quota { dir: existing.to_owned(), ..Quota::new(0, dir) };
    // If the disk cannot be measured, the start reports why.
    let has_room = || quota.space().map_or(true, |space| space.free >= REOPEN_BYTES);
    has_room() || (quota.space().is_ok_and(|space| space.ballast > 0) && quota.weigh(false).is_ok() && has_room())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn space(total: u64, free: u64, ballast: u64) -> Space {
        Space { total, free, ballast, released: 0 }
    }

    #[test]
    fn the_quota_and_a_twentieth_of_the_disk_are_kept() {
        let quota = Quota::new(2 * GIB as i64, Path::new("/"));
        assert!(!quota.is_exceeded(2 * GIB - 1, false) && quota.is_exceeded(2 * GIB, false));
        let low = |total, free| decide(2 * GIB, space(total * GIB, free * GIB, 1), false).low;
        assert!(!low(100, 5) && low(100, 4));
        // A twentieth of a large disk is more than the store could ever take.
        assert!(!low(4000, 9) && low(4000, 7));
    }

    #[test]
    fn an_alarm_clears_only_well_inside_the_limit() {
        let quota = Quota::new(1000, Path::new("/"));
        assert!(quota.is_exceeded(950, true) && !quota.is_exceeded(949, true));
        let still_low = |free| decide(2 * GIB, space(100 * GIB, free, 1), true).low;
        assert!(still_low(5 * GIB) && !still_low(6 * GIB));
        let full = Space { released: BALLAST_BYTES, ..space(GIB / 2, BALLAST_BYTES, 0) };
        assert!(decide(2 * GIB, full, true).low, "releasing the ballast does not clear it");
    }

    #[test]
    fn the_ballast_goes_last_and_comes_back_when_there_is_room() {
        let disk = 100 * GIB;
        assert_eq!(decide(2 * GIB, space(disk, 50 * GIB, 0), false).ballast, Some(true));
        assert_eq!(decide(2 * GIB, space(disk, 50 * GIB, BALLAST_BYTES), false).ballast, None);
        assert_eq!(decide(2 * GIB, space(disk, 4 * GIB, 0), false).ballast, None);
        assert_eq!(decide(2 * GIB, space(disk, GIB, BALLAST_BYTES), false).ballast, None);
        assert_eq!(decide(2 * GIB, space(disk, BALLAST_BYTES - 1, BALLAST_BYTES), false).ballast, Some(false));
        assert_eq!(decide(2 * GIB, space(GIB / 4, GIB / 8, 0), false).ballast, None);
    }

    #[test]
    fn the_ballast_takes_real_space() {
        let dir = tempfile::tempdir().unwrap();
        let quota = Quota::new(0, dir.path());
        quota.weigh(true).unwrap();
        assert_eq!(quota.space().unwrap().ballast, BALLAST_BYTES);
        quota.weigh(false).unwrap();
        assert_eq!(quota.space().unwrap().ballast, 0);
        assert!(Quota::new(0, dir.path()).has_released_ballast(), "a restart does not forget it");
    }
}
