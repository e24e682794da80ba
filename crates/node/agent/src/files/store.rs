//! Stores the results and the checkpoint of a Pod whose containers have exited.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::cause::CauseType;
use api::checkpoint::INCOMPLETE;
use parking_lot::Mutex;
use proto::core_v1::Pod;
use proto::raftsman_v1::{CheckpointOrigin, CollectedFiles, ResultSource};
use transfer::{Progress, Source};

use super::checkpoint::{self, Change, Ending};
use super::confined::{Mode, Packer};
use super::error::Error;
use super::node::{Files, RETRY, collection};
use super::results::{Collection, RECORD};
use super::scratch::ROOT;
use super::status::Status;
use super::{collected, volume};
use crate::types::uid;

/// For how long storing may make no progress.
#[derive(Clone, Copy)]
struct Timeout {
    duration: Duration,
    in_words: &'static str,
}

const RESULTS_TIMEOUT: Timeout = Timeout { duration: Duration::from_secs(3600), in_words: "an hour" };
/// Shorter, because the next attempt or a drain may be waiting for the Pod.
const CHECKPOINT_TIMEOUT: Timeout = Timeout { duration: Duration::from_secs(600), in_words: "10 minutes" };
/// For collected files that do not fit the quota. The next attempt can do without them.
const NO_ROOM_TIMEOUT: Timeout = Timeout { duration: Duration::from_secs(30), in_words: "30 seconds" };

/// What an attempt has left for the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// The program has saved something new.
    pub is_progress: bool,
    /// It is a rank that has stored no part of its gang's attempt.
    pub is_behind: bool,
    /// How often the task had asked to be continued before.
    pub continuations: u32,
    /// Why not all of its collected files continue.
    pub omission: Option<String>,
}

/// A checkpoint that has been hashed.
struct Link {
    change: Change,
    /// The collected paths that continue, and their archive unless they have no files.
    paths: Vec<String>,
    collected: Option<Source>,
    omission: Option<String>,
}

impl Files {
    /// Packs and seals the results of a Pod whose containers have succeeded, and returns warnings. Cancel-safe and repeatable.
    pub async fn store(&self, pod: &Pod, status: &Status) -> Result<String, Error> {
        let (collection, directory) = (collection(pod)?, self.pods.join(uid(pod)));
        let volume = directory.join(&collection.volume);
        let pack = || async {
            let packer = Packer::open(&self.program, &volume, &collection).await?;
            let packed = packer.hash(Mode::Complete, &collection.paths).await?;
            let is_incomplete = !collected::paths(&volume.join(ROOT), &collection).is_empty()
                && checkpoint::origin(&volume, true)?.incomplete;
            let warnings = [
                if is_incomplete { INCOMPLETE.to_owned() } else { String::new() },
                packed.warnings,
                fs::read_to_string(volume.join(volume::WARNING)).unwrap_or_default(),
            ];
            let warning = Vec::from_iter(warnings.into_iter().filter(|text| !text.is_empty())).join("; ");
            Ok(packed.archive.map(|archive| (archive, ResultSource { warning, ..collection.source() })))
        };
        let sealed = self.seal(&collection, |_| RESULTS_TIMEOUT, status, pack).await?.ok_or(Error::Lost)?;
        // It is missing if an earlier agent has sealed the same results.
        let _ = fs::remove_file(directory.join(RECORD));
        Ok(sealed.warning)
    }

    /// Seals the checkpoint of a Pod whose containers have exited, and then its collected files, so that these cannot take the
    /// checkpoint's room. Cancel-safe and repeatable.
    pub async fn store_checkpoint(&self, pod: &Pod, ending: Ending, status: &Status) -> Result<Saved, Error> {
        let collection = collection(pod)?;
        let volume = self.pods.join(uid(pod)).join(&collection.volume);
        let hashed = Mutex::new(None);
        let pack = || async {
            let Some((archive, mut source, link)) = self.pack_checkpoint(pod, ending, &volume, &collection).await?
            else {
                return Ok(None);
            };
            let origin = source.checkpoint.get_or_insert_default();
            let saved = Saved {
                is_progress: link.change == Change::Progress,
                is_behind: false,
                continuations: origin.continuations,
                omission: link.omission.clone(),
            };
            origin.continuations =
                origin.continuations.saturating_add((ending == Ending::AsksToContinue && saved.is_progress).into());
            *hashed.lock() = Some((link, saved));
            Ok(Some((archive, source)))
        };
        let sealed = self.seal(&collection, |_| CHECKPOINT_TIMEOUT, status, pack).await?;
        let Some((sealed, (link, mut saved))) = sealed.zip(hashed.into_inner()) else {
            let is_behind = checkpoint::origin(&volume, false)?.gang.is_some();
            return Ok(Saved { is_behind, ..Saved::default() });
        };
        if let Err(error) = self.store_collected(&volume, &collection, sealed, link, status).await {
            saved.omission = Some(error.to_string());
        }
        Ok(saved)
    }

    /// `None`: the previous checkpoint stays current.
    async fn pack_checkpoint(
        &self,
        pod: &Pod,
        ending: Ending,
        volume: &Path,
        collection: &Collection,
    ) -> Result<Option<(Source, ResultSource, Link)>, Error> {
        let Some(path) = &collection.checkpoint else { return Ok(None) };
        let packer = Packer::open(&self.program, volume, collection).await?;
        let paths = collected::paths(&volume.join(ROOT), collection);
        let mut origin = checkpoint::origin(volume, !paths.is_empty())?;
        let change = checkpoint::change(&packer, volume, path).await?;
        if !change.is_stored(ending, origin.gang, !paths.is_empty()) {
            return Ok(None);
        }
        let directory = Vec::from_iter((!checkpoint::is_missing(volume, path)).then(|| path.clone()));
        let packed = packer.hash(Mode::Complete, &directory).await?;
        let mut link = Link { change, paths, collected: None, omission: None };
        let has_collected = !collected::are_empty(&volume.join(ROOT), &link.paths);
        origin.collected = Some(collected::describe(pod, &link.paths));
        if has_collected {
            Self::hash_collected(&packer, &mut link, &mut origin).await?;
        }
        if let Some(gang) = &mut origin.gang {
            gang.progress = change == Change::Progress;
            gang.empty = change == Change::StillEmpty && !has_collected;
        }
        let warning = if change == Change::StillEmpty { String::new() } else { packed.warnings };
        let source = ResultSource { checkpoint: Some(origin), warning, ..collection.source() };
        Ok(packed.archive.map(|archive| (archive, source, link)))
    }

    /// A fault of the collected files does not keep the checkpoint from being stored.
    async fn hash_collected(packer: &Packer, link: &mut Link, origin: &mut CheckpointOrigin) -> Result<(), Error> {
        match packer.hash(Mode::Verbatim, &link.paths).await {
            Ok(packed) => {
                link.collected = packed.archive;
                link.omission = packed.has_omitted.then_some(packed.warnings);
            }
            Err(error) if error.is_final() => link.omission = Some(error.to_string()),
            Err(error) => return Err(error),
        }
        origin.incomplete |= link.omission.is_some();
        origin.collected = origin.collected.take().zip(link.collected.as_ref()).map(|(described, archive)| {
            CollectedFiles { digest: archive.digest(), bytes: archive.bytes(), ..described }
        });
        Ok(())
    }

    async fn store_collected(
        &self,
        volume: &Path,
        collection: &Collection,
        checkpoint: ResultSource,
        link: Link,
        status: &Status,
    ) -> Result<(), Error> {
        let Some(archive) = link.collected else { return Ok(()) };
        let hashed = Mutex::new(Some(archive));
        let pack = || async {
            // A server below the baseline would take the bundle for the checkpoint, and replace that.
            self.client.require_baseline().await.map_err(transfer::Error::Api)?;
            let mut archive = hashed.lock().take();
            if archive.is_none() {
                let packer = Packer::open(&self.program, volume, collection).await?;
                archive = packer.hash(Mode::Verbatim, &link.paths).await?.archive;
            }
            let source = ResultSource { collected: true, warning: String::new(), ..checkpoint.clone() };
            Ok(archive.map(|archive| (archive, source)))
        };
        let timeout = |error: &Error| {
            if error.diagnosis().has(CauseType::FilesFull) { NO_ROOM_TIMEOUT } else { CHECKPOINT_TIMEOUT }
        };
        self.seal(collection, timeout, status, pack).await.map(drop)
    }

    /// Uploads what `pack` returns, and retries until that succeeds, never can, or makes no progress for the last error's `timeout`.
    async fn seal<F: Future<Output = Result<Option<(Source, ResultSource)>, Error>>>(
        &self,
        collection: &Collection,
        timeout: impl Fn(&Error) -> Timeout,
        status: &Status,
        pack: impl Fn() -> F,
    ) -> Result<Option<ResultSource>, Error> {
        let failing_since = Arc::new(Mutex::new(None::<Instant>));
        let (observer, since) = (status.clone(), failing_since.clone());
        let transfer = self.transfer.with_progress(Arc::new(move |progress: Progress| {
            if progress.done > 0 && progress.retrying.is_none() {
                *since.lock() = None;
            }
            if since.lock().is_none() {
                observer.progress(progress);
            }
        }));
        let (mut packed, mut backoff) = (None, RETRY);
        status.set("packing the files");
        loop {
            let attempt = async {
                let _permit = self.storing.acquire().await.expect("the semaphore is never closed");
                if packed.is_none() {
                    packed = pack().await?;
                }
                let Some((archive, source)) = &packed else { return Ok(None) };
                transfer.upload(archive, collection.request(source.clone())).await?;
                Ok::<_, Error>(Some(source.clone()))
            };
            let error = match attempt.await {
                Ok(sealed) => return Ok(sealed),
                Err(error) if error.is_final() || error.is_disk_fault() => return Err(error),
                Err(error) => error,
            };
            let Timeout { duration, in_words } = timeout(&error);
            if failing_since.lock().get_or_insert_with(Instant::now).elapsed() >= duration {
                return Err(Error::Stalled(in_words, Box::new(error)));
            }
            // The second pass did not repeat the first.
            packed.take_if(|_| matches!(error, Error::Transfer(transfer::Error::Modified | transfer::Error::Tree(_))));
            status.failed(&error);
            tokio::time::sleep(backoff.fail()).await;
        }
    }
}
