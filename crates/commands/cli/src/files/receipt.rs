//! What `job download` has written into a directory. Later downloads replace only that, and uploads skip it.
//!
//! `DIR/.raftsman-download/tasks/` has one receipt for each task. Its fields end with NUL: the generation, the bundle's digest,
//! then a stamp and a path for each entry.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use file_tree::Error;

pub const DIRECTORY: &str = ".raftsman-download";
pub const TASKS: &str = ".raftsman-download/tasks";
/// Exists if the directory was empty before its first download.
pub const DEDICATED: &str = ".raftsman-download/dedicated";
const DIRECTORY_STAMP: &str = "directory";
/// Precedes the stamp of a path that the user had before the download. It is never deleted, nor left out of an upload.
pub const FOREIGN: &str = "user ";

pub struct Receipt {
    /// The `resultsId`, and the layout.
    pub generation: String,
    pub digest: String,
    /// Stamps and relative paths, parents first.
    pub entries: Vec<(String, PathBuf)>,
}

/// Changes when a file is edited. Empty if nothing is there.
pub fn stamp(path: &Path) -> String {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => DIRECTORY_STAMP.to_owned(),
        Ok(metadata) => format!("{} {}.{}", metadata.len(), metadata.mtime(), metadata.mtime_nsec()),
        Err(_) => String::new(),
    }
}

/// Whether the path is still as the download left it.
pub fn is_unchanged(written: &str, path: &Path) -> bool {
    stamp(path) == written.trim_start_matches(FOREIGN)
}

impl Receipt {
    /// A damaged receipt counts as none: its files then are the user's own, which are not replaced.
    pub fn read(directory: &Path, task: &str) -> Option<Receipt> {
        let bytes = fs::read(directory.join(TASKS).join(task)).ok()?;
        let fields: Vec<&[u8]> = bytes.strip_suffix(b"\0")?.split(|byte| *byte == 0).collect();
        let ([[generation, digest], entries @ ..], []) = fields.as_chunks::<2>() else { return None };
        let text = |field: &[u8]| String::from_utf8_lossy(field).into_owned();
        let entries = entries
            .iter()
            .map(|[stamp, path]| Some((text(stamp), file_tree::relative_name(OsStr::from_bytes(path).as_ref()).ok()?)));
        Some(Receipt { generation: text(generation), digest: text(digest), entries: entries.collect::<Option<_>>()? })
    }

    pub fn all(directory: &Path) -> impl Iterator<Item = (String, Receipt)> {
        let tasks = file_tree::children(&directory.join(TASKS)).unwrap_or_default();
        let tasks = tasks.into_iter().filter_map(|task| task.into_string().ok());
        tasks.filter_map(|task| Receipt::read(directory, &task).map(|receipt| (task, receipt)))
    }

    pub fn write(&self, directory: &Path, task: &str) -> Result<(), Error> {
        let mut bytes = format!("{}\0{}\0", self.generation, self.digest).into_bytes();
        for (stamp, path) in &self.entries {
            bytes.extend([stamp.as_bytes(), b"\0", path.as_os_str().as_bytes(), b"\0"].concat());
        }
        let path = directory.join(TASKS).join(task);
        atomic_file::write_atomic(&path, bytes, 0o644, atomic_file::Durability::Unsynced).map_err(Error::writing(&path))
    }

    pub fn is_intact(&self, directory: &Path) -> bool {
        self.entries.iter().all(|(written, path)| is_unchanged(written, &directory.join(path)))
    }

    /// Deletes the files that it has created and that are not edited, then itself, and returns their number. `directory` must be
    /// canonical. Directories stay if they hold anything else.
    pub fn remove(self, directory: &Path, task: &str) -> Result<usize, Error> {
        let mut removed = 0;
        for (written, path) in self.entries.iter().rev() {
            let path = directory.join(path);
            let is_direct = path.parent().is_some_and(|parent| parent.canonicalize().is_ok_and(|real| real == parent));
            match stamp(&path).as_str() {
                now if now != written || !is_direct => {}
                DIRECTORY_STAMP => drop(fs::remove_dir(&path)),
                _ => removed += fs::remove_file(&path).map(|()| 1).map_err(Error::writing(&path))?,
            }
        }
        let path = directory.join(TASKS).join(task);
        fs::remove_file(&path).map(|()| removed).map_err(Error::writing(&path))
    }
}

pub fn holds_only_results(directory: &Path) -> bool {
    directory.join(DEDICATED).exists()
}

/// The files in `directory` that are still as a download wrote them.
pub fn downloaded_files(directory: &Path) -> impl Iterator<Item = PathBuf> {
    Receipt::all(directory).flat_map(|(_, receipt)| receipt.entries).filter_map(|(written, path)| {
        Some(directory.join(path)).filter(|path| written != DIRECTORY_STAMP && stamp(path) == written)
    })
}
