//! Directories that are being written or removed. Removal is a `rename` for the caller, and is finished in the background.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use images::tree;
use nix::mount::{MntFlags, umount2};
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

/// In a volume's directory: what containers see. It is the only place where something is mounted.
pub const ROOT: &str = "root.d";

pub struct Scratch {
    drafts: PathBuf,
    trash: PathBuf,
    emptying: Mutex<()>,
    pub discarded: Notify,
}

/// A directory that is discarded on drop, unless it has been renamed.
pub struct Draft {
    pub path: PathBuf,
    scratch: Arc<Scratch>,
}

impl Scratch {
    /// Discards the drafts of an earlier agent.
    pub fn open(directory: &Path) -> Arc<Scratch> {
        let (drafts, trash) = (directory.join("drafts"), directory.join("trash"));
        let scratch = Arc::new(Scratch { drafts, trash, emptying: Mutex::default(), discarded: Notify::new() });
        children(&scratch.drafts).into_iter().for_each(|path| drop(Draft { path, scratch: scratch.clone() }));
        scratch
    }

    pub fn draft(self: &Arc<Self>) -> io::Result<Draft> {
        let path = self.drafts.join(Uuid::new_v4().to_string());
        // The trash must exist before the disk is full.
        create_private(&self.trash).and_then(|()| create_private(&path))?;
        Ok(Draft { path, scratch: self.clone() })
    }

    /// Does nothing if the directory is missing.
    pub fn discard(&self, directory: &Path) -> io::Result<()> {
        if directory.try_exists()? {
            move_to(directory, &self.trash.join(Uuid::new_v4().to_string()))?;
            self.discarded.notify_one();
        }
        Ok(())
    }

    /// Blocking.
    pub fn empty_trash(&self) {
        let _emptying = self.emptying.lock();
        for directory in children(&self.trash) {
            unmount(&directory);
            if let Err(error) = tree::remove(&directory) {
                tracing::warn!(path = %directory.display(), %error, "cannot remove files that are no longer used");
            }
        }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if let Err(error) = self.scratch.discard(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot discard temporary files");
        }
    }
}

/// Detaches the overlay of a volume's directory, or those of a Pod's directory. Blocking.
pub fn unmount(directory: &Path) {
    for volume in subdirectories(directory).into_iter().chain([directory.to_owned()]) {
        // Most are not mounted. One that stays mounted makes its removal fail.
        let _ = umount2(&volume.join(ROOT), MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW);
    }
}

/// Renames, and creates the target's parent if necessary.
pub fn move_to(source: &Path, target: &Path) -> io::Result<()> {
    create_private(atomic_file::parent(target)).and_then(|()| fs::rename(source, target))
}

pub fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Empty if the directory cannot be read.
pub fn children(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

pub fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    children(directory).into_iter().filter(|path| path.symlink_metadata().is_ok_and(|about| about.is_dir())).collect()
}

pub async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    threads::blocking(work).await.expect("file operations do not panic")
}
