//! Restores a task's checkpoint into a new volume, with the collected files of the same attempt.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use api::checkpoint::COLLECTED_SUFFIX;
use images::tree;
use proto::core_v1::{FilesCheckpoint, Pod};
use proto::raftsman_v1::{CollectedFiles, ListResultsRequest, TaskResult};
use transfer::{Progress, Transfer};

use super::confined::{self, Packer};
use super::error::Error;
use super::fetch::{Fetcher, reference};
use super::results::Collection;
use super::scratch::{ROOT, unblock};
use super::status::Status;
use super::volume::{Owner, is_direct};
use super::{checkpoint, collected};

/// A volume in which no container has run yet.
pub struct Restore<'a> {
    pub program: &'a Path,
    pub volume: &'a Path,
    pub owner: Owner,
    pub collection: &'a Collection,
    pub checkpoint: &'a FilesCheckpoint,
    pub pod: &'a Pod,
    pub fetcher: &'a Fetcher,
    pub status: &'a Status,
}

impl Restore<'_> {
    pub async fn run(&self) -> Result<(), Error> {
        if self.checkpoint.id.is_empty() {
            return Err(Error::Rejected("only a Pod that the Job controller creates can have a checkpoint".to_owned()));
        }
        let transfer = self.fetcher.observed(self.status);
        let source = self.collection.source();
        let request = ListResultsRequest {
            namespace: self.collection.namespace.clone(),
            results_id: self.checkpoint.id.clone(),
            pod: source.pod,
            indexes: source.index.map(|index| index.to_string()).unwrap_or_default(),
            checkpoints: true,
            ..Default::default()
        };
        let chain = transfer.results(request).await?.results;
        let (start, mut origin) = checkpoint::choose(&chain, self.checkpoint, source.job_uid)?;
        if let Some(start) = start {
            self.restore_directory(&transfer, start).await?;
            origin.incomplete |= !self.restore_collected(&transfer, start).await?;
        }
        let packer = Packer::new(self.program, self.volume, self.collection);
        checkpoint::record_start(&packer, self.volume, &self.checkpoint.path, &origin).await
    }

    async fn restore_directory(&self, transfer: &Transfer, start: &TaskResult) -> Result<(), Error> {
        self.fetcher.check_room(self.volume, start.bytes)?;
        let root = self.volume.join(ROOT);
        let path = Path::new(&self.checkpoint.path).components().as_path();
        // Uploaded files only seed the first attempt. `volume::create` has checked that no symlink leads there.
        let seed = root.join(path);
        unblock(move || tree::remove(&seed)).await?;
        let extract = async {
            let download = transfer.download(reference(self.pod, &start.id), &start.digest).await?;
            confined::extract(self.program, download, &root, self.owner, self.meter(start.bytes)).await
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
        let Some(stored) = start.checkpoint.as_ref().and_then(|origin| origin.collected.as_ref()) else {
            return Ok(false);
        };
        let own = collected::describe(self.pod, &paths);
        if !stored.digest.is_empty() {
            match self.extract_collected(transfer, start, stored, stored.uploads != own.uploads).await {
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
        start: &TaskResult,
        stored: &CollectedFiles,
        has_new_uploads: bool,
    ) -> Result<(), Error> {
        self.fetcher.check_room(self.volume, stored.bytes)?;
        let id = format!("{}{COLLECTED_SUFFIX}", start.id);
        let download = transfer.download(reference(self.pod, &id), &stored.digest).await?;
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
