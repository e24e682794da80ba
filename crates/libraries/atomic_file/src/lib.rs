//! Atomic file writes: a reader sees the old contents or the new ones, never a part.
//!
//! A symbolic link at the target is replaced, not followed. The shim links this crate, so it has no dependencies.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The mode of [`File::create`]. The umask applies to every mode.
pub const DEFAULT_MODE: u32 = 0o666;
const UNIQUE_PREFIX: &str = ".raftsman-new-";
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The file and its directory are fsynced, so the write survives a power loss.
    Synced,
    /// No fsync. After a power loss the file may be old or empty.
    Unsynced,
}

/// Replaces a file that has one writer at a time, through `PATH.new`. The next write removes what a crash has left.
pub fn write_atomic(path: &Path, contents: impl AsRef<[u8]>, mode: u32, durability: Durability) -> io::Result<()> {
    TempFile::at(path.with_added_extension("new"), mode)?.replace(path, contents.as_ref(), durability)
}

/// The steps of [`write_atomic`], for callers that need another temporary name or set an owner. Dropping it removes the file.
pub struct TempFile {
    pub file: File,
    path: PathBuf,
    is_renamed: bool,
}

impl TempFile {
    /// A leftover at `path` is unlinked, not reused: it may have another mode, or be open in another process.
    pub fn at(path: PathBuf, mode: u32) -> io::Result<TempFile> {
        let create = || File::options().write(true).create_new(true).mode(mode).open(&path);
        let file = match create() {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => fs::remove_file(&path).and_then(|()| create()),
            created => created,
        }?;
        Ok(TempFile { file, path, is_renamed: false })
    }

    /// A hidden file with a random name beside `target`, for concurrent writers and for directories that belong to the user.
    /// Removes such files that crashes left there more than an hour ago.
    pub fn unique(target: &Path, mode: u32) -> io::Result<TempFile> {
        let directory = parent(target);
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
            if entry.file_name().to_string_lossy().starts_with(UNIQUE_PREFIX) && age() > Some(ABANDONED_AFTER) {
                fs::remove_file(entry.path()).ok();
            }
        }
        TempFile::at(directory.join(format!("{UNIQUE_PREFIX}{:016x}", RandomState::new().hash_one(()))), mode)
    }

    /// Writes `contents` and renames the file to `target`.
    pub fn replace(mut self, target: &Path, contents: &[u8], durability: Durability) -> io::Result<()> {
        self.file.write_all(contents)?;
        if durability == Durability::Unsynced {
            return self.rename(target);
        }
        self.file.sync_all()?;
        self.rename(target).and_then(|()| sync_parent(target))
    }

    /// Like a synced [`TempFile::replace`], but fails with `AlreadyExists` if `target` exists.
    pub fn create_new(mut self, target: &Path, contents: &[u8]) -> io::Result<()> {
        self.file.write_all(contents)?;
        self.file.sync_all()?;
        match fs::hard_link(&self.path, target) {
            // FAT, as on a USB drive, has no hard links.
            Err(error) if error.kind() != ErrorKind::AlreadyExists => self.rename(target)?,
            linked => linked.map(|()| drop(self))?,
        }
        sync_parent(target)
    }

    fn rename(mut self, target: &Path) -> io::Result<()> {
        fs::rename(&self.path, target).map(|()| self.is_renamed = true)
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            fs::remove_file(&self.path).ok();
        }
    }
}

/// Makes the creations, renames and deletions in a directory durable.
pub fn sync_dir(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Tolerates what cannot be synced at all: a write-only directory, or a file system without fsync for directories.
fn sync_parent(path: &Path) -> io::Result<()> {
    match sync_dir(parent(path)) {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => Ok(()),
        synced => synced,
    }
}

/// The directory of `path`; `.` for a bare file name.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn a_write_follows_no_link_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let [path, leftover, other] = ["a.key", "a.key.new", "other"].map(|name| dir.path().join(name));
        fs::write(&other, "other").unwrap();
        symlink(&other, &path).and(symlink(&other, &leftover)).unwrap();
        write_atomic(&path, "secret", 0o600, Durability::Synced).unwrap();
        assert_eq!([&path, &other].map(|path| fs::read_to_string(path).unwrap()), ["secret", "other"]);
        assert_eq!(path.symlink_metadata().unwrap().mode() & 0o777, 0o600);
        fs::remove_file(&other).and(fs::create_dir(&other)).unwrap();
        write_atomic(&other, "", 0o600, Durability::Unsynced).unwrap_err();
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 2);
    }

    #[test]
    fn the_first_concurrent_creator_wins_and_only_abandoned_files_are_swept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        for old in [".raftsman-new-0", "key.new"] {
            File::create(dir.path().join(old)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        let [first, second] = [(); 2].map(|()| TempFile::unique(&path, 0o600).unwrap());
        first.create_new(&path, b"first").unwrap();
        assert_eq!(second.create_new(&path, b"second").unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert!(dir.path().join("key.new").exists() && fs::read_dir(&dir).unwrap().count() == 2);
    }
}
