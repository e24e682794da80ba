//! Whether this server can store files and archived logs on its disks.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::findings::disks::{Content, warning_bytes};
use apiserver_files::blobs::Space;
use apiserver_files::files::Files;
use apiserver_files::log_archive::LogArchive;
use proto::raftsman_v1 as wire;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(5);
/// A directory that takes longer to create an empty file and tell its free space counts as hung.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

/// It omits the free space, with which the server's record would change all the time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LowDisk {
    content: String,
    directory: String,
    floor_bytes: u64,
    full: bool,
}

impl LowDisk {
    fn of(content: Content, space: &Space) -> Option<LowDisk> {
        (space.free_bytes < warning_bytes(space.floor_bytes)).then(|| LowDisk {
            content: content.name().to_owned(),
            directory: space.directory.display().to_string(),
            floor_bytes: space.floor_bytes,
            full: space.free_bytes < space.floor_bytes,
        })
    }

    fn unwritable(content: Content, directory: &Path) -> LowDisk {
        let (content, directory) = (content.name().to_owned(), directory.display().to_string());
        LowDisk { content, directory, floor_bytes: 0, full: true }
    }
}

impl From<LowDisk> for wire::LowDisk {
    fn from(LowDisk { content, directory, floor_bytes, full }: LowDisk) -> Self {
        wire::LowDisk { content, directory, floor_bytes, full }
    }
}

/// The stores that may be on this server's disks.
#[derive(Clone)]
pub(crate) struct Disks {
    pub files: Arc<Files>,
    pub logs: Arc<LogArchive>,
}

impl Disks {
    /// Passes each result to `report`, until it is dropped.
    pub(super) async fn follow(&self, report: impl Fn(Vec<LowDisk>)) {
        loop {
            let mut low = Vec::new();
            for (content, directory) in
                [(Content::Files, self.files.directory()), (Content::Logs, self.logs.directory())]
            {
                let Some(directory) = directory else { continue };
                let (disks, path) = (self.clone(), directory.to_owned());
                let mut probe = threads::blocking(move || disks.probe(content, &path));
                let result = match timeout(PROBE_TIMEOUT, &mut probe).await {
                    Ok(result) => result,
                    // Each further attempt would block another thread.
                    Err(_) => {
                        report(low.iter().cloned().chain([LowDisk::unwritable(content, directory)]).collect());
                        probe.await
                    }
                };
                low.extend(result.unwrap_or_default());
            }
            report(low);
            sleep(INTERVAL).await;
        }
    }

    /// Blocking. On a network file system, even the free space can take forever.
    fn probe(&self, content: Content, directory: &Path) -> Option<LowDisk> {
        if !is_writable(directory) {
            return Some(LowDisk::unwritable(content, directory));
        }
        let space = match content {
            Content::Files => self.files.space(),
            Content::Logs => self.logs.space(),
        };
        LowDisk::of(content, &space?)
    }
}

/// Creates an unnamed file, because an ext4 that has aborted after errors keeps the mount flag `rw`. The directory itself is
/// created at its first use.
fn is_writable(directory: &Path) -> bool {
    let mut attempts = directory.ancestors().map(tempfile::tempfile_in);
    let attempt = attempts.find(|attempt| !attempt.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound));
    !attempt.is_some_and(|attempt| attempt.is_err_and(|error| is_fault(&error)))
}

/// A lack of space has its own finding.
fn is_fault(error: &io::Error) -> bool {
    error.kind() == ErrorKind::ReadOnlyFilesystem || error.raw_os_error() == Some(nix::libc::EIO)
}
