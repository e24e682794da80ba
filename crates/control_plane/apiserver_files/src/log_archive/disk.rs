//! The free space that the logs leave. On the disk of the files, they stop above the floor of those, and give way to them.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use container_log::packed::UPLOAD_BYTES_MAX;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::sources::LogArchive;
use super::store::Store;

const INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// So that small results need not wait for logs to be deleted.
const HEADROOM_BYTES: u64 = 32 << 20;

#[derive(Default)]
pub(super) struct FilesFloor {
    /// What logs leave free for the files. 0 if those are elsewhere, or would have no room even without any logs.
    bytes: AtomicU64,
    /// Held by the thread that examines the directory of files, so that a hung mount blocks only one.
    probe: Arc<Mutex<()>>,
}

/// `available`: the free space and the logs together.
fn floor_for_logs(files_floor: u64, available: u64) -> u64 {
    if available >= files_floor { files_floor.saturating_add(HEADROOM_BYTES) } else { 0 }
}

/// The file system of a directory that may not exist yet.
fn device(directory: &Path) -> Option<u64> {
    directory.ancestors().find_map(|path| path.metadata().ok()).map(|metadata| metadata.dev())
}

/// Follows the floor of the files, and wakes the retention when they need room. Never returns.
pub(super) async fn run(archive: &LogArchive, store: &Store) {
    loop {
        archive.measure_files_floor(store).await;
        if timeout(INTERVAL, archive.files.disk.is_wanted.notified()).await.is_ok() {
            store.is_full.notify_one();
        }
    }
}

impl LogArchive {
    /// The files may be on a mount that hangs. That is then not the disk of working logs.
    pub(super) async fn measure_files_floor(&self, store: &Store) {
        let Some(logs) = store.directory().map(Path::to_owned) else { return };
        let Ok(probe) = self.files_floor.probe.clone().try_lock_owned() else { return };
        let files = self.files.clone();
        let shared = threads::blocking(move || {
            let _probe = probe;
            files.space().filter(|space| device(&space.directory) == device(&logs))
        });
        let shared = timeout(PROBE_TIMEOUT, shared).await.ok().and_then(Result::ok).flatten();
        let log_bytes = store.bytes.load(Ordering::Relaxed);
        self.files.disk.log_bytes.store(shared.as_ref().map_or(0, |_| log_bytes), Ordering::Relaxed);
        let floor = shared.map_or(0, |space| floor_for_logs(space.floor_bytes, space.free_bytes + log_bytes));
        self.files_floor.bytes.store(floor, Ordering::Relaxed);
    }

    /// Why the disk cannot take `bytes` more.
    pub(super) fn disk_shortage(&self, bytes: u64) -> Option<String> {
        let mut space = self.space()?;
        let name = &self.config.name;
        if !space.fits(bytes) {
            let shortage = space.shortage(bytes);
            return Some(format!(
                "the disk of server {name} has less free space than --log-archive-min-free: {shortage}"
            ));
        }
        space.floor_bytes = self.files_floor.bytes.load(Ordering::Relaxed);
        (!space.fits(bytes)).then(|| {
            format!("server {name} would have less free space than --files-min-free: {}", space.shortage(bytes))
        })
    }

    /// What the disk lacks for another upload, and for the free space that the files have asked for.
    fn missing_bytes(&self, store: &Store) -> u64 {
        let Some(free) = store.free_bytes() else { return 0 };
        let floor = self.config.min_free_bytes.max(self.files_floor.bytes.load(Ordering::Relaxed));
        let for_logs = floor.saturating_add(UPLOAD_BYTES_MAX as u64).saturating_sub(free);
        let for_files = self.files.disk.wanted_bytes.load(Ordering::Relaxed).saturating_sub(free);
        // The logs may be enough for the files, although not for themselves.
        if for_files > 0 && for_logs >= store.bytes.load(Ordering::Relaxed) {
            for_files
        } else {
            for_logs.max(for_files)
        }
    }

    /// The part of the missing bytes that falls to the logs, after the files have evicted what nothing needs.
    pub(super) async fn share_shortage(&self, store: &Store) -> u64 {
        self.measure_files_floor(store).await;
        let missing = self.missing_bytes(store);
        // Files that still lack room ask again.
        self.files.disk.wanted_bytes.store(0, Ordering::Relaxed);
        if missing == 0 || self.files_floor.bytes.load(Ordering::Relaxed) == 0 {
            return missing;
        }
        missing.saturating_sub(Box::pin(self.files.give_way(missing)).await.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_spare_only_a_floor_that_files_could_reach() {
        assert_eq!([floor_for_logs(100, 100), floor_for_logs(100, 99)], [100 + HEADROOM_BYTES, 0]);
    }
}
