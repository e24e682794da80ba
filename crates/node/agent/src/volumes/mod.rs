//! A Pod's volumes: made before its first container starts, kept as new as what they come from, and removed at its end.
//!
//! ```text
//!  DATA/volumes/UID/NAME/    emptyDir: what the containers put there, on disk or in memory    (folder.rs)
//!                            configMap, secret, downwardAPI, projected: files                 (files.rs, content.rs)
//!  DATA/memory/UID/NAME/     the same where they hold a Secret or a token
//!  any place of the node     hostPath                                                         (host_path.rs)
//!  outside the Pod's folder  persistentVolumeClaim, ephemeral, nfs                            (persistent/, driver/)
//! ```
//!
//! Some volumes a Pod has without naming them (implied.rs).
//!
//! All that is known of a volume lies in its folder. So another agent can go on with it, and what a crash left is found by the Pods' uids.
//!
//! ConfigMaps and Secrets are read again now and then. A watch for each would be newer by seconds, but most Jobs end before
//! anything changes, and the API server would hold a stream for every name on every node.

mod container;
mod content;
mod driver;
pub mod executable;
mod files;
mod folder;
mod host_path;
pub mod implied;
mod mounts;
mod persistent;
pub mod sub_path;
mod subprocess;
pub mod token;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::cause::{CauseType, Diagnosis};
use chrono::TimeDelta;
use client::{Client, Recorder};
use images::tree;
use pacing::Backoff;
use proto::core_v1::{Container, EmptyDirVolumeSource, FileKeySelector, Pod, ProjectedVolumeSource, Volume};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::folders;
use crate::launch::downward::Facts;
use crate::memory::Memory;
use crate::runtime::RuntimeError;
use crate::sources;
use crate::types::{spec, uid};
use files::{File, Given};
use folder::Medium;
use persistent::{Available, Progress, Storage};
pub use persistent::{ClaimMeter, ClaimUsage, Fate, Releaser};
pub use subprocess::{COMMAND as HELPER_COMMAND, run_helper};

/// How old the files of a running Pod may be, and how long a folder may be larger than it should. Kubernetes takes up to a minute.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// Between two tries to make a Pod's volumes, as with a kubelet.
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(122));
/// The same for a persistent volume, which often waits for something that an operator is repairing.
const PERSISTENT_RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));

const UNSUPPORTED: &str = "no volume plugin matched; use persistentVolumeClaim, ephemeral, nfs, hostPath or emptyDir";

/// The volumes of this node's Pods.
pub struct Volumes {
    folder: PathBuf,
    /// For what no disk may have.
    memory: Memory,
    client: Client,
    /// Tells one run of the machine from the next.
    boot: String,
    storage: Storage,
    signer: token::Signer,
}

/// What a worker knows of its Pod's volumes.
#[derive(Default)]
pub struct Upkeep {
    /// All but the persistent ones are there.
    ready: bool,
    /// Their files can't change any more.
    settled: BTreeSet<String>,
    /// When they are looked at again.
    due: Option<Instant>,
    /// How often in a row they could not be made.
    failures: u32,
    /// The looks at how large a volume is that go on, by volume. A worker that was woken meanwhile waits for the same one.
    looks: BTreeMap<String, JoinHandle<bool>>,
    /// The same for places of the node.
    host_paths: BTreeMap<String, host_path::Check>,
    /// The read-only hostPath volumes whose path did not exist at set-up.
    missing: BTreeSet<String>,
    persistent: Progress,
    /// The `files` and `nodeCache` volumes, which another module sets up.
    provided: BTreeMap<String, Available>,
}

impl Upkeep {
    /// Counts a failure, and says after how long it is tried again: half a second first, then twice as long each time.
    pub fn failed(&mut self) -> TimeDelta {
        self.failures += 1;
        if self.persistent.is_waiting_for_helper() {
            self.failures = 1;
        }
        let backoff = if self.ready { PERSISTENT_RETRY } else { RETRY };
        TimeDelta::from_std(backoff.delay(self.failures - 1)).unwrap_or_default()
    }

    /// Makes a `files` volume available at `path`. The file system of `sync` is synced when a container that writes it exits.
    pub fn provide(&mut self, name: &str, path: PathBuf, is_read_only: bool, sync: Option<PathBuf>) {
        let sync = sync.into_iter().collect();
        let available = Available { path, is_read_only, is_protected: is_read_only, options: Vec::new(), sync };
        self.provided.insert(name.to_owned(), available);
    }

    /// The volumes that are outside the Pod's directory, by name.
    fn available(&self) -> BTreeMap<String, Available> {
        self.persistent.available.clone().into_iter().chain(self.provided.clone()).collect()
    }

    /// One path on each file system that the container can write through a persistent volume. Valid after [`Volumes::prepare`].
    pub fn written_by(&self, pod: &Pod, container: &Container) -> Vec<PathBuf> {
        // In a shared PID namespace, /proc/PID/root leads to the mounts of the other containers.
        let sees_all = spec(pod).share_process_namespace == Some(true);
        let writes = |name: &str| container.volume_mounts.iter().any(|mount| mount.name == name && !mount.read_only);
        let written = self.available().into_iter().filter(|(name, _)| sees_all || writes(name));
        written.flat_map(|(_, volume)| volume.sync).collect()
    }
}

/// A failure that another node may not have.
fn mount_failure(volume: &str, message: String) -> Diagnosis {
    Diagnosis::new(message, CauseType::NodeMount.named(volume))
}

impl Volumes {
    pub fn open(data: &Path, client: Client) -> io::Result<Volumes> {
        let folder = data.join("volumes");
        folders::make(&folder)?;
        let memory = Memory::open(data)?;
        let boot = shim::process::boot_id()?;
        let storage = Storage::open(data, client.clone())?;
        Ok(Volumes { folder, memory, client, boot, storage, signer: token::Signer::default() })
    }

    /// Deletes the data of released persistent volumes, and reports orphaned ones. Never returns.
    pub async fn run(&self, node: &str, recorder: Option<Recorder>) {
        persistent::run(&self.storage, node, recorder).await;
    }

    /// Makes what is missing of a Pod's volumes. Errors are the message of the event `FailedMount`. Cancel-safe: whoever calls it
    /// again goes on with what is there.
    pub async fn prepare(&self, facts: &Facts<'_>, upkeep: &mut Upkeep) -> Result<(), Diagnosis> {
        let failed = |name: &str, why: Diagnosis| {
            why.reworded(|it| format!("MountVolume.SetUp failed for volume {name:?} : {it}"))
        };
        if !upkeep.ready {
            for volume in spec(facts.pod).volumes.iter().filter(|volume| !persistent::is_persistent(volume)) {
                self.set_up(volume, facts, upkeep).await.map_err(|problem| failed(&volume.name, problem))?;
            }
            upkeep.ready = true;
        }
        // Before every start, because a disk may have been unmounted since the last one.
        let result = self.storage.set_up(facts.pod, &mut upkeep.persistent).await;
        result.map_err(|(name, error)| {
            failed(
                &name,
                if error.is_node_specific() { mount_failure(&name, error.to_string()) } else { error.diagnosis() },
            )
        })
    }

    /// The files that a container's variables come from, by volume and path.
    pub fn read(&self, pod: &Pod, container: &Container) -> BTreeMap<(String, String), Option<String>> {
        let references = container.env.iter().filter_map(|env| env.value_from.as_ref()?.file_key_ref.as_ref());
        let read = |reference: &FileKeySelector| {
            let volume = spec(pod).volumes.iter().find(|volume| volume.name == reference.volume_name);
            let is_own = volume
                .and_then(|volume| volume.volume_source.as_ref())
                .is_some_and(|source| source.empty_dir.is_some());
            let folder = self.folder.join(uid(pod)).join(&reference.volume_name);
            let text = is_own.then(|| sub_path::read(&folder, &reference.path)).and_then(Result::ok);
            ((reference.volume_name.clone(), reference.path.clone()), text)
        };
        references.map(read).collect()
    }

    /// Keeps a Pod's files as new as what they come from. Ends only when a folder has become too large, with the reason why the Pod
    /// is evicted. Cancel-safe.
    pub async fn keep(&self, facts: &Facts<'_>, upkeep: &mut Upkeep) -> String {
        let volumes = &spec(facts.pod).volumes;
        if volumes.is_empty() {
            return std::future::pending().await;
        }
        loop {
            let due = *upkeep.due.get_or_insert_with(|| Instant::now() + LOOK_EVERY);
            tokio::time::sleep_until(due).await;
            for volume in volumes {
                if let Some(message) = self.too_large(volume, facts.pod, upkeep).await {
                    return message;
                }
                if files::is_made_of_files(volume)
                    && !upkeep.settled.contains(&volume.name)
                    && let Err(problem) = self.set_up(volume, facts, upkeep).await
                {
                    // The files stay as they were.
                    tracing::debug!(volume = volume.name, problem = problem.message, "cannot refresh a volume's files");
                }
            }
            upkeep.due = None;
        }
    }

    /// Removes the volumes of a Pod that runs no more. Persistent ones are only unmounted.
    pub async fn remove(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        // An NFS mount that cannot be detached must not keep the Pod's Secrets on the node.
        let (unmounted, removed) = tokio::join!(self.storage.tear_down(pod_uid), self.remove_own(pod_uid));
        unmounted.map_err(RuntimeError::at(&self.folder.with_file_name("mounts").join(pod_uid))).and(removed)
    }

    /// Unmounts the persistent volumes of all Pods. No container may run.
    pub async fn unmount_all(&self) {
        let uids = self.storage.recorded();
        let results = futures::future::join_all(uids.iter().map(|uid| self.storage.unmount(uid))).await;
        for error in results.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "cannot unmount a volume");
        }
    }

    async fn remove_own(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        let folder = self.folder.join(pod_uid);
        if pod_uid.is_empty() || !folder.exists() {
            return Ok(());
        }
        let (memory, uid) = (self.memory.clone(), pod_uid.to_owned());
        // The folder that names the Pod goes last, so that a crash between the two is made up for.
        let work =
            move || memory.remove(&uid).and_then(|()| folder::remove_all(&folder)).map_err(RuntimeError::at(&folder));
        threads::blocking(work).await.expect("removing files does not panic")
    }

    /// What a Pod's volumes take of the disk. Persistent ones do not count.
    pub async fn size(&self, pod_uid: &str) -> tree::Size {
        let folder = self.folder.join(pod_uid);
        let work = move || tree::size(&folder, u64::MAX);
        threads::blocking(work).await.expect("looking at files does not panic")
    }

    pub fn claim_meter<'a>(&'a self, node: &'a str) -> ClaimMeter<'a> {
        ClaimMeter::new(&self.storage, node)
    }

    pub fn releaser<'a>(&'a self, node: &'a str) -> Releaser<'a> {
        Releaser::new(&self.storage, node)
    }

    /// Removes what all Pods have in memory. No container may run.
    pub fn empty_memory(&self) -> Result<(), RuntimeError> {
        self.recorded()?.into_iter().try_for_each(|uid| {
            let folder = self.folder.join(&uid);
            let emptied = folder::empty_memory(&folder).and_then(|()| self.memory.remove(&uid));
            emptied.map_err(RuntimeError::at(&folder))
        })
    }

    /// The uids of all Pods that have volumes here.
    pub fn recorded(&self) -> Result<Vec<String>, RuntimeError> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        let names = fs::read_dir(&self.folder).and_then(|entries| entries.map(name).collect());
        let mut names: BTreeSet<String> = names.map_err(RuntimeError::at(&self.folder))?;
        names.extend(self.storage.recorded());
        Ok(names.into_iter().collect())
    }

    async fn set_up(&self, volume: &Volume, facts: &Facts<'_>, upkeep: &mut Upkeep) -> Result<(), Diagnosis> {
        let source = volume.volume_source.clone().unwrap_or_default();
        if let Some(host_path) = &source.host_path {
            let is_writable = api::volumes::mount::is_writable(spec(facts.pod), &volume.name, "");
            let check = upkeep
                .host_paths
                .entry(volume.name.clone())
                .or_insert_with(|| host_path::check(host_path, is_writable));
            let Ok(prepared) = tokio::time::timeout(subprocess::TIMEOUT, check).await else {
                let (path, limit) = (&host_path.path, subprocess::TIMEOUT.as_secs());
                let message = format!("context deadline exceeded: hostPath {path} did not respond within {limit} s");
                return Err(mount_failure(&volume.name, message));
            };
            upkeep.host_paths.remove(&volume.name);
            let prepared =
                prepared.unwrap_or_else(|_| Err(format!("cannot start a thread to check {}", host_path.path)));
            match prepared.map_err(|message| mount_failure(&volume.name, message))? {
                host_path::Outcome::Ready => {}
                host_path::Outcome::Created => self.warn_of_created_host_path(facts.pod, &host_path.path),
                host_path::Outcome::Missing => {
                    upkeep.missing.insert(volume.name.clone());
                }
            }
            return Ok(());
        }
        let folder = self.folder.join(uid(facts.pod)).join(&volume.name);
        let medium = match (&source.empty_dir, files::projected(&source)) {
            (_, Some(files)) => {
                if self.fill(&folder, &files, facts).await? {
                    upkeep.settled.insert(volume.name.clone());
                }
                return Ok(());
            }
            (Some(empty), None) => medium(empty),
            (None, None) if source.files.is_some() || source.node_cache.is_some() => return Ok(()),
            (None, None) => return Err(UNSUPPORTED.into()),
        };
        make(&folder, medium, facts).map_err(|error| mount_failure(&volume.name, error.to_string()))
    }

    /// Writes a volume's files as they are now; says whether they will stay so.
    async fn fill(&self, folder: &Path, volume: &ProjectedVolumeSource, facts: &Facts<'_>) -> Result<bool, Diagnosis> {
        let namespace = facts.namespace();
        let sources =
            sources::read(&self.client, namespace, files::wanted(volume)).await.map_err(|error| error.to_string())?;
        let mut tokens = BTreeMap::new();
        for asked in files::tokens(volume) {
            let before = fs::read_to_string(folder.join(content::CURRENT).join(&asked.path)).unwrap_or_default();
            let token = if token::is_fresh(&before, self.client.now())
                && !self.signer.supersedes(&self.client, &before).await
            {
                before
            } else {
                let account = &spec(facts.pod).service_account_name;
                let request = token::request(facts.pod, asked);
                let made = self.client.create_token(namespace, account, request).await;
                made.map_err(|error| format!("failed to fetch token: {error}"))?
            };
            tokens.insert(asked.path.clone(), token);
        }
        let mut files = files::files(volume, &Given { facts, sources: &sources, tokens: &tokens })?;
        if folder.ends_with(implied::ACCESS) {
            files.insert("ca.crt".to_owned(), File { bytes: self.client.authority(), mode: 0o644, owner: None });
        }
        // From here on nothing waits, so nobody can drop this half-way.
        let medium = if files::is_secret(volume) { Medium::Secret(&self.memory) } else { Medium::Disk };
        let written =
            make(folder, medium, facts).and_then(|()| content::write(folder, &files, files::group(facts), &self.boot));
        written.map_err(|error| Diagnosis::new(error.to_string(), CauseType::NodeSetup))?;
        Ok(files::is_settled(volume, &sources))
    }

    /// Why the Pod has to go, if this volume is larger than it may be.
    async fn too_large(&self, volume: &Volume, pod: &Pod, upkeep: &mut Upkeep) -> Option<String> {
        let empty_dir = volume.volume_source.as_ref()?.empty_dir.as_ref()?;
        if matches!(medium(empty_dir), Medium::Memory(_)) {
            // The kernel holds that limit.
            return None;
        }
        let limit = size_limit(empty_dir)?;
        let folder = self.folder.join(uid(pod)).join(&volume.name);
        let begin = || threads::blocking(move || tree::exceeds(&folder, limit));
        let look = upkeep.looks.entry(volume.name.clone()).or_insert_with(begin);
        let exceeds = look.await.expect("looking at files does not panic");
        upkeep.looks.remove(&volume.name);
        let shown = &empty_dir.size_limit.as_ref()?.string;
        exceeds.then(|| format!("Usage of EmptyDir volume {:?} exceeds the limit {shown:?}. ", volume.name))
    }
}

fn make(folder: &Path, medium: Medium, facts: &Facts) -> io::Result<()> {
    let of_pod = folder.parent().expect("a volume lies in its Pod's folder");
    DirBuilder::new().recursive(true).mode(0o700).create(of_pod)?;
    folder::make(folder, medium, files::group(facts))
}

fn medium(empty_dir: &EmptyDirVolumeSource) -> Medium<'static> {
    match empty_dir.medium.as_str() {
        "Memory" => Medium::Memory(size_limit(empty_dir)),
        _ => Medium::Disk,
    }
}

/// In bytes; none for a limit of 0, as in Kubernetes.
fn size_limit(empty_dir: &EmptyDirVolumeSource) -> Option<u64> {
    let (nanos, _) = proto::quantity::parse(&empty_dir.size_limit.as_ref()?.string).ok()?;
    u64::try_from(nanos / 1_000_000_000).ok().filter(|bytes| *bytes > 0)
}
