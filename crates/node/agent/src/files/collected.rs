//! The collected files that continue with a checkpoint. They are a bundle of their own, so they have their own size limit.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use api::checkpoint::{self, EXECUTOR_SINGLE_CALL};
use proto::core_v1::Pod;
use proto::raftsman_v1::{CollectedFiles, TerminationMessage};
use ring::digest::{SHA256, digest};

use super::results::Collection;
use super::volume::{has_files, is_direct};
use crate::runtime::last_words::written_bytes;
use crate::types::spec;

/// Each main container's name, and the file with its termination message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageFiles(pub Vec<(String, PathBuf)>);

impl MessageFiles {
    /// The first message, which would be the task's output. The executor passes nothing on but its journal.
    pub(super) fn read(&self, checkpoint_path: &str) -> Option<TerminationMessage> {
        let files = self.0.iter().filter(|_| !checkpoint::is_executor(checkpoint_path));
        let mut messages = files
            .map(|(container, file)| TerminationMessage { container: container.clone(), text: written_bytes(file) });
        messages.find(|message| !message.text.trim_ascii().is_empty())
    }

    /// Whether every message was written before this time.
    pub(super) fn precede(&self, time: SystemTime) -> bool {
        let mut written = self.0.iter().filter_map(|(_, file)| fs::metadata(file).ok()).filter(|about| about.len() > 0);
        written.all(|about| about.modified().is_ok_and(|modified| modified < time))
    }
}

/// The collected paths that continue with the checkpoint that `root` has now.
pub fn paths(root: &Path, collection: &Collection) -> Vec<String> {
    let continues = |path: &&String| !checkpoint::is_executor(path) || has_files(root, Path::new(EXECUTOR_SINGLE_CALL));
    let path = collection.checkpoint.as_ref().filter(continues);
    path.map(|path| checkpoint::collected_beside(path, &collection.paths)).unwrap_or_default()
}

/// Whether there is certainly nothing to store at `paths`.
pub fn are_empty(root: &Path, paths: &[String]) -> bool {
    paths.iter().map(Path::new).all(|path| is_direct(root, path) && root.join(path) != root && !has_files(root, path))
}

/// Describes the collected files of a Pod that has none.
pub fn describe(pod: &Pod, paths: &[String]) -> CollectedFiles {
    let source = api::files::stored(spec(pod)).and_then(api::files::source);
    let uploads = source.map_or(&[][..], |source| &source.uploads);
    CollectedFiles { paths: fingerprint(paths), uploads: fingerprint(uploads), ..CollectedFiles::default() }
}

fn fingerprint(texts: &[String]) -> u64 {
    let hash = digest(&SHA256, texts.join("\0").as_bytes());
    u64::from_be_bytes(*hash.as_ref().first_chunk().expect("a SHA-256 has 32 bytes"))
}
