//! A temporary directory on the file system of a data directory that may not exist yet.

use std::io;
use std::path::{Path, PathBuf};

use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use tempfile::TempDir;

/// Removed when it is dropped. Until then signals wait, so that Ctrl-C leaves nothing behind.
pub struct Scratch {
    // Declared before the signals, and so dropped before them.
    directory: TempDir,
    _signals: BlockedSignals,
}

impl Scratch {
    pub fn create(data_dir: &Path) -> io::Result<Scratch> {
        let blocked = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]);
        let signals = BlockedSignals { before: blocked.thread_swap_mask(SigmaskHow::SIG_BLOCK)? };
        let directory = tempfile::Builder::new().prefix(".raftsman-doctor-").tempdir_in(nearest_existing(data_dir));
        // The kind alone, because tempfile adds the random name to its message.
        Ok(Scratch { directory: directory.map_err(|error| error.kind())?, _signals: signals })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

struct BlockedSignals {
    before: SigSet,
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        // It fails only for an invalid mask.
        let _restored = self.before.thread_set_mask();
    }
}

/// `path` itself, or the ancestor in which the daemon would create it.
pub fn nearest_existing(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    path.ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok()).unwrap_or(&path).to_owned()
}
