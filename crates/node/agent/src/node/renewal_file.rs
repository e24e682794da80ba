//! Passes each Lease renewal on to the shims and the workers, whatever state the disk is in.

use std::io;
use std::path::Path;
use std::time::Duration;

use shim::renewal::Renewal;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::disk::{self, Disk, Fault};
use crate::silence::Renewals;

/// How long a write may hold up the heartbeat at first.
const WRITE_WITHIN: Duration = Duration::from_secs(5);
/// A write that hangs this long stops the heartbeat. Workers may hang too, and only the node's loss gets their Pods replaced.
const GIVE_UP_AFTER: Duration = Duration::from_secs(90);

pub struct RenewalFile<'a> {
    path: &'a Path,
    renewals: &'a Renewals,
    disk: &'a Disk,
    hanging: Option<Write>,
}

struct Write {
    began: Instant,
    task: JoinHandle<io::Result<()>>,
}

impl<'a> RenewalFile<'a> {
    pub fn new(path: &'a Path, renewals: &'a Renewals, disk: &'a Disk) -> RenewalFile<'a> {
        RenewalFile { path, renewals, disk, hanging: None }
    }

    /// The shims learn of it first, because a container that starts by it must find it. If they cannot, they stop their
    /// containers early, which is safe. The workers still need it to give up and finish Pods.
    pub async fn record(&mut self, sent_ns: u64) {
        let renewal = self.renewals.next(sent_ns);
        match self.write(renewal).await {
            Some(Err(error)) if disk::is_shortage(&error) => {
                tracing::error!(%error, "cannot record the lease renewal for the shims; they will stop their containers");
            }
            Some(result) => self.disk.note_renewal(result.err().map(|error| Fault::of(self.path, &error))),
            None if self.hanging.as_ref().is_some_and(|write| write.began.elapsed() >= disk::TIMEOUT) => {
                self.disk.note_renewal(Some(Fault::unresponsive(self.path)));
            }
            None => {}
        }
        self.renewals.renewed(renewal);
    }

    /// `None`: this write or an earlier one hangs.
    async fn write(&mut self, renewal: Renewal) -> Option<io::Result<()>> {
        if self.disk.is_simulated() {
            return Some(renewal.write(self.path));
        }
        if let Some(earlier) = self.hanging.as_mut().filter(|write| !write.task.is_finished()) {
            if earlier.began.elapsed() < GIVE_UP_AFTER {
                return None;
            }
            tracing::error!(path = %self.path.display(), "the Lease is not renewed until the disk responds");
            // The next write replaces its result.
            let _ = (&mut earlier.task).await;
        }
        let path = self.path.to_owned();
        let task = threads::blocking(move || renewal.write(&path));
        let write = self.hanging.insert(Write { began: Instant::now(), task });
        let result = timeout_at(write.began + WRITE_WITHIN, &mut write.task).await.ok()?;
        self.hanging = None;
        result.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_renewal_that_cannot_be_written_is_a_fault_but_reaches_the_workers() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("missing/lease");
        let disk = Disk::default();
        let renewals = Renewals::default();
        let mut file = RenewalFile::new(&path, &renewals, &disk);
        let sent = shim::clock::boot_ns();
        file.record(sent).await;
        assert!(disk.fault().unwrap().message().contains("missing/lease"));
        assert_eq!(renewals.standing().tenure(), sent);
        std::fs::create_dir(data.path().join("missing")).unwrap();
        file.record(sent + 1).await;
        assert_eq!(disk.fault(), None);
        assert_eq!(Renewal::read(&path), Some(Renewal { sent_ns: sent + 1, tenure: sent }));
    }
}
