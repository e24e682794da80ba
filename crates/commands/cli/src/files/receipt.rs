//! What `job download` has written into a directory. Later downloads replace only that, and uploads skip it.
//!
//! `DIR/.raftsman-download/tasks/` has one receipt for each task. Its fields end with NUL: the generation; the digest, Pod and
//! Job, separated by spaces; then a stamp and a path for each entry.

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

#[derive(Clone)]
pub struct Receipt {
    /// The `resultsId`, and the layout.
    pub generation: String,
    pub digest: String,
    /// This and the next are empty in the receipts of older releases.
    pub pod: String,
    /// The Job or CronJob, as the user has named it.
    pub job: String,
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
        let ([[generation, origin], entries @ ..], []) = fields.as_chunks::<2>() else { return None };
        let text = |field: &[u8]| String::from_utf8_lossy(field).into_owned();
        let entries = entries
            .iter()
            .map(|[stamp, path]| Some((text(stamp), file_tree::relative_name(OsStr::from_bytes(path).as_ref()).ok()?)));
        let mut words = origin.split(|byte| *byte == b' ').map(text);
        let [digest, pod, job] = std::array::from_fn(|_| words.next().unwrap_or_default());
        Some(Receipt { generation: text(generation), digest, pod, job, entries: entries.collect::<Option<_>>()? })
    }

    pub fn all(directory: &Path) -> impl Iterator<Item = (String, Receipt)> {
        let tasks = file_tree::children(&directory.join(TASKS)).unwrap_or_default();
        let tasks = tasks.into_iter().filter_map(|task| task.into_string().ok());
        tasks.filter_map(|task| Receipt::read(directory, &task).map(|receipt| (task, receipt)))
    }

    pub fn write(&self, directory: &Path, task: &str) -> Result<(), Error> {
        let mut bytes = format!("{}\0{} {} {}\0", self.generation, self.digest, self.pod, self.job).into_bytes();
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
            match stamp(&path).as_str() {
                now if now != written || !is_direct(&path) => {}
                DIRECTORY_STAMP => drop(fs::remove_dir(&path)),
                _ => removed += fs::remove_file(&path).map(|()| 1).map_err(Error::writing(&path))?,
            }
        }
        let path = directory.join(TASKS).join(task);
        fs::remove_file(&path).map(|()| removed).map_err(Error::writing(&path))
    }

    /// Moves what it has created under `from`, edited or not, to the new directory `to`. Returns the receipt for that.
    pub fn relocate(&self, directory: &Path, from: &Path, to: &Path) -> Result<Receipt, Error> {
        let (mut entries, mut times) = (Vec::new(), Vec::new());
        for (written, name) in self.entries.iter().filter(|(written, _)| !written.starts_with(FOREIGN)) {
            let path = directory.join(name);
            let (Ok(rest), Ok(metadata), true) = (name.strip_prefix(from), path.symlink_metadata(), is_direct(&path))
            else {
                continue;
            };
            let name: PathBuf = to.iter().chain(rest).collect();
            let target = directory.join(&name);
            let moved = fs::create_dir_all(atomic_file::parent(&target))
                .and_then(|()| if metadata.is_dir() { fs::create_dir(&target) } else { fs::rename(&path, &target) });
            moved.map_err(Error::writing(&target))?;
            times.extend(metadata.is_dir().then_some((target, metadata)));
            entries.push((written.clone(), name));
        }
        times.iter().for_each(|(target, metadata)| copy_mtime(metadata, target));
        Ok(Receipt { entries, ..self.clone() })
    }
}

/// Whether no parent of an absolute path is a symlink.
fn is_direct(path: &Path) -> bool {
    path.parent().is_some_and(|parent| parent.canonicalize().is_ok_and(|real| real == parent))
}

/// Only the directory's owner can do this, so a failure is ignored.
pub fn copy_mtime(from: &fs::Metadata, directory: &Path) {
    let _ = fs::File::open(directory).and_then(|opened| opened.set_modified(from.modified()?));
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
