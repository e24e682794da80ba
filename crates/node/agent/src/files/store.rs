//! Stores the results and the checkpoint of a Pod whose containers have exited.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::cause::CauseType;
use api::checkpoint::INCOMPLETE;
use api::meta::Object;
use parking_lot::Mutex;
use proto::core_v1::Pod;
use proto::raftsman_v1::{CheckpointOrigin, CollectedFiles, ResultSource, TerminationMessage};
use transfer::{Progress, Source, Transfer};

use super::attempt::Attempt;
use super::checkpoint::{self, Change, Ending};
use super::collected::MessageFiles;
use super::confined::{Mode, Packed, Packer};
use super::copies::CHECKPOINT;
use super::directory::{self, Directory};
use super::error::Error;
use super::ledger::Ledger;
use super::node::{Files, RETRY, collection};
use super::results::{Collection, RECORD};
use super::scratch::{ROOT, unblock};
use super::status::Status;
use super::{collected, volume, written};
use crate::types::uid;

/// For how long storing may make no progress.
#[derive(Clone, Copy)]
struct Timeout {
    duration: Duration,
    in_words: &'static str,
}

/// Only for faults of the node or the files. Results wait for the servers without a limit.
const RESULTS_TIMEOUT: Timeout = Timeout { duration: Duration::from_secs(3600), in_words: "an hour" };
/// Shorter, because the next attempt or a drain may be waiting for the Pod.
const CHECKPOINT_TIMEOUT: Timeout = Timeout { duration: Duration::from_secs(600), in_words: "10 minutes" };
/// For collected files that do not fit the quota. The next attempt can do without them.
const NO_ROOM_TIMEOUT: Timeout = Timeout { duration: Duration::from_secs(30), in_words: "30 seconds" };

/// Comes early in the warning of results, because the servers cut that.
const RESCUE_NOTE: &str = "`job download --rescue` gets the uncollected files while the node keeps them";

/// A smaller checkpoint is downloaded again as fast as it is found.
const KEPT_BYTES_MIN: u64 = 1 << 20;

/// How the main containers of an attempt have ended.
pub struct AttemptEnd {
    pub ending: Ending,
    /// They may have been writing.
    pub is_killed: bool,
    /// They have failed by themselves.
    pub has_crashed: bool,
    /// The same, soon after their start.
    pub has_failed_early: bool,
    pub messages: MessageFiles,
}

/// What an attempt has left for the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// The program has saved something new.
    pub is_progress: bool,
    /// It is a rank that has stored no part of its gang's attempt.
    pub is_behind: bool,
    /// It has failed right after resuming, and its task has another checkpoint to try.
    pub falls_back: bool,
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

/// Durably keeps the directory of a Pod, if its program has left work beside its results. Returns whether it has.
async fn keep_uncollected(pod_directory: &Path, has_gaps: bool) -> io::Result<bool> {
    let path = pod_directory.to_owned();
    unblock(move || {
        if !Directory::read(&path).is_some_and(|found| written::is_worth_rescuing(&found, has_gaps)) {
            return Ok(false);
        }
        directory::keep(&path).and_then(|()| atomic_file::sync_dir(&path)).map(|()| true)
    })
    .await
}

impl Files {
    /// Keeps the directory of a Pod that collects nothing, if its program has written to it.
    pub async fn keep_written(&self, pod: &Pod) {
        if Collection::of(pod).is_some_and(|collection| collection.paths.is_empty())
            && let Err(error) = keep_uncollected(&self.pods.join(uid(pod)), true).await
        {
            tracing::warn!(pod = uid(pod), %error, "cannot keep the directory of a Pod");
        }
    }

    /// Packs and seals the results of a Pod whose containers have succeeded, and returns warnings. Cancel-safe and repeatable.
    pub async fn store(&self, pod: &Pod, status: &Status) -> Result<String, Error> {
        let (collection, directory) = (collection(pod)?, self.pods.join(uid(pod)));
        let volume = directory.join(&collection.volume);
        let pack = || async {
            let packer = Packer::open(&self.program, &volume, &collection).await?;
            let packed = packer.hash(Mode::Complete, &collection.paths).await?;
            let is_incomplete = !collected::paths(&volume.join(ROOT), &collection).is_empty()
                && checkpoint::origin(&volume, true)?.incomplete;
            let uploaded = fs::read_to_string(volume.join(volume::WARNING)).unwrap_or_default();
            let is_kept =
                (packed.has_gaps || !uploaded.is_empty()) && keep_uncollected(&directory, packed.has_gaps).await?;
            let warnings = [
                if is_incomplete { INCOMPLETE.to_owned() } else { String::new() },
                if is_kept { RESCUE_NOTE.to_owned() } else { String::new() },
                packed.warnings,
                uploaded,
            ];
            let warning = Vec::from_iter(warnings.into_iter().filter(|text| !text.is_empty())).join("; ");
            Ok(packed.archive.map(|archive| (archive, ResultSource { warning, ..collection.source() })))
        };
        let timeout = |error: &Error| (!error.awaits_servers()).then_some(RESULTS_TIMEOUT);
        let sealed = self.seal(&collection, timeout, status, pack).await?.ok_or(Error::Lost)?;
        // It is missing if an earlier agent has sealed the same results.
        let _ = fs::remove_file(directory.join(RECORD));
        Ok(sealed.warning)
    }

    /// Seals the checkpoint of a Pod whose containers have exited, and then its collected files, so that these cannot take the
    /// checkpoint's room. Cancel-safe and repeatable.
    pub async fn store_checkpoint(&self, pod: &Pod, end: &AttemptEnd, status: &Status) -> Result<Saved, Error> {
        let ending = end.ending;
        let collection = collection(pod)?;
        let volume = self.pods.join(uid(pod)).join(&collection.volume);
        let hashed = Mutex::new(None);
        let pack = || async {
            let Some((archive, mut source, link)) = self.pack_checkpoint(pod, end, &volume, &collection).await? else {
                return Ok(None);
            };
            let origin = source.checkpoint.get_or_insert_default();
            let saved = Saved {
                is_progress: link.change == Change::Progress,
                is_behind: false,
                falls_back: false,
                continuations: origin.continuations,
                omission: link.omission.clone(),
            };
            origin.continuations =
                origin.continuations.saturating_add((ending == Ending::AsksToContinue && saved.is_progress).into());
            *hashed.lock() = Some((link, saved));
            Ok(Some((archive, source)))
        };
        let sealed = self.seal(&collection, |_| Some(CHECKPOINT_TIMEOUT), status, pack).await?;
        let mut saved = match sealed.zip(hashed.into_inner()) {
            Some((sealed, (link, saved))) => {
                let stored = self.store_collected(&volume, &collection, sealed, link, status).await;
                Saved { omission: stored.err().map(|error| error.to_string()).or(saved.omission), ..saved }
            }
            None => Saved { is_behind: checkpoint::origin(&volume, false)?.gang.is_some(), ..Saved::default() },
        };
        saved.falls_back =
            end.has_failed_early && !saved.is_progress && self.falls_back(pod, &volume, &collection).await;
        Ok(saved)
    }

    /// For an attempt that has failed early and saved nothing. One that has emptied its directory has got past loading it.
    async fn falls_back(&self, pod: &Pod, volume: &Path, collection: &Collection) -> bool {
        let Ok(Ledger { blame: Some(blame), taken: 0, .. }) = Ledger::read(volume) else { return false };
        let path = collection.checkpoint.as_deref().unwrap_or_default();
        let is_emptied =
            checkpoint::started_with_files(volume) && !volume::has_files(&volume.join(ROOT), Path::new(path));
        !is_emptied && self.blame_checkpoint(pod, blame).await
    }

    /// After a reboot, stores the node's synced copy instead of the directory, which may be torn. Cancel-safe and repeatable.
    pub async fn store_synced_copy(&self, pod: &Pod, status: &Status) -> Result<Saved, Error> {
        // A rank's copy counts only in a set.
        let open = || Attempt::open(self, pod).ok().filter(|attempt| !attempt.is_rank()).ok_or(Error::Unsynced);
        let upload = |transfer: Transfer| async move {
            let mut attempt = open()?;
            attempt.upload(&transfer, None).await.map(drop)
        };
        let uploaded = self.persist(|_| Some(CHECKPOINT_TIMEOUT), status, upload).await;
        match open()?.ledger.stored {
            Some(_) => Ok(Saved { is_progress: true, ..Saved::default() }),
            None => Err(uploaded.err().unwrap_or(Error::Unsynced)),
        }
    }

    /// The termination message with which the Pod's checkpoint was stored.
    pub fn restored_message(&self, pod: &Pod) -> Option<TerminationMessage> {
        let volume = self.pods.join(uid(pod)).join(Collection::of(pod)?.volume);
        checkpoint::origin(&volume, false).ok()?.termination_message
    }

    /// Hashes the directory of an exited Pod. If the node has room it keeps the archive, for the task's next attempt.
    async fn archive_checkpoint(
        &self,
        pod: &Pod,
        packer: &Packer,
        directory: &[String],
        bytes: u64,
    ) -> Result<Packed<Option<Source>>, Error> {
        let keep = async {
            let draft = self.copies.draft()?;
            let packed = packer.write(Mode::Checkpoint, directory, &draft.path.join(CHECKPOINT)).await?;
            self.copies.install(&draft, uid(pod))?;
            let archive = self.copies.hash(uid(pod), pod.namespace()).await?;
            Ok::<_, Error>(packed.with(Some(archive)))
        };
        self.discard_copy(uid(pod));
        if (KEPT_BYTES_MIN..=self.copies.room().unwrap_or(0)).contains(&bytes)
            && let Ok(packed) = keep.await
        {
            return Ok(packed);
        }
        packer.hash(Mode::Checkpoint, directory).await
    }

    /// `None`: the previous checkpoint stays current.
    async fn pack_checkpoint(
        &self,
        pod: &Pod,
        end: &AttemptEnd,
        volume: &Path,
        collection: &Collection,
    ) -> Result<Option<(Source, ResultSource, Link)>, Error> {
        let Some(path) = &collection.checkpoint else { return Ok(None) };
        let packer = Packer::open(&self.program, volume, collection).await?;
        let paths = collected::paths(&volume.join(ROOT), collection);
        let mut origin = checkpoint::origin(volume, !paths.is_empty())?;
        let change = checkpoint::change(&packer, volume, path).await?;
        if !change.is_stored(end.ending, origin.gang, !paths.is_empty()) {
            return Ok(None);
        }
        let directory = Vec::from_iter((!checkpoint::is_missing(volume, path)).then(|| path.clone()));
        let scan = packer.scan(path, false).await?;
        let attempt = Attempt::open(self, pod)?;
        // Its peers may save a later step when they are stopped, which would not match this directory.
        if attempt.is_rank() && end.has_crashed && attempt.ledger.has_stored(scan.version) {
            return Ok(None);
        }
        let packed = self.archive_checkpoint(pod, &packer, &directory, scan.bytes).await?;
        origin.sequence = origin.sequence.saturating_add(attempt.ledger.taken);
        // A rank that has not touched its files is as torn as they were.
        origin.unsettled =
            if change == Change::Unchanged { origin.settled != origin.parent } else { end.is_killed && scan.has_files };
        // An attempt that fails early may only have added a log to the torn state that it started with.
        origin.unsettled |= end.has_failed_early && origin.settled != origin.parent;
        origin.orderly = end.ending != Ending::Crashed && !origin.unsettled;
        // What a failing program has written since its last save is an error report, and must not become the task's output.
        origin.termination_message = if end.has_crashed && !end.messages.precede(scan.changed) {
            attempt.ledger.message().or(origin.termination_message)
        } else {
            end.messages.read(path)
        };
        if !attempt.is_rank() {
            attempt.ledger.end_chain(&mut origin, scan.version);
        } else if attempt.ledger.taken > 0 {
            attempt.follow_last_set(&mut origin).await?;
        }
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
            Some(if error.diagnosis().has(CauseType::FilesFull) { NO_ROOM_TIMEOUT } else { CHECKPOINT_TIMEOUT })
        };
        self.seal(collection, timeout, status, pack).await.map(drop)
    }

    /// Uploads what `pack` returns.
    async fn seal<F: Future<Output = Result<Option<(Source, ResultSource)>, Error>>>(
        &self,
        collection: &Collection,
        timeout: impl Fn(&Error) -> Option<Timeout>,
        status: &Status,
        pack: impl Fn() -> F,
    ) -> Result<Option<ResultSource>, Error> {
        let packed = &Mutex::new(None);
        let pack = &pack;
        let upload = |transfer: Transfer| async move {
            let known = packed.lock().take();
            let Some((archive, source)) = (if known.is_some() { known } else { pack().await? }) else {
                return Ok(None);
            };
            let uploaded = transfer.upload(&archive, collection.request(source.clone())).await;
            // Otherwise the second pass did not repeat the first.
            if !matches!(uploaded, Err(transfer::Error::Modified | transfer::Error::Tree(_))) {
                *packed.lock() = Some((archive, source.clone()));
            }
            uploaded?;
            Ok(Some(source))
        };
        self.persist(timeout, status, upload).await
    }

    /// Whether no server responds.
    pub(super) async fn is_outage(&self) -> bool {
        self.client.cluster_version().await.is_err_and(|error| client::files::is_temporary(&error))
    }

    /// Repeats `upload` until it succeeds, never can, or makes no progress for the last error's `timeout`, if it has one. An outage does
    /// not count, because nothing that waits for the Pod could go on without the servers either.
    async fn persist<T, F: Future<Output = Result<T, Error>>>(
        &self,
        timeout: impl Fn(&Error) -> Option<Timeout>,
        status: &Status,
        upload: impl Fn(Transfer) -> F,
    ) -> Result<T, Error> {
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
        let mut backoff = RETRY;
        status.set("packing the files");
        loop {
            let attempt = async {
                let _permit = self.storing.acquire().await.expect("the semaphore is never closed");
                upload(transfer.clone()).await
            };
            let error = match attempt.await {
                Ok(sealed) => return Ok(sealed),
                Err(error) if error.is_final() || error.is_disk_fault() => return Err(error),
                Err(error) => error,
            };
            let limit = timeout(&error);
            if limit.is_none() || (matches!(error, Error::Transfer(_)) && self.is_outage().await) {
                *failing_since.lock() = Some(Instant::now());
            }
            let waited = failing_since.lock().get_or_insert_with(Instant::now).elapsed();
            if let Some(Timeout { in_words, .. }) = limit.filter(|limit| waited >= limit.duration) {
                return Err(Error::Stalled(in_words, Box::new(error)));
            }
            status.failed(&error);
            tokio::time::sleep(backoff.fail()).await;
        }
    }
}
