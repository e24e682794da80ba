//! Whether the agent can write to the directories that it needs to start and finish Pods.
//!
//! Probes run on other threads, at most two at a time, so a frozen filesystem does not block the agent.
//! A full disk is no fault here: it causes `DiskPressure`.

use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::cause::{CauseType, Diagnosis};
use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

const INTERVAL: Duration = Duration::from_secs(10);
pub const TIMEOUT: Duration = Duration::from_secs(20);
/// A Job that writes a lot can delay a sync for long, and must not take the node out by that.
const SYNC_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FaultKind {
    ReadOnly,
    Failing,
    Unresponsive,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Fault {
    pub kind: FaultKind,
    path: PathBuf,
    detail: String,
    pub since: DateTime<Utc>,
}

impl Fault {
    pub fn of(path: &Path, error: &io::Error) -> Fault {
        let is_read_only = error.kind() == io::ErrorKind::ReadOnlyFilesystem;
        let kind = if is_read_only { FaultKind::ReadOnly } else { FaultKind::Failing };
        // `tempfile` appends a random name to some errors, and each new message is a write of the Node.
        let detail = error.raw_os_error().map_or_else(|| error.kind().to_string(), |_| error.to_string());
        Fault { kind, path: path.to_owned(), detail, since: Utc::now() }
    }

    pub fn unresponsive(path: &Path) -> Fault {
        let detail = format!("no response for over {} s", TIMEOUT.as_secs());
        Fault { kind: FaultKind::Unresponsive, path: path.to_owned(), detail, since: Utc::now() }
    }

    /// Of the Node's condition.
    pub fn reason(&self) -> &'static str {
        match self.kind {
            FaultKind::ReadOnly => "DiskReadOnly",
            FaultKind::Failing => "DiskFailing",
            FaultKind::Unresponsive => "DiskUnresponsive",
        }
    }

    pub fn message(&self) -> String {
        format!("cannot write to {}: {}", self.path.display(), self.detail)
    }

    pub fn diagnosis(&self) -> Diagnosis {
        Diagnosis::new(self.message(), CauseType::NodeDisk.named(self.path.to_string_lossy()))
    }

    /// How long a Pod that has started waits for the disk. A frozen one usually thaws, and has lost nothing.
    pub fn grace(&self) -> Duration {
        Duration::from_secs(if self.kind == FaultKind::Unresponsive { 300 } else { 10 })
    }
}

#[derive(Default)]
struct Faults {
    probe: Option<Fault>,
    renewal: Option<Fault>,
}

impl Faults {
    fn first(&self) -> Option<&Fault> {
        self.probe.as_ref().or(self.renewal.as_ref())
    }
}

/// The default probes nothing, for simulated nodes.
#[derive(Default)]
pub struct Disk {
    /// The first has the containers' records.
    directories: Arc<[PathBuf]>,
    faults: watch::Sender<Faults>,
    /// When the latest probe that has ended began.
    probed: watch::Sender<Option<Instant>>,
    wanted: Notify,
}

impl Disk {
    pub fn new(data: &Path, images: &Path) -> Disk {
        let inside = ["pods", "volumes", "files", "mounts", "network"].map(|name| data.join(name));
        let directories = inside.into_iter().chain([data.to_owned(), images.to_owned()]).collect();
        Disk { directories, ..Disk::default() }
    }

    pub fn is_simulated(&self) -> bool {
        self.directories.is_empty()
    }

    pub fn fault(&self) -> Option<Fault> {
        self.faults.borrow().first().cloned()
    }

    /// The result of a probe that began at most `max_age` ago. It takes up to [`TIMEOUT`].
    pub async fn check(&self, max_age: Duration) -> Option<Fault> {
        let now = Instant::now();
        let is_fresh = |began: &Option<Instant>| began.is_some_and(|began| began + max_age >= now);
        let is_known = self.is_simulated() || self.fault().is_some() || is_fresh(&self.probed.borrow());
        if !is_known {
            self.wanted.notify_one();
            let mut probed = self.probed.subscribe();
            tokio::select! {
                _ = probed.wait_for(is_fresh) => {}
                () = self.until(|fault| fault.is_some()) => {}
            }
        }
        self.fault()
    }

    pub async fn until(&self, holds: impl Fn(Option<&Fault>) -> bool) {
        self.faults.subscribe().wait_for(|faults| holds(faults.first())).await.expect("the sender is in self");
    }

    /// Waits while a write would block its thread.
    pub async fn responsive(&self) {
        self.until(|fault| fault.is_none_or(|fault| fault.kind != FaultKind::Unresponsive)).await;
    }

    /// Whether the fault keeps shims from recording exits.
    pub fn affects_records(&self, fault: &Fault) -> bool {
        self.directories.first() == Some(&fault.path)
    }

    /// Takes the result of writing a Lease renewal for the shims, which start no container without it.
    pub fn note_renewal(&self, fault: Option<Fault>) {
        self.faults.send_if_modified(|faults| replace(&mut faults.renewal, fault));
    }

    /// Probes forever. Only the periodic probes sync, and so only they can end a fault. No start waits for their sync.
    pub async fn run(&self) {
        let periodic = async {
            while !self.is_simulated() {
                self.probe(false).await;
                self.probe(true).await;
                tokio::time::sleep(INTERVAL).await;
            }
        };
        let on_demand = async {
            while !self.is_simulated() {
                self.wanted.notified().await;
                self.probe(false).await;
            }
        };
        tokio::join!(periodic, on_demand);
    }

    async fn probe(&self, syncs: bool) {
        let began = Instant::now();
        let current = Arc::new(Mutex::new(self.directories[0].clone()));
        let mut probe = threads::blocking({
            let directories = self.directories.clone();
            let current = current.clone();
            move || find_fault(&directories, syncs, &current)
        });
        let note = |fault| self.faults.send_if_modified(|faults| replace(&mut faults.probe, fault));
        let result = match timeout(if syncs { SYNC_TIMEOUT } else { TIMEOUT }, &mut probe).await {
            Ok(result) => result,
            Err(_) => {
                note(Some(Fault::unresponsive(&current.lock())));
                probe.await
            }
        };
        // It is cancelled when the process ends.
        let fault = result.unwrap_or_default();
        if syncs || fault.is_some() {
            note(fault);
        }
        self.probed.send_modify(|latest| *latest = Some(began).max(*latest));
    }
}

/// Keeps the time at which the trouble began. Returns whether anything has changed.
fn replace(known: &mut Option<Fault>, new: Option<Fault>) -> bool {
    let new = new.map(|new| Fault { since: known.as_ref().map_or(new.since, |known| known.since), ..new });
    std::mem::replace(known, new) != *known
}

/// Blocking. `current` shows where.
fn find_fault(directories: &[PathBuf], syncs: bool, current: &Mutex<PathBuf>) -> Option<Fault> {
    let mut synced_devices = Vec::new();
    let mut write = |directory: &Path| -> io::Result<()> {
        // It has no name, so it is not taken for a Pod, and a crash leaves nothing.
        let mut file = tempfile::tempfile_in(directory)?;
        let device = file.metadata()?.dev();
        if syncs && !synced_devices.contains(&device) {
            synced_devices.push(device);
            file.write_all(b"probe")?;
            file.sync_data()?;
        }
        Ok(())
    };
    directories.iter().find_map(|directory| {
        current.lock().clone_from(directory);
        write(directory).err().filter(is_fault).map(|error| Fault::of(directory, &error))
    })
}

/// Some directories are created at their first use.
fn is_fault(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::NotFound && !is_shortage(error)
}

/// A Job can cause any of these.
pub fn is_shortage(error: &io::Error) -> bool {
    use io::ErrorKind::{OutOfMemory, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | OutOfMemory)
        || matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_fault_names_its_directory_and_ends_with_the_repair() {
        let data = tempfile::tempdir().unwrap();
        let images = data.path().join("images");
        let disk = Disk::new(data.path(), &images);
        std::fs::write(&images, "not a directory").unwrap();
        disk.probe(true).await;
        let fault = disk.fault().unwrap();
        assert_eq!((fault.reason(), &fault.path), ("DiskFailing", &images));
        assert!(!disk.affects_records(&fault));
        disk.probe(true).await;
        assert_eq!(disk.fault(), Some(fault), "an unchanged fault causes no write of the Node");
        std::fs::remove_file(&images).unwrap();
        disk.probe(true).await;
        assert_eq!(disk.fault(), None);
        assert_eq!(std::fs::read_dir(data.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_shortage_is_no_fault() {
        let codes = [libc::EROFS, libc::EIO, libc::ENOSPC, libc::EDQUOT, libc::ENFILE];
        assert_eq!(codes.map(|code| is_fault(&io::Error::from_raw_os_error(code))), [true, true, false, false, false]);
    }
}
