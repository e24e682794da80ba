//! Restores a task's checkpoint into a new volume, with the collected files of the same attempt.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use api::checkpoint::SHARED_ANNOTATION;
use api::meta::Object;
use images::tree;
use proto::core_v1::{FilesCheckpoint, Pod};
use proto::raftsman_v1::{CheckpointOrigin, CollectedFiles, ListResultsRequest, TaskResult};
use transfer::{Progress, Transfer};

use super::checkpoint::Chains;
use super::confined::{self, BORROWED, Packer};
use super::copies::Copies;
use super::error::Error;
use super::fetch::{Fetcher, reference};
use super::results::Collection;
use super::scratch::{ROOT, unblock};
use super::status::Status;
use super::volume::{Owner, is_direct};
use super::{checkpoint, collected};

/// Longer than a tick of the clock from which files get their times.
const CLOCK_TICK: Duration = Duration::from_millis(20);

/// The checkpoints of one index, from the newest. `id`: that of the Job's checkpoints.
pub async fn chain(
    transfer: &Transfer,
    collection: &Collection,
    id: &str,
    index: Option<u32>,
) -> Result<Vec<TaskResult>, Error> {
    let request = ListResultsRequest {
        namespace: collection.namespace.clone(),
        results_id: id.to_owned(),
        pod: collection.source().pod,
        indexes: index.map(|index| index.to_string()).unwrap_or_default(),
        checkpoints: true,
        ..Default::default()
    };
    Ok(transfer.results(request).await?.results)
}

/// The Unix time in nanoseconds, after the ctime of every earlier change and before that of every later one.
async fn ctime_boundary() -> u128 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    tokio::time::sleep(CLOCK_TICK).await;
    now.as_nanos() + 1
}

/// A volume in which no container has run yet.
pub struct Restore<'a> {
    pub program: &'a Path,
    pub volume: &'a Path,
    pub owner: Owner,
    pub collection: &'a Collection,
    pub checkpoint: &'a FilesCheckpoint,
    pub pod: &'a Pod,
    pub fetcher: &'a Fetcher,
    pub copies: &'a Copies,
    pub status: &'a Status,
}

impl Restore<'_> {
    pub async fn run(&self) -> Result<(), Error> {
        if self.checkpoint.id.is_empty() {
            return Err(Error::Rejected("only a Pod that the Job controller creates can have a checkpoint".to_owned()));
        }
        let transfer = self.fetcher.observed(self.status);
        let source = self.collection.source();
        let list = |index| chain(&transfer, self.collection, &self.checkpoint.id, index);
        let own = list(source.index).await?;
        let follows = self.checkpoint.attempt != 0 && source.index.is_some_and(|index| index > 0);
        let of_rank_0 = if follows { Some(list(Some(0)).await?) } else { None };
        let gang_falls_back = api::rendezvous::falls_back_together(self.pod.meta());
        let chains = Chains { own: &own, of_rank_0: of_rank_0.as_deref(), gang_falls_back };
        let mut choice = checkpoint::choose(chains, self.checkpoint, source.job_uid.clone())?;
        if let Some(start) = choice.start {
            self.remove_seed().await?;
            self.restore_directory(&transfer, start).await?;
            choice.origin.incomplete |= !self.restore_collected(&transfer, start).await?;
        }
        if let Some(own) = chains.of_rank_0.filter(|_| self.pod.annotation(SHARED_ANNOTATION) == Some("true")) {
            let of_rank_0 =
                checkpoint::choose(Chains { own, of_rank_0: None, ..chains }, self.checkpoint, source.job_uid)?;
            self.borrow_from_rank_0(&transfer, of_rank_0.start, choice.start.is_some()).await?;
        }
        let packer = Packer::new(self.program, self.volume, self.collection);
        checkpoint::record_start(&packer, self.volume, &self.checkpoint.path, choice).await
    }

    /// Often only rank 0 saves, but all ranks load. The files are not this rank's own while they keep their ctime. Otherwise it
    /// would store them, and they would hide the newer ones of rank 0 from its next attempt. The same holds for uploaded files.
    async fn borrow_from_rank_0(
        &self,
        transfer: &Transfer,
        start: Option<&TaskResult>,
        has_own: bool,
    ) -> Result<(), Error> {
        let first = if has_own { ctime_boundary().await } else { 0 };
        if let Some(start) = start {
            if !has_own {
                self.remove_seed().await?;
            }
            self.restore_directory(transfer, start).await?;
        }
        let last = ctime_boundary().await;
        Ok(fs::write(self.volume.join(BORROWED), format!("{first} {last} {}", self.checkpoint.path))?)
    }

    fn path(&self) -> &Path {
        Path::new(&self.checkpoint.path).components().as_path()
    }

    /// Uploaded files only seed the first attempt. `volume::create` has checked that no symlink leads there.
    async fn remove_seed(&self) -> Result<(), Error> {
        let seed = self.volume.join(ROOT).join(self.path());
        unblock(move || tree::remove(&seed)).await?;
        Ok(())
    }

    async fn restore_directory(&self, transfer: &Transfer, start: &TaskResult) -> Result<(), Error> {
        self.fetcher.check_room(self.volume, start.bytes)?;
        let root = self.volume.join(ROOT);
        let path = self.path();
        let extract = async {
            // Also if the node has the archive, because only the server can authorize the Pod.
            let download = transfer.download(reference(self.pod, &start.id), &start.digest).await?;
            let command = confined::checkpoint_extraction(self.program, &root, self.owner);
            match self.copies.find(&self.collection.namespace, &start.digest, self.pod.uid()).await {
                Some(archive) => confined::extract_file(command, archive).await,
                None => confined::extract_with(command, download, self.meter(start.bytes)).await,
            }
        };
        extract.await.map_err(|error| match error {
            Error::Transfer(error) if error.is_not_found() => Error::NoCheckpoint,
            error => error,
        })?;
        // A rank of a gang stores its part even without the directory.
        if is_direct(&root, path) && !fs::exists(root.join(path))? {
            self.owner.create_directory(&root.join(path))?;
        }
        Ok(())
    }

    /// Returns whether the volume has all collected files of the attempt that stored `start`.
    async fn restore_collected(&self, transfer: &Transfer, start: &TaskResult) -> Result<bool, Error> {
        let paths = collected::paths(&self.volume.join(ROOT), self.collection);
        if paths.is_empty() {
            return Ok(true);
        }
        let Some((id, CheckpointOrigin { collected: Some(stored), .. })) = checkpoint::output_of(start) else {
            return Ok(false);
        };
        let own = collected::describe(self.pod, &paths);
        if !stored.digest.is_empty() {
            match self.extract_collected(transfer, &id, stored, stored.uploads != own.uploads).await {
                Ok(()) => {}
                // The checkpoint is worth more than a failed Pod.
                Err(error) if error.is_final() => {
                    tracing::warn!(%error, "cannot restore the collected files of a checkpoint");
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(stored.paths == own.paths)
    }

    /// A collected path may contain uploaded code, and the old version must not replace what a retry has uploaded.
    async fn extract_collected(
        &self,
        transfer: &Transfer,
        id: &str,
        stored: &CollectedFiles,
        has_new_uploads: bool,
    ) -> Result<(), Error> {
        self.fetcher.check_room(self.volume, stored.bytes)?;
        let download = transfer.download(reference(self.pod, id), &stored.digest).await?;
        let root = self.volume.join(ROOT);
        if has_new_uploads {
            confined::extract_missing(self.program, download, &root, self.owner, self.meter(stored.bytes)).await
        } else {
            confined::extract(self.program, download, &root, self.owner, self.meter(stored.bytes)).await
        }
    }

    fn meter(&self, total: u64) -> impl Fn(u64) {
        let done = AtomicU64::new(0);
        move |bytes| {
            let done = done.fetch_add(bytes, Ordering::Relaxed) + bytes;
            self.status.progress(Progress { done, total, retrying: None });
        }
    }
}
