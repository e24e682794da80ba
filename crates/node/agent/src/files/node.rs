//! The files of one node: each Pod's from its set-up to its release, and the background work.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use api::cause::CauseType;
use api::files::STDIN_FILE;
use api::meta::Object;
use api::parameters::Row;
use client::Client;
use images::tree;
use pacing::Backoff;
use proto::core_v1::{Container, FilesVolumeSource, Pod};
use tokio::process::Command;
use tokio::sync::{Notify, Semaphore};
use transfer::Transfer;

use super::cache::{self, Bound};
use super::confined::Packer;
use super::copies::{Copies, CopySettings};
use super::directory::{self, Directory};
use super::error::Error;
use super::expiry;
use super::fetch::Fetcher;
use super::marker;
use super::node_cache::NodeCaches;
use super::parameters;
use super::restore::Restore;
use super::results::{Collection, RECORD};
use super::scratch::{ROOT, Scratch, children, move_to, subdirectories, unblock, unmount};
use super::shedding::Dropped;
use super::spool::Spool;
use super::status::Status;
use super::volume::{self, Owner};
use crate::runtime::listing::{is_plain, names};
use crate::types::{members, spec, uid};
use crate::volumes::Upkeep;

const UNUSED_CACHE: Bound = Bound { bytes: 10 << 30, count: 256, seconds: 24 * 3600 };
const TRIM_INTERVAL: Duration = Duration::from_secs(600);
/// One sync covers all Pods that start within this time, and those that end within it need none.
const SYNC_DELAY: Duration = Duration::from_secs(5);
/// A transfer that makes no progress for this long makes way for others, and is tried again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(20));
/// Pods whose results are stored at once, and volumes that are copied or restored at once.
const CONCURRENCY: usize = 4;

pub struct Files {
    pub node_caches: NodeCaches,
    pub(super) client: Client,
    directory: PathBuf,
    pub(super) pods: PathBuf,
    pub(super) program: PathBuf,
    /// Has its own connection, so Lease renewals never queue behind chunks.
    pub(super) transfer: Transfer,
    pub(super) copies: Arc<Copies>,
    /// The cluster version allows copies of running tasks.
    pub(super) has_copies: AtomicBool,
    scratch: Arc<Scratch>,
    fetcher: Fetcher,
    spool: Spool,
    creating: Semaphore,
    restoring: Semaphore,
    pub(super) storing: Semaphore,
    created: Notify,
}

impl Files {
    /// `program` is `raftsman-runtime`.
    pub fn open(data: &Path, program: PathBuf, client: &Client, copies: CopySettings) -> Files {
        let directory = data.join("files");
        let (scratch, transfer) = (Scratch::open(&directory), Transfer::new(client, ATTEMPT_TIMEOUT));
        Files {
            node_caches: NodeCaches::new(&directory, scratch.clone()),
            client: client.clone(),
            copies: Arc::new(Copies::new(&directory, scratch.clone(), copies)),
            has_copies: AtomicBool::new(false),
            pods: directory.join("pods"),
            fetcher: Fetcher::new(&directory, scratch.clone(), transfer.clone(), program.clone()),
            spool: Spool::new(&directory, scratch.clone(), program.clone()),
            creating: Semaphore::new(CONCURRENCY),
            restoring: Semaphore::new(CONCURRENCY),
            storing: Semaphore::new(CONCURRENCY),
            created: Notify::new(),
            directory,
            program,
            transfer,
            scratch,
        }
    }

    /// Sets up the Pod's parameters, volumes and standard inputs, and retries until that succeeds or never can. `has_started`:
    /// one of its containers has run, so a fresh volume would lack what it wrote. Cancel-safe.
    pub async fn set_up(&self, pod: &Pod, owner: Owner, has_started: bool, status: &Status) -> Result<(), Error> {
        let owner = if nix::unistd::geteuid().is_root() { owner } else { Owner::default() };
        status.set("waiting for the transfer to start");
        if has_started && self.node_caches.is_lost(uid(pod)) {
            return Err(Error::Lost);
        }
        self.retry(status, || self.node_caches.prepare(&self.client, pod)).await?;
        for container in spec(pod).init_containers.iter().chain(&spec(pod).containers) {
            self.retry(status, || self.fetch_row(pod, container, status)).await?;
        }
        for (name, source) in sources(pod) {
            let directory = self.pods.join(uid(pod)).join(&name);
            let attempt = || async {
                let existing = directory.clone();
                match unblock(move || volume::reopen(&existing)).await {
                    Err(Error::Lost) if !has_started => self.create(pod, &source, owner, &directory, status).await,
                    result => result,
                }
            };
            self.retry(status, attempt).await.map_err(|error| Error::Volume { name, source: Box::new(error) })?;
        }
        // The shim opens it on the node, where a symlink or a directory would lead out of the container.
        let mut inputs = members(spec(pod)).filter_map(|member| self.stdin(pod, member.container));
        if !inputs.all(|path| path.symlink_metadata().is_ok_and(|about| about.is_file())) {
            return Err(Error::Rejected(format!("the upload in stdinUpload has no regular file {STDIN_FILE:?}")));
        }
        Ok(())
    }

    async fn retry<F: Future<Output = Result<(), Error>>>(
        &self,
        status: &Status,
        attempt: impl Fn() -> F,
    ) -> Result<(), Error> {
        let mut backoff = RETRY;
        loop {
            let error = match attempt().await {
                Err(error) if !error.is_final() => error,
                result => return result,
            };
            status.failed(&error);
            let is_full = error.diagnosis().has(CauseType::NodeDiskFull);
            if is_full {
                self.clean(Bound::NOTHING, true).await;
            }
            if !(is_full && self.node_caches.remove_oldest().await) {
                tokio::time::sleep(backoff.fail()).await;
            }
        }
    }

    /// Unlike a volume, a row that a power failure has lost can be fetched again.
    async fn fetch_row(&self, pod: &Pod, container: &Container, status: &Status) -> Result<(), Error> {
        let Some(directory) = self.row_directory(pod, container) else { return Ok(()) };
        if marker::is_valid(&directory)? {
            return Ok(());
        }
        let index = pod.annotation(api::indexes::INDEX).and_then(|index| index.parse::<usize>().ok());
        let index = index.ok_or_else(|| Error::Parameters("a Pod without a completion index".to_owned()))?;
        let source = FilesVolumeSource { uploads: vec![container.env_upload.clone()], ..FilesVolumeSource::default() };
        let draft = self.scratch.draft()?;
        let table = self.fetcher.obtain(pod, &source, Owner::default(), &draft.path, status).await?;
        let table = table.expect("the source has an upload");
        let draft = unblock(move || parameters::save(&table, index, &draft.path).map(|()| draft)).await?;
        Ok(self.install(&draft.path, &directory)?)
    }

    fn row_directory(&self, pod: &Pod, container: &Container) -> Option<PathBuf> {
        (!container.env_upload.is_empty()).then(|| self.pods.join(uid(pod)).join(format!("{}.env", container.name)))
    }

    /// The variables of the container's `envUpload` after [`Files::set_up`].
    pub fn parameters(&self, pod: &Pod, container: &Container) -> Result<Row, api::parameters::Error> {
        self.row_directory(pod, container).map_or(Ok(Row::new()), |directory| parameters::load(&directory))
    }

    async fn create(
        &self,
        pod: &Pod,
        source: &FilesVolumeSource,
        owner: Owner,
        directory: &Path,
        status: &Status,
    ) -> Result<(), Error> {
        let (draft, own) = (self.scratch.draft()?, source.clone());
        let tree = self.fetcher.obtain(pod, source, owner, &draft.path, status).await?;
        status.set("preparing the volume");
        let permit = self.creating.acquire().await.expect("the semaphore is never closed");
        let draft = unblock(move || volume::create(&draft.path, tree.as_deref(), &own, owner).map(|()| draft)).await?;
        drop(permit);
        if let Some(checkpoint) = &source.checkpoint {
            let _permit = self.restoring.acquire().await.expect("the semaphore is never closed");
            let restore = Restore {
                program: &self.program,
                volume: &draft.path,
                owner,
                collection: &collection(pod)?,
                checkpoint,
                pod,
                fetcher: &self.fetcher,
                copies: &self.copies,
                status,
            };
            restore.run().await?;
        }
        if let Some(collection) = Collection::of(pod).filter(|collection| directory.ends_with(&collection.volume)) {
            collection.write(&self.pods.join(uid(pod)))?;
        }
        Ok(self.install(&draft.path, directory)?)
    }

    fn install(&self, draft: &Path, directory: &Path) -> io::Result<()> {
        self.scratch.discard(directory)?;
        move_to(draft, directory)?;
        self.created.notify_one();
        Ok(())
    }

    /// Records where containers find the Pod's volumes after [`Files::set_up`].
    pub fn provide(&self, pod: &Pod, upkeep: &mut Upkeep) {
        for volume in &spec(pod).volumes {
            if api::files::is_node_cache(volume) {
                upkeep.provide(&volume.name, self.node_caches.root(uid(pod)), false, None);
            }
            let Some(source) = api::files::source(volume) else { continue };
            let directory = self.pods.join(uid(pod)).join(&volume.name);
            // An exit record then implies that the results have reached the disk.
            let sync = api::files::stored_paths(source).next().map(|_| directory.clone());
            upkeep.provide(&volume.name, directory.join(ROOT), !source.results_of.is_empty(), sync);
        }
    }

    /// The file that is the container's standard input after [`Files::set_up`].
    pub fn stdin(&self, pod: &Pod, container: &Container) -> Option<PathBuf> {
        stdin_volume(container).map(|(name, _)| self.pods.join(uid(pod)).join(name).join(ROOT).join(STDIN_FILE))
    }

    /// Makes [`Files::release`] keep the Pod's directory for a rescue.
    pub fn keep(&self, pod_uid: &str) {
        if let Err(error) = directory::keep(&self.pods.join(pod_uid)) {
            tracing::warn!(pod = pod_uid, %error, "cannot keep the directory of a Pod");
        }
    }

    /// The same unless its results are sealed by then.
    pub fn mark_waiting(&self, pod_uid: &str) {
        if let Err(error) = directory::mark_waiting(&self.pods.join(pod_uid)) {
            tracing::warn!(pod = pod_uid, %error, "cannot mark the directory of a Pod whose results wait");
        }
    }

    /// A path to which the Pod has written nothing: its checkpoint if it has one, or else a collected path.
    pub fn unwritten_path(&self, pod: &Pod) -> Option<String> {
        let collection = Collection::of(pod)?;
        let root = Some(self.pods.join(uid(pod)).join(&collection.volume).join(ROOT)).filter(|root| root.exists())?;
        let is_unwritten =
            |path: &Path| root.join(path) != root && volume::is_direct(&root, path) && !volume::has_files(&root, path);
        let paths = collection.checkpoint.map_or(collection.paths, |path| vec![path]);
        paths.into_iter().find(|path| is_unwritten(Path::new(path)))
    }

    pub fn is_kept(&self, pod_uid: &str) -> bool {
        directory::kept_since(&self.pods.join(pod_uid)).is_some()
    }

    /// Whether the Pod's volume takes space that is freed when its files have been sent.
    pub fn is_sending(&self, pod_uid: &str) -> bool {
        self.pods.join(pod_uid).exists() || self.spool.is_sending(pod_uid)
    }

    /// The directories of running Pods, the kept ones, and those with partial results that are not stored yet. Blocking.
    pub fn directories(&self) -> Vec<Directory> {
        let running = children(&self.pods).into_iter().filter_map(|path| Directory::read(&path));
        running.chain(self.spool.directories()).collect()
    }

    /// The command that packs the directory, without its mode and paths.
    pub async fn snapshot(&self, directory: &Directory) -> Result<Command, Error> {
        Ok(Packer::open(&self.program, &directory.volume, &directory.collection).await?.command())
    }

    /// Gives up the files of a Pod whose containers have exited. Results that are not sealed go to the spool.
    pub fn release(&self, pod_uid: &str) -> io::Result<()> {
        let directory = self.pods.join(pod_uid);
        if !is_plain(pod_uid) || !directory.try_exists()? {
            return Ok(());
        }
        self.node_caches.unpin(pod_uid);
        if directory::is_waiting(&directory) {
            self.keep(pod_uid);
        }
        if directory.join(RECORD).exists() || self.is_kept(pod_uid) {
            self.spool.add(pod_uid, &directory)
        } else {
            self.scratch.discard(&directory)
        }
    }

    /// The UIDs of the Pods that have files here.
    pub fn recorded(&self) -> Vec<String> {
        names(&self.pods).unwrap_or_default()
    }

    /// What the Pod's volumes take of the disk, without the cache.
    pub async fn size(&self, pod_uid: &str) -> tree::Size {
        let directory = self.pods.join(pod_uid);
        unblock(move || tree::size(&directory, u64::MAX)).await
    }

    /// What the results take that wait for the servers.
    pub async fn waiting_size(&self) -> tree::Size {
        let pods = self.pods.clone();
        unblock(move || {
            let waiting = children(&pods).into_iter().filter(|pod| directory::is_waiting(pod));
            waiting.fold(tree::Size::default(), |sum, pod| sum + tree::size(&pod, u64::MAX))
        })
        .await
    }

    /// What the spool keeps in the cache.
    pub async fn pinned_bytes(&self) -> u64 {
        let spool = self.spool.directory.clone();
        unblock(move || children(&spool).iter().map(|entry| cache::pinned_bytes(entry)).sum()).await
    }

    /// For a node under disk pressure: removes all unused entries of the cache, the copies of checkpoints, and this much of the spool. Returns the
    /// Pods whose files are lost by that.
    pub async fn reclaim(&self, spooled_bytes: u64) -> Vec<String> {
        let dropped = self.spool.shed(spooled_bytes, |entry| entry.size.bytes);
        self.clean(Bound::NOTHING, true).await;
        dropped
    }

    /// Removes this many files from the spool, and returns their Pods.
    pub async fn reclaim_inodes(&self, count: u64) -> Vec<String> {
        let dropped = self.spool.shed(count, |entry| entry.size.files);
        if !dropped.is_empty() {
            self.clean(Bound::NOTHING, true).await;
        }
        dropped
    }

    /// Waits until the spool has dropped files that a user could still have fetched. Each Pod is returned once.
    pub async fn next_dropped(&self) -> Vec<Dropped> {
        self.spool.next_dropped().await
    }

    async fn clean(&self, bound: Bound, is_short: bool) {
        let copies = self.copies.clone();
        let (scratch, cache) = (self.scratch.clone(), self.fetcher.cache.clone());
        let work = move || {
            let cleaned = copies.clean(is_short);
            // Discarded volumes still pin their entries.
            scratch.empty_trash();
            cache.trim(bound).map(|()| scratch.empty_trash()).and(cleaned)
        };
        if let Err(error) = unblock(work).await {
            tracing::warn!(%error, "cannot remove unused files from the cache");
        }
    }

    async fn sync(&self) {
        let (pods, cache) = (self.pods.clone(), self.fetcher.cache.directory.clone());
        let work =
            move || marker::sync(children(&pods).iter().chain([&cache]).flat_map(|parent| subdirectories(parent)));
        if let Err(error) = unblock(work).await {
            tracing::warn!(%error, "cannot sync the files of Pods");
        }
    }

    /// Never returns.
    pub async fn run(&self) {
        let clean = async {
            loop {
                self.clean(UNUSED_CACHE, false).await;
                let _ = tokio::time::timeout(TRIM_INTERVAL, self.scratch.discarded.notified()).await;
            }
        };
        let sync = async {
            loop {
                self.sync().await;
                self.created.notified().await;
                tokio::time::sleep(SYNC_DELAY).await;
            }
        };
        tokio::join!(
            clean,
            sync,
            self.node_caches.run(),
            self.spool.keep_packing(),
            expiry::run(&self.client, &self.spool),
            self.spool.keep_uploading(&self.transfer)
        );
    }

    /// Unmounts all volumes, and keeps their files. No container may run.
    pub async fn shut_down(&self) {
        self.sync().await;
        let caches = children(&self.node_caches.directory);
        if let Err(error) = unblock(move || marker::sync(caches.into_iter())).await {
            tracing::warn!(%error, "cannot sync nodeCache volumes");
        }
        let parents = children(&self.directory);
        unblock(move || parents.iter().flat_map(|parent| children(parent)).for_each(|it| unmount(&it))).await;
    }
}

pub(super) fn collection(pod: &Pod) -> Result<Collection, Error> {
    Collection::of(pod).ok_or_else(|| Error::Rejected("no Job controls the Pod".to_owned()))
}

/// A container's standard input is a volume of its own, because the container can reopen it for writing through `/proc`.
fn stdin_volume(container: &Container) -> Option<(String, FilesVolumeSource)> {
    let uploads = (!container.stdin_upload.is_empty()).then(|| vec![container.stdin_upload.clone()])?;
    Some((format!("{}.stdin", container.name), FilesVolumeSource { uploads, ..FilesVolumeSource::default() }))
}

fn sources(pod: &Pod) -> Vec<(String, FilesVolumeSource)> {
    let volumes = spec(pod).volumes.iter().filter_map(|it| Some((it.name.clone(), api::files::source(it)?.clone())));
    volumes.chain(members(spec(pod)).filter_map(|member| stdin_volume(member.container))).collect()
}
