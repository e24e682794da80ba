//! The directories from which users can fetch files: those of running Pods, and those that wait in the spool.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use proto::raftsman_v1::ResultSource;

use super::marker;
use super::results::{Collection, IDENTITY, KEPT, RECORD, WAITING};

#[derive(Clone)]
pub struct Directory {
    pub namespace: String,
    pub source: ResultSource,
    /// Otherwise the Pod still runs.
    pub is_kept: bool,
    /// It has partial results that are not stored yet, or results that wait for the servers.
    pub is_unsent: bool,
    /// Those, if the rest of the volume is gone.
    pub archive: Option<PathBuf>,
    /// When the volume was created.
    pub time: SystemTime,
    /// The collected paths and the checkpoint.
    pub paths: Vec<String>,
    pub volume: PathBuf,
    pub(super) collection: Collection,
}

impl Directory {
    pub(super) fn read(directory: &Path) -> Option<Directory> {
        // A Pod that an older agent has started has only the last.
        [IDENTITY, WAITING, KEPT, RECORD].into_iter().find_map(|name| {
            let collection = Collection::read(&directory.join(name)).ok()?;
            Some(Directory {
                namespace: collection.namespace.clone(),
                source: collection.source(),
                is_kept: name == KEPT,
                is_unsent: name == WAITING && directory.join(RECORD).exists(),
                archive: None,
                time: fs::metadata(directory.join(name)).ok()?.modified().ok()?,
                paths: collection.paths.iter().chain(&collection.checkpoint).cloned().collect(),
                volume: directory.join(&collection.volume),
                collection,
            })
        })
    }
}

/// Marks a Pod's directory, so that it outlives the Pod and its partial results.
pub fn keep(directory: &Path) -> io::Result<()> {
    let kept = directory.join(KEPT);
    if kept.exists() {
        return Ok(());
    }
    fs::rename(directory.join(IDENTITY), &kept)
        .or_else(|_| fs::rename(directory.join(WAITING), &kept))
        .or_else(|_| fs::hard_link(directory.join(RECORD), &kept))
}

/// Marks the directory of a finished task whose results wait for the servers. It does nothing if there is a mark already.
pub fn mark_waiting(directory: &Path) -> io::Result<()> {
    match fs::rename(directory.join(IDENTITY), directory.join(WAITING)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}

/// Whether those results are still not stored, and the directory has them.
pub fn is_waiting(directory: &Path) -> bool {
    let has_results = |found: Directory| found.is_unsent && marker::is_valid(&found.volume).unwrap_or(true);
    directory.join(WAITING).exists() && Directory::read(directory).is_some_and(has_results)
}

/// When [`keep`] marked the directory, in Unix seconds.
pub fn kept_since(directory: &Path) -> Option<i64> {
    fs::metadata(directory.join(KEPT)).ok().map(|about| about.ctime())
}
