//! Restores a task's checkpoint into a new volume, and stores it again if the attempt has changed it.
//!
//! Each checkpoint names the one from which it was made, and the servers list that chain from its newest link. A retry that goes
//! back only raises the Job's `rewinds`, and a Pod skips one link for each rewind since the newest was stored.
//!
//! ```text
//!  A <-- B (torn)     rewinds: 0
//!  ^
//!  +---- C <-- D      rewinds: 1
//! ```

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use images::tree;
use prost::Message;
use proto::core_v1::{FilesCheckpoint, Pod};
use proto::raftsman_v1::{CheckpointOrigin, ListResultsRequest, TaskResult};
use transfer::Progress;

use super::confined::{self, Mode, Packer};
use super::error::Error;
use super::fetch::{Fetcher, reference};
use super::results::Collection;
use super::scratch::{ROOT, unblock};
use super::status::Status;
use super::volume::{Owner, is_direct};

/// In a volume: the origin of the checkpoint that its Pod may store, and the digest of the content that it started with.
const ORIGIN: &str = "checkpoint-origin";
const CONTENT: &str = "checkpoint-content";

/// What an attempt has left for the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Saved {
    Nothing,
    /// `continuations`: how often the task had asked to be continued before.
    New {
        continuations: u32,
    },
}

/// A volume in which no container has run yet.
pub struct Restore<'a> {
    pub program: &'a Path,
    pub volume: &'a Path,
    pub owner: Owner,
    pub collection: &'a Collection,
    pub checkpoint: &'a FilesCheckpoint,
}

impl Restore<'_> {
    pub async fn run(self, fetcher: &Fetcher, pod: &Pod, status: &Status) -> Result<(), Error> {
        let Restore { program, volume, owner, collection, checkpoint } = self;
        if checkpoint.id.is_empty() {
            return Err(Error::Rejected("only a Pod that the Job controller creates can have a checkpoint".to_owned()));
        }
        let (transfer, source) = (fetcher.observed(status), collection.source());
        let request = ListResultsRequest {
            namespace: collection.namespace.clone(),
            results_id: checkpoint.id.clone(),
            pod: source.pod,
            indexes: source.index.map(|index| index.to_string()).unwrap_or_default(),
            checkpoints: true,
            ..Default::default()
        };
        let chain = transfer.results(request).await?.results;
        let (start, origin) = choose(&chain, checkpoint.rewinds.cast_unsigned(), source.job_uid)?;
        if let Some(start) = start {
            fetcher.check_room(volume, start.bytes)?;
            // Uploaded files only seed the first attempt. `volume::create` has checked that no symlink leads there.
            let seed = volume.join(ROOT).join(Path::new(&checkpoint.path).components().as_path());
            unblock(move || tree::remove(&seed)).await?;
            let done = AtomicU64::new(0);
            let advance = |bytes| {
                let done = done.fetch_add(bytes, Ordering::Relaxed) + bytes;
                status.progress(Progress { done, total: start.bytes, retrying: None });
            };
            let extract = async {
                let download = transfer.download(reference(pod, &start.id), &start.digest).await?;
                confined::extract(program, download, &volume.join(ROOT), owner, advance).await
            };
            extract.await.map_err(|error| match error {
                Error::Transfer(error) if error.is_not_found() => Error::NoCheckpoint,
                error => error,
            })?;
        }
        // Most tasks start with an empty directory, which is not worth a process.
        let (root, path) = (volume.join(ROOT), Path::new(&checkpoint.path));
        let is_empty = is_direct(&root, path) && fs::read_dir(root.join(path)).is_ok_and(|mut it| it.next().is_none());
        let packer = Packer::new(program, volume, collection);
        let content = if is_empty { None } else { content(&packer, &checkpoint.path).await? };
        fs::write(volume.join(CONTENT), content.unwrap_or_default())?;
        Ok(fs::write(volume.join(ORIGIN), origin.encode_to_vec())?)
    }
}

/// The checkpoint to start with, and the origin of the next.
fn choose(
    chain: &[TaskResult],
    rewinds: u32,
    job_uid: String,
) -> Result<(Option<&TaskResult>, CheckpointOrigin), Error> {
    let origin_of = |link: Option<&TaskResult>| link.and_then(|link| link.checkpoint.clone()).unwrap_or_default();
    let newest = origin_of(chain.first());
    let start = chain.get(rewinds.saturating_sub(newest.rewinds) as usize);
    if start.is_none() && !origin_of(chain.last()).parent.is_empty() {
        return Err(Error::NoCheckpoint);
    }
    let origin = CheckpointOrigin {
        sequence: newest.sequence.saturating_add(1),
        parent: start.map(|start| start.id.clone()).unwrap_or_default(),
        rewinds,
        continuations: if newest.job_uid == job_uid { newest.continuations } else { 0 },
        job_uid,
    };
    Ok((start, origin))
}

/// The digest of the directory without its modification times. `None`: it has no files.
async fn content(packer: &Packer, path: &str) -> Result<Option<String>, Error> {
    Ok(packer.hash(Mode::Content, &[path.to_owned()]).await?.archive.map(|source| source.digest()))
}

/// The origin under which to store the directory. `None`: it is missing, empty, or as it was restored.
pub async fn if_new(packer: &Packer, volume: &Path, path: &str) -> Result<Option<CheckpointOrigin>, Error> {
    let restored = fs::read_to_string(volume.join(CONTENT))?;
    let root = volume.join(ROOT);
    let is_missing = is_direct(&root, Path::new(path)) && root.join(path).try_exists().is_ok_and(|exists| !exists);
    if is_missing || content(packer, path).await?.is_none_or(|content| content == restored) {
        return Ok(None);
    }
    Ok(Some(CheckpointOrigin::decode(&*fs::read(volume.join(ORIGIN))?).map_err(io::Error::other)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each link is an ID and its parent's.
    fn chain(links: &[(&str, &str)], rewinds: u32) -> Vec<TaskResult> {
        let link = |&(id, parent): &(&str, &str)| {
            let origin = CheckpointOrigin {
                sequence: 7,
                parent: parent.into(),
                rewinds,
                continuations: 3,
                job_uid: "job".into(),
            };
            TaskResult { id: id.into(), checkpoint: Some(origin), ..TaskResult::default() }
        };
        links.iter().map(link).collect()
    }

    #[test]
    fn each_rewind_goes_back_once_and_never_skips_a_missing_checkpoint() {
        let (whole, cut) = ([("b", "a"), ("a", "")], [("c", "b"), ("b", "a")]);
        for (chain, rewinds, expected) in [
            (chain(&[], 0), 1, Some("")),
            (chain(&whole, 0), 0, Some("b")),
            (chain(&whole, 0), 1, Some("a")),
            (chain(&whole, 1), 1, Some("b")),
            (chain(&whole, 0), 2, Some("")),
            (chain(&cut, 0), 2, None),
        ] {
            let parent = choose(&chain, rewinds, "job".into()).ok().map(|(_, origin)| origin.parent);
            assert_eq!(parent.as_deref(), expected);
        }
    }

    #[test]
    fn a_retry_continues_the_sequence_with_new_continuations() {
        for (job, continuations) in [("job", 3), ("retry", 0)] {
            let origin = choose(&chain(&[("a", "")], 0), 0, job.into()).unwrap().1;
            assert_eq!((origin.sequence, origin.continuations), (8, continuations));
        }
    }
}
