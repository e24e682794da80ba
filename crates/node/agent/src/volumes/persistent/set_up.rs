//! Sets up and tears down the persistent volumes of one Pod.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use api::volumes::mount;
use client::{Client, EventDraft, Recorder};
use proto::core_v1::{PersistentVolume, Pod, Volume, VolumeDirectory};
use tokio::time::Instant;

use super::attachment::{Attachment, Attachments, PodAttachments};
use super::error::Error;
use super::resolve::{bind_options, fetch, is_persistent, resolve};
use super::roots::Roots;
use crate::types::{spec, uid};
use crate::volumes::driver::directory::{Directory, RootKind};
use crate::volumes::driver::ownership::FsGroup;
use crate::volumes::driver::{Driver, MountRequest, Mounted};
use crate::volumes::subprocess::{self, Call, Request};

/// Containers that start within this time share one check of the volumes.
const CHECK_VALID_FOR: Duration = Duration::from_secs(1);
const QUIET_FOR: Duration = Duration::from_millis(1500);
const QUIET_RETRY: Duration = Duration::from_millis(50);
/// The mount is detached at once. Only releasing its superblock can take longer.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// The persistent volumes of this node.
pub struct Storage {
    pub(super) client: Client,
    pub(super) attachments: Attachments,
    pub(super) roots: Roots,
    pub(super) recorder: OnceLock<Recorder>,
    /// How many volumes this agent has deleted.
    pub(super) deletions: AtomicU64,
}

/// A volume that containers can bind-mount.
#[derive(Clone, Debug, Default)]
pub struct Available {
    pub path: PathBuf,
    pub is_read_only: bool,
    /// See [`Attachment::is_protected`].
    pub is_protected: bool,
    pub options: Vec<String>,
    /// See [`Mounted::sync`].
    pub sync: Vec<PathBuf>,
}

/// What a worker knows of its Pod's persistent volumes.
#[derive(Default)]
pub struct Progress {
    /// By volume name.
    pub available: BTreeMap<String, Available>,
    began_at: Option<Instant>,
    checked_at: Option<Instant>,
    /// Helpers that have not responded yet. The next attempt waits for the same ones.
    calls: BTreeMap<String, Call<Mounted>>,
}

impl Progress {
    pub fn is_waiting_for_helper(&self) -> bool {
        !self.calls.is_empty()
    }
}

impl Storage {
    pub fn open(data: &Path, client: Client) -> io::Result<Storage> {
        let data = std::path::absolute(data)?;
        let (attachments, roots) = (Attachments::open(&data)?, Roots::open(&data)?);
        Ok(Storage { client, attachments, roots, recorder: OnceLock::new(), deletions: AtomicU64::new(0) })
    }

    /// Makes the Pod's persistent volumes available, or checks that they still are. An error names the volume. Cancel-safe.
    pub async fn set_up(&self, pod: &Pod, progress: &mut Progress) -> Result<(), (String, Error)> {
        let is_checked = progress.checked_at.is_some_and(|at| at.elapsed() < CHECK_VALID_FOR);
        if is_checked || !spec(pod).volumes.iter().any(is_persistent) {
            return Ok(());
        }
        let mut attachments = self.attachments.of(uid(pod)).unwrap_or_default();
        for volume in spec(pod).volumes.iter().filter(|volume| is_persistent(volume)) {
            let held = attachments.get(&volume.name);
            if held.is_none_or(|held| !held.is_set_up) && !progress.calls.contains_key(&volume.name) {
                let resolved = self.resolve(pod, volume, held, progress).await;
                attachments.insert(volume.name.clone(), resolved.map_err(|error| (volume.name.clone(), error))?);
            }
        }
        self.attachments.store(uid(pod), &attachments)?;
        for name in attachments.keys().cloned().collect::<Vec<_>>() {
            self.mount(pod, &name, &mut attachments, progress).await.map_err(|error| (name, error))?;
        }
        progress.checked_at = Some(Instant::now());
        Ok(())
    }

    /// A new Pod waits a little for its claim without an event.
    async fn resolve(
        &self,
        pod: &Pod,
        volume: &Volume,
        held: Option<&Attachment>,
        progress: &mut Progress,
    ) -> Result<Attachment, Error> {
        loop {
            let waited = progress.began_at.get_or_insert_with(Instant::now).elapsed();
            match resolve(&self.client, pod, volume, held).await {
                Err(error) if error.is_expected_at_first() && waited < QUIET_FOR => {
                    tokio::time::sleep(waited.max(QUIET_RETRY)).await;
                }
                resolved => return resolved,
            }
        }
    }

    async fn mount(
        &self,
        pod: &Pod,
        name: &str,
        attachments: &mut PodAttachments,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let mut attachment = attachments[name].clone();
        // A Pod may name one claim in several volumes.
        let is_written = attachments.iter().any(|(alias, other)| {
            let is_same = alias == name || (!other.claim_uid.is_empty() && other.claim_uid == attachment.claim_uid);
            is_same && !other.is_protected() && mount::is_writable(spec(pod), alias, "")
        });
        let fs_group = self.fs_group(pod, &attachment).filter(|_| is_written);
        let call = progress.calls.entry(name.to_owned()).or_insert_with(|| {
            let driver = match &attachment.driver {
                Driver::Directory(directory) => Driver::Directory(self.roots.locate(directory)),
                other => other.clone(),
            };
            let (mount_point, is_read_only) = (self.attachments.mount_point(uid(pod), name), attachment.is_read_only);
            Call::start(&Request::Mount(MountRequest { driver, mount_point, fs_group, is_read_only, is_written }))
        });
        let Some(mounted) = call.within(subprocess::TIMEOUT).await else {
            return Err(if fs_group.is_some() { Error::SlowOwnership } else { Error::NoResponse });
        };
        progress.calls.remove(name);
        let Mounted { path, sync, ownership_error } = mounted?;
        if !attachment.is_set_up {
            if let Driver::Directory(directory) = &mut attachment.driver {
                self.roots.remember(directory).map_err(Error::Record)?;
                self.report_initialized(directory, &path).await?;
                directory.is_initialized = true;
            }
            self.warn_of_limits(pod, name, &attachment, is_written, ownership_error);
            attachment.is_set_up = true;
            attachments.insert(name.to_owned(), attachment.clone());
            self.attachments.store(uid(pod), attachments).map_err(|(_, error)| error)?;
        }
        let (options, is_read_only) = (bind_options(&attachment).0, attachment.is_read_only);
        let is_protected = attachment.is_protected();
        progress.available.insert(name.to_owned(), Available { path, is_read_only, is_protected, options, sync });
        Ok(())
    }

    /// The ownership change that is due now. It is made once per Pod.
    fn fs_group(&self, pod: &Pod, attachment: &Attachment) -> Option<FsGroup> {
        let group = requested_group(pod, attachment)?;
        let is_due = !attachment.is_set_up && nix::unistd::geteuid().is_root() && !self.is_in_use(pod, attachment);
        is_due.then_some(group)
    }

    /// As in Kubernetes, a `local` PersistentVolume keeps its ownership while another Pod has it mounted.
    fn is_in_use(&self, pod: &Pod, attachment: &Attachment) -> bool {
        matches!(attachment.driver, Driver::Local(_))
            && self.attachments.any(uid(pod), |other| other.is_set_up && other.driver == attachment.driver)
    }

    /// From here on no node creates the directory again. Containers must not write to it before that is certain.
    async fn report_initialized(&self, directory: &Directory, path: &Path) -> Result<(), Error> {
        if directory.is_initialized {
            return Ok(());
        }
        let mut conflicts = 0;
        loop {
            let mut volume: PersistentVolume = fetch(&self.client, "", &directory.volume).await?;
            let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
            if claim.is_none_or(|claim| claim.uid != directory.claim_uid) {
                return Err(Error::NotBound(directory.claim.clone()));
            }
            if api::volumes::is_initialized(&volume) {
                return Ok(());
            }
            let reported = VolumeDirectory { node: directory.node.clone(), path: path.display().to_string() };
            volume.status.get_or_insert_default().directory = Some(reported);
            match self.client.update_status(volume).await {
                Err(error) if error.is_conflict() && conflicts < 3 => conflicts += 1,
                result => return result.map(drop).map_err(Error::Report),
            }
        }
    }

    /// Records an event for whatever the Pod asks for and does not get.
    fn warn_of_limits(
        &self,
        pod: &Pod,
        name: &str,
        attachment: &Attachment,
        is_written: bool,
        ownership_error: Option<String>,
    ) {
        let warn = |reason: &str, problem: String| {
            let message = format!("Volume {name:?}: {problem}");
            self.record(EventDraft::warning(api::meta::object_reference(pod), reason, message));
        };
        let ignored = bind_options(attachment).1.join(",");
        if !ignored.is_empty() {
            warn("MountOptionsIgnored", format!("{ignored} has no effect on a directory; set it on the node's mount"));
        }
        let Some(FsGroup { gid, .. }) = requested_group(pod, attachment) else { return };
        let problem = if !is_written {
            Some("all of its mounts are readOnly, or its claim is ReadOnlyMany".to_owned())
        } else if !nix::unistd::geteuid().is_root() {
            Some("this node's agent is rootless".to_owned())
        } else if self.is_in_use(pod, attachment) {
            Some("another Pod has the volume mounted".to_owned())
        } else {
            let is_shared = matches!(&attachment.driver, Driver::Directory(it) if it.root_kind == RootKind::Shared);
            let hint = if is_shared { "; the file server may use root_squash" } else { "" };
            ownership_error.map(|error| error + hint)
        };
        if let Some(problem) = problem {
            warn("FSGroupNotApplied", format!("cannot apply fsGroup {gid} to all files: {problem}"));
        }
    }

    pub fn record(&self, event: EventDraft) {
        if let Some(recorder) = self.recorder.get() {
            recorder.record(event);
        }
    }

    /// Unmounts a Pod's volumes and releases its claims. Deletes no data.
    pub async fn tear_down(&self, pod_uid: &str) -> io::Result<()> {
        if self.attachments.of(pod_uid).is_none() {
            return Ok(());
        }
        self.unmount(pod_uid).await?;
        self.attachments.remove(pod_uid)
    }

    pub async fn unmount(&self, pod_uid: &str) -> io::Result<()> {
        // A rootless agent has mounted nothing, and would get EPERM.
        let mount_points = self.attachments.mount_points(pod_uid)?.into_iter();
        let calls = mount_points.filter(|_| nix::unistd::geteuid().is_root()).map(|mount_point| async move {
            Call::<()>::start(&Request::Unmount(mount_point)).within(UNMOUNT_TIMEOUT).await
        });
        futures::future::join_all(calls).await.into_iter().flatten().try_for_each(|done| done.map_err(io::Error::other))
    }

    /// The UIDs of the Pods that hold persistent volumes.
    pub fn recorded(&self) -> Vec<String> {
        self.attachments.pod_uids()
    }
}

/// The Pod's `fsGroup`, if Kubernetes would apply it to this volume.
fn requested_group(pod: &Pod, attachment: &Attachment) -> Option<FsGroup> {
    let context = spec(pod).security_context.as_ref()?;
    let gid = u32::try_from(context.fs_group?).ok()?;
    let skips_matching_root = context.fs_group_change_policy.as_deref() == Some("OnRootMismatch");
    let applies = attachment.driver.supports_fs_group() && !attachment.is_read_only;
    applies.then_some(FsGroup { gid, skips_matching_root })
}
