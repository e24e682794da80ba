//! Takes copies of a running Pod's checkpoint, and uploads them. `copier.rs` decides when.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};

use api::checkpoint::{EXECUTOR_PROGRESS, is_executor};
use chrono::Utc;
use prost::Message;
use proto::core_v1::Pod;
use proto::raftsman_v1::{CheckpointOrigin, CollectedFiles, ResultSource, TaskResult};
use transfer::{CHECKPOINT_BYTES_MAX, Source, Transfer};

use super::checkpoint;
use super::collected::{self, MessageFiles};
use super::confined::{Mode, Packer, Scan};
use super::copies::{CHECKPOINT, COLLECTED, QUIET_PART, SOURCE};
use super::error::Error;
use super::ledger::{Ledger, Stored, Taken};
use super::node::{Files, collection};
use super::restore::chain;
use super::results::Collection;
use super::scratch::{ROOT, children, unblock};
use crate::types::uid;

/// The copies of one Pod.
pub(super) struct Attempt<'a> {
    pub files: &'a Files,
    pod: &'a Pod,
    collection: Collection,
    pub volume: PathBuf,
    pub ledger: Ledger,
    /// The origin of a checkpoint that directly follows the attempt's start.
    pub start: CheckpointOrigin,
}

impl<'a> Attempt<'a> {
    pub fn open(files: &'a Files, pod: &'a Pod) -> Result<Attempt<'a>, Error> {
        let collection = collection(pod)?;
        let volume = files.pods.join(uid(pod)).join(&collection.volume);
        let start = checkpoint::origin(&volume, false)?;
        Ok(Attempt { files, pod, ledger: Ledger::read(&volume)?, collection, volume, start })
    }

    pub fn is_rank(&self) -> bool {
        self.start.gang.is_some()
    }

    pub fn path(&self) -> &str {
        self.collection.checkpoint.as_deref().unwrap_or_default()
    }

    pub fn packer(&self) -> Packer {
        Packer::new(&self.files.program, &self.volume, &self.collection)
    }

    fn collected_paths(&self) -> Vec<String> {
        collected::paths(&self.volume.join(ROOT), &self.collection)
    }

    /// The executor's bookkeeping must not pass on collected files that are ahead of its call's own state.
    pub async fn scan(&self, finds_writers: bool) -> Result<Scan, Error> {
        let is_single_call = is_executor(self.path()) && !self.collected_paths().is_empty();
        self.packer().scan(if is_single_call { EXECUTOR_PROGRESS } else { self.path() }, finds_writers).await
    }

    /// Changes with the collected files and the termination message.
    pub async fn output_version(&self, messages: &MessageFiles) -> Result<u64, Error> {
        let mut hasher = DefaultHasher::new();
        for path in self.collected_paths() {
            self.packer().scan(&path, false).await?.version.hash(&mut hasher);
        }
        messages.read(self.path()).map(|message| message.text).hash(&mut hasher);
        Ok(hasher.finish())
    }

    /// The origin of the next copy.
    fn next_origin(&self, paths: &[String], messages: &MessageFiles) -> Result<CheckpointOrigin, Error> {
        Ok(CheckpointOrigin {
            sequence: self.start.sequence.saturating_add(self.ledger.taken),
            copy: self.ledger.taken + 1,
            collected: Some(collected::describe(self.pod, paths)),
            termination_message: messages.read(self.path()),
            ..checkpoint::origin(&self.volume, !paths.is_empty())?
        })
    }

    /// Copies the checkpoint, and then the collected files, which may be ahead of it but never behind. Without `may_be_unsettled`,
    /// a directory that changes meanwhile is not copied.
    pub async fn take(&mut self, before: Scan, may_be_unsettled: bool, messages: &MessageFiles) -> Result<(), Error> {
        let copies = &self.files.copies;
        if before.bytes > CHECKPOINT_BYTES_MAX {
            let limit = CHECKPOINT_BYTES_MAX >> 30;
            return Err(Error::Rejected(format!(
                "{} exceeds the limit of {limit} GiB; keep fewer saves in it",
                self.path()
            )));
        }
        let _permit = copies.taking.acquire().await.expect("the semaphore is never closed");
        if self.ledger.unsent.is_none() {
            copies.discard(uid(self.pod))?;
        }
        let shared = copies.clone();
        let room = unblock(move || shared.require_room(before.bytes)).await?;
        let draft = copies.draft()?;
        let time = Utc::now().timestamp();
        let packer = self.packer();
        let packed = packer
            .copy(Mode::Checkpoint, &[self.path().to_owned()], before.has_files, room, &draft.path.join(CHECKPOINT))
            .await?;
        let is_quiet = before.age >= copies.settings.interval / QUIET_PART && !before.has_writer;
        let is_unchanged = self.scan(false).await?.version == before.version;
        let is_unsettled = before.has_files && !(is_quiet && is_unchanged);
        if !is_unchanged && !may_be_unsettled {
            return Ok(());
        }
        let number = self.ledger.taken + 1;
        let paths = self.collected_paths();
        let output = self.output_version(messages).await.ok();
        let mut origin = CheckpointOrigin { unsettled: is_unsettled, ..self.next_origin(&paths, messages)? };
        let has_collected = !collected::are_empty(&self.volume.join(ROOT), &paths);
        if has_collected {
            let packed =
                packer.copy(Mode::Verbatim, &paths, false, copies.room()?, &draft.path.join(COLLECTED)).await?;
            origin.incomplete |= packed.has_omitted;
        }
        let is_progress = self.ledger.version != Some(before.version) && before.has_files;
        if let Some(gang) = &mut origin.gang {
            gang.progress = is_progress;
            gang.empty = !before.has_files && !has_collected;
        }
        let warning = if before.has_files { packed.warnings } else { String::new() };
        let source = ResultSource { checkpoint: Some(origin), warning, ..self.collection.source() };
        fs::write(draft.path.join(SOURCE), source.encode_to_vec())?;
        let directory = draft.path.clone();
        unblock(move || sync(&directory)).await?;
        copies.install(&draft, uid(self.pod))?;
        self.ledger.taken = number;
        self.ledger.version = Some(before.version);
        self.ledger.set_output(output, source.checkpoint.and_then(|origin| origin.termination_message));
        self.ledger.has_saved |= is_progress;
        self.ledger.unsent = Some(Taken { number, version: before.version, is_unsettled, time });
        let installed = copies.of(uid(self.pod));
        unblock(move || atomic_file::sync_dir(atomic_file::parent(&installed))).await?;
        Ok(self.ledger.write(&self.volume).await?)
    }

    /// The description of the node's unsent copy. It is missing after disk pressure, and ahead of the ledger after a crash.
    fn unsent_source(&self) -> Option<(Taken, ResultSource)> {
        let copy = self.ledger.unsent?;
        let source = ResultSource::decode(&*fs::read(self.files.copies.of(uid(self.pod)).join(SOURCE)).ok()?).ok()?;
        (source.checkpoint.as_ref()?.copy == copy.number).then_some((copy, source))
    }

    /// Makes the next scan copy the directory again.
    pub fn forget_unsent(&mut self) {
        if self.ledger.unsent.take().is_some() && self.ledger.has_saved {
            self.ledger.version = None;
        }
    }

    /// Stores the unsent copy, if there is one. Its collected files go first, so that it never lacks them after a crash. Returns
    /// why they are incomplete.
    pub async fn upload(&mut self, transfer: &Transfer, set: Option<i64>) -> Result<Option<String>, Error> {
        let Some((copy, mut source)) = self.unsent_source() else {
            self.forget_unsent();
            return Ok(None);
        };
        let mut origin = source.checkpoint.take().unwrap_or_default();
        if let Some(gang) = &mut origin.gang {
            gang.id = set.unwrap_or_default();
            self.follow_last_set(&mut origin).await?;
        } else {
            self.ledger.continue_chain(&mut origin);
        }
        let copies = &self.files.copies;
        let archive = copies.hash(uid(self.pod), &self.collection.namespace).await?;
        let mut omission = None;
        let collected = copies.of(uid(self.pod)).join(COLLECTED);
        if collected.exists() {
            match self.upload_collected(transfer, &Source::from_tar(&collected).await?, &mut origin).await {
                // A restore notices that they are missing.
                Err(error) if error.is_full() => {
                    omission = Some(format!("its collected files are not stored: {error}"))
                }
                uploaded => uploaded?,
            }
        }
        let parent = origin.parent.clone();
        let settled = origin.settled.clone();
        let skipped = origin.skipped.clone();
        source.checkpoint = Some(origin);
        let id = transfer.upload(&archive, self.collection.request(source)).await?.id;
        self.ledger.unsent = None;
        self.ledger.stored = Some(Stored { copy, id, parent, settled, skipped });
        self.ledger.write(&self.volume).await?;
        Ok(omission)
    }

    /// Adds the archive's digest to `origin`, also if the upload fails.
    async fn upload_collected(
        &self,
        transfer: &Transfer,
        archive: &Source,
        origin: &mut CheckpointOrigin,
    ) -> Result<(), transfer::Error> {
        let described = origin.collected.take().unwrap_or_default();
        origin.collected = Some(CollectedFiles { digest: archive.digest(), bytes: archive.bytes(), ..described });
        let source = ResultSource { checkpoint: Some(origin.clone()), collected: true, ..self.collection.source() };
        transfer.upload(archive, self.collection.request(source)).await.map(drop)
    }

    /// Stores the collected files and the termination message again, as those of the stored copy, unless the program saves
    /// meanwhile. `output`: their version before this call.
    pub async fn amend(&mut self, output: u64, messages: &MessageFiles) -> Result<(), Error> {
        let Some(stored) = self.ledger.stored.clone() else { return Ok(()) };
        let copies = &self.files.copies;
        let paths = self.collected_paths();
        let mut origin = CheckpointOrigin {
            // A higher one would mark the files of a copy that is still being sent.
            sequence: self.start.sequence.saturating_add(stored.copy.number - 1),
            amends: stored.id,
            ..self.next_origin(&paths, messages)?
        };
        let draft = copies.draft()?;
        let archive = draft.path.join(COLLECTED);
        let taking = copies.taking.acquire().await.expect("the semaphore is never closed");
        let packed = self.packer().copy(Mode::Verbatim, &paths, false, copies.room()?, &archive).await?;
        drop(taking);
        if self.scan(false).await?.version != stored.copy.version {
            return Ok(());
        }
        origin.incomplete |= packed.has_omitted;
        self.ledger.taken = origin.copy;
        self.ledger.write(&self.volume).await?;
        let _permit = copies.uploading.acquire().await.expect("the semaphore is never closed");
        self.upload_collected(&self.files.transfer, &Source::from_tar(&archive).await?, &mut origin).await?;
        self.ledger.set_output(Some(output), origin.termination_message);
        Ok(self.ledger.write(&self.volume).await?)
    }

    /// The stored checkpoints of one of the Job's tasks.
    pub async fn chain(&self, index: Option<u32>) -> Result<Vec<TaskResult>, Error> {
        let id = api::checkpoint::of_pod(crate::types::spec(self.pod)).map_or("", |own| &own.id);
        chain(&self.files.transfer, &self.collection, id, index).await
    }

    /// A rank's checkpoint descends from its part of the last whole set, so that incomplete sets never push that out.
    pub async fn follow_last_set(&self, origin: &mut CheckpointOrigin) -> Result<(), Error> {
        let source = self.collection.source();
        let chain = self.chain(source.index).await?;
        let mut own = chain.into_iter().filter(|link| link.pod == source.pod && !link.unmatched);
        let is_earlier = |link: &CheckpointOrigin| link.copy > 0 && link.copy != origin.copy;
        if let Some(link) = own.find(|link| link.checkpoint.as_ref().is_some_and(is_earlier)) {
            let set = link.checkpoint.unwrap_or_default();
            origin.settled = if set.unsettled { set.settled } else { link.id.clone() };
            origin.parent = link.id;
            origin.skipped.clear();
        }
        Ok(())
    }
}

/// Blocking.
fn sync(directory: &Path) -> io::Result<()> {
    children(directory).iter().try_for_each(|file| File::open(file)?.sync_data())?;
    atomic_file::sync_dir(directory)
}
