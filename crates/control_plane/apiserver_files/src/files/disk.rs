//! Makes room on this server's disk. Bundles that nothing needs go first, and then the logs that share the disk. Nothing goes
//! unless that ends the shortage.

use std::collections::{BTreeSet, HashMap};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, PREFIX};
use apiserver_core::storage::records;
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use super::deletion::Cause;
use super::objects::Objects;
use super::old;
use super::service::{Files, namespaces};
use super::victims::{Candidate, by_namespace};

/// A search reads every record, so its result is reused for this long, and for ten times as long as it took.
const REUSE_TIME: Duration = Duration::from_secs(2);

/// What the files and the log archive of one server tell each other.
#[derive(Default)]
pub struct SharedDisk {
    /// The size of the logs, if they are on the same disk.
    pub log_bytes: AtomicU64,
    /// The free space that the logs are asked to make, once.
    pub wanted_bytes: AtomicU64,
    pub is_wanted: Notify,
    /// What this server has failed to copy. A server that could never hold all files must not evict them for the others.
    pub(super) backlog_bytes: AtomicU64,
    last_search: Mutex<Option<Search>>,
}

struct Search {
    valid_until: Instant,
    missing: u64,
    freed: u64,
}

/// Counts what removing directories frees. A file with a link elsewhere, as in a backup, frees nothing.
#[derive(Default)]
struct Meter {
    /// By inode, the links that have yet to be seen.
    links: HashMap<u64, u64>,
    bytes: u64,
}

impl Meter {
    /// Returns the inodes of the directory. Blocking.
    fn add(&mut self, directory: &Path) -> Vec<u64> {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        let mut inodes = Vec::new();
        for file in entries.filter_map(|entry| entry.metadata().ok()) {
            let links = self.links.entry(file.ino()).or_insert(file.nlink());
            *links = links.saturating_sub(1);
            if *links == 0 {
                self.bytes += file.blocks() * 512;
            }
            inodes.push(file.ino());
        }
        inodes
    }

    fn frees_any(&self, inodes: &[u64]) -> bool {
        inodes.iter().any(|inode| self.links[inode] == 0)
    }
}

/// The positions of the `candidates` that go, and what they free together with the `deleted` directories. Blocking.
fn choose(deleted: &[PathBuf], candidates: &[PathBuf], missing: u64, log_bytes: u64) -> (Vec<usize>, u64) {
    let mut meter = Meter::default();
    for directory in deleted {
        meter.add(directory);
    }
    let pending = meter.bytes;
    let mut seen = Vec::new();
    for directory in candidates {
        if meter.bytes >= missing {
            break;
        }
        seen.push(meter.add(directory));
    }
    let chosen = (0..seen.len()).filter(|position| meter.frees_any(&seen[*position])).collect();
    let needs_both = pending + log_bytes < missing && meter.bytes + log_bytes >= missing;
    if meter.bytes >= missing || needs_both { (chosen, meter.bytes) } else { (Vec::new(), pending) }
}

impl Files {
    /// Turns a full disk into a reason to try again, if room for `bytes` more is being made.
    pub(super) async fn relieve<T>(&self, bytes: u64, outcome: Result<T, StatusError>) -> Result<T, StatusError> {
        let full = match outcome {
            Err(error) if error.reason() == api::files::FULL => error,
            outcome => return outcome,
        };
        let Some(space) = self.space().filter(|space| !space.fits(bytes)) else { return Err(full) };
        let disk = &self.disk;
        let wanted = space.floor_bytes.saturating_add(bytes).saturating_add(disk.backlog_bytes.load(Ordering::Relaxed));
        let missing = wanted - space.free_bytes;
        let freed = Box::pin(self.search(missing)).await?;
        if freed + disk.log_bytes.load(Ordering::Relaxed) < missing {
            return Err(full);
        }
        if freed < missing {
            disk.wanted_bytes.fetch_max(wanted, Ordering::Relaxed);
            disk.is_wanted.notify_one();
        }
        let message = format!("{}; the server is making room", full.message());
        Err(status::service_unavailable(message).caused_by(api::files::FULL))
    }

    /// For the logs on the same disk: evicts bundles, and returns how much of the `missing` bytes that will free.
    pub(crate) async fn give_way(&self, missing: u64) -> Result<u64, StatusError> {
        let backlog = self.disk.backlog_bytes.load(Ordering::Relaxed);
        Ok(self.search(missing.saturating_add(backlog)).await?.saturating_sub(backlog))
    }

    async fn search(&self, missing: u64) -> Result<u64, StatusError> {
        let mut last = self.disk.last_search.lock().await;
        let started = Instant::now();
        // A smaller shortage may have a remedy that a larger one lacks.
        let applies = |last: &&Search| started < last.valid_until && (missing >= last.missing || last.freed >= missing);
        if let Some(last) = last.as_ref().filter(applies) {
            return Ok(last.freed);
        }
        let freed = self.evict_from_disk(self.own_objects()?, missing).await?;
        *last = Some(Search { valid_until: Instant::now() + REUSE_TIME + started.elapsed() * 10, missing, freed });
        Ok(freed)
    }

    async fn evict_from_disk(&self, objects: &Objects, missing: u64) -> Result<u64, StatusError> {
        let _alone = self.evicting.lock().await;
        // Before the records are read, because a directory is written only after its record.
        let recorded = objects.recorded.lock().clone();
        self.handles.caches.consistent().await?;
        let among = namespaces(&self.handles);
        let mut candidates = self.candidates(&among, "").await?;
        candidates.retain(|(rank, _)| rank.is_unneeded());
        let records = threads::in_place(|| records::list::<Bundle>(&self.handles.caches, PREFIX));
        let live: BTreeSet<String> = records.into_iter().map(|record| record.value.directory).collect();
        let Some(root) = objects.path()? else { return Ok(0) };
        // The mirror is about to remove them, also if another server has evicted them.
        let deleted: Vec<PathBuf> = recorded.difference(&live).map(|directory| root.join(directory)).collect();
        let paths: Vec<PathBuf> = candidates.iter().map(|(_, record)| root.join(&record.value.directory)).collect();
        let log_bytes = self.disk.log_bytes.load(Ordering::Relaxed);
        let choice = threads::blocking(move || choose(&deleted, &paths, missing, log_bytes));
        let (chosen, freed) = choice.await.map_err(status::internal_error)?;
        let victims: Vec<Candidate> = chosen.into_iter().map(|position| candidates[position].clone()).collect();
        let victims = old::with_whole_jobs(victims, &candidates);
        let mut due = by_namespace(&victims);
        for namespace in &among {
            let own = due.remove(namespace.uid.as_str()).unwrap_or_default();
            self.delete_records(namespace, own, Cause::Evicted).await?;
        }
        Ok(freed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 64 << 10;

    #[test]
    fn bundles_go_only_if_that_ends_the_shortage() {
        let root = tempfile::tempdir().unwrap();
        let [deleted, a, absent, b, pinned] =
            ["deleted", "a", "absent", "b", "pinned"].map(|name| root.path().join(name));
        for directory in [&deleted, &a, &b, &pinned] {
            std::fs::create_dir(directory).unwrap();
            std::fs::write(directory.join("chunk"), vec![1; SIZE as usize]).unwrap();
        }
        std::fs::hard_link(pinned.join("chunk"), root.path().join("backup")).unwrap();
        let candidates = [a, absent, b, pinned];
        for (missing, logs, expected, freed) in [
            (1, 0, vec![], 1),
            (2, 9, vec![0], 2),
            (3, 0, vec![0, 2], 3),
            (4, 0, vec![], 1),
            (4, 3, vec![], 1),
            (4, 1, vec![0, 2], 3),
        ] {
            let choice = choose(std::slice::from_ref(&deleted), &candidates, missing * SIZE, logs * SIZE);
            assert_eq!(choice, (expected, freed * SIZE), "{missing} {logs}");
        }
    }
}
