//! Pins the IPC namespace of a Pod with several containers, so that it outlasts the gaps between them.
//!
//! `DATA/ipc/UID` is an empty file with the namespace mounted on it. It is created first and removed last.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statfs::{NSFS_MAGIC, statfs};

use super::error::Error;
use super::namespace::on_own_thread;

pub struct IpcNamespaces {
    directory: PathBuf,
}

impl IpcNamespaces {
    pub fn new(data_dir: &Path) -> IpcNamespaces {
        IpcNamespaces { directory: data_dir.join("ipc") }
    }

    /// Returns the Pod's namespace, after creating it if there is none. `None`: a rootless agent cannot mount.
    pub async fn set_up(&self, pod_uid: &str) -> Result<Option<PathBuf>, Error> {
        if !nix::unistd::geteuid().is_root() {
            return Ok(None);
        }
        let (directory, pin) = (self.directory.clone(), self.directory.join(pod_uid));
        if statfs(&pin).is_ok_and(|found| found.filesystem_type() == NSFS_MAGIC) {
            return Ok(Some(pin));
        }
        let create = move || {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
            File::create(&pin)?;
            unshare(CloneFlags::CLONE_NEWIPC)?;
            mount(Some("/proc/thread-self/ns/ipc"), &pin, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
            Ok(Some(pin))
        };
        on_own_thread(create).await.map_err(|source| Error::Namespace { action: "create", kind: "IPC", source })
    }

    pub async fn tear_down(&self, pod_uid: &str) -> Result<(), Error> {
        let pin = self.directory.join(pod_uid);
        if pod_uid.is_empty() || !pin.exists() {
            return Ok(());
        }
        let remove = move || {
            match umount2(&pin, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
                Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
                Err(error) => return Err(error.into()),
            }
            fs::remove_file(&pin)
                .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
        };
        let removed = threads::blocking(remove).await.expect("unmounting does not panic");
        removed.map_err(|source| Error::Namespace { action: "remove", kind: "IPC", source })
    }

    /// The UIDs of the Pods that have a namespace here.
    pub fn recorded(&self) -> impl Iterator<Item = String> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok())
    }
}
