//! The directories from which users can fetch files: those of running Pods, and those that wait in the spool.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use proto::raftsman_v1::ResultSource;

use super::results::{Collection, IDENTITY, KEPT, RECORD};

#[derive(Clone)]
pub struct Directory {
    pub namespace: String,
    pub source: ResultSource,
    /// Otherwise the Pod still runs.
    pub is_kept: bool,
    /// It has partial results that are not stored yet.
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
        [IDENTITY, KEPT, RECORD].into_iter().find_map(|name| {
            let collection = Collection::read(&directory.join(name)).ok()?;
            Some(Directory {
                namespace: collection.namespace.clone(),
                source: collection.source(),
                is_kept: name == KEPT,
                is_unsent: false,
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
    fs::rename(directory.join(IDENTITY), &kept).or_else(|_| fs::hard_link(directory.join(RECORD), &kept))
}

/// When [`keep`] marked the directory, in Unix seconds.
pub fn kept_since(directory: &Path) -> Option<i64> {
    fs::metadata(directory.join(KEPT)).ok().map(|about| about.ctime())
}
