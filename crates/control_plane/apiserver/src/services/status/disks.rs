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
/// A directory that takes longer to create an empty file counts as hung.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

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
    fn of(content: Content, space: &Space, is_writable: bool) -> Option<LowDisk> {
        (!is_writable || space.free_bytes < warning_bytes(space.floor_bytes)).then(|| LowDisk {
            content: content.name().to_owned(),
            directory: space.directory.display().to_string(),
            floor_bytes: if is_writable { space.floor_bytes } else { 0 },
            full: !is_writable || space.free_bytes < space.floor_bytes,
        })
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
            let disks = self.clone();
            let spaces = threads::blocking(move || disks.spaces()).await.unwrap_or_default();
            let mut low = Vec::new();
            for (content, space) in spaces {
                let directory = space.directory.clone();
                let mut write = threads::blocking(move || is_writable(&directory));
                let result = match timeout(WRITE_TIMEOUT, &mut write).await {
                    Ok(result) => result,
                    // Each further attempt would block another thread.
                    Err(_) => {
                        report(low.iter().cloned().chain(LowDisk::of(content, &space, false)).collect());
                        write.await
                    }
                };
                low.extend(LowDisk::of(content, &space, result.unwrap_or(true)));
            }
            report(low);
            sleep(INTERVAL).await;
        }
    }

    fn spaces(&self) -> Vec<(Content, Space)> {
        let files = self.files.space().map(|space| (Content::Files, space));
        files.into_iter().chain(self.logs.space().map(|space| (Content::Logs, space))).collect()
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
