//! The backends of persistent volumes. These functions block, so they run in the helper process.
//!
//! | Driver | Mount | Unmount | Delete |
//! |---|---|---|---|
//! | `Directory` (local, shared) | checks the markers; creates a new volume | nothing to do | [`Directory::delete`] |
//! | `HostPath`, `Local` | checks the path | nothing to do | never |
//! | `Nfs` | mounts the export for one Pod | detaches it | never |
//!
//! A Pod's teardown calls only [`unmount`], which removes no file. Data is deleted only by the reclaimer.

pub mod directory;
#[cfg(test)]
mod directory_tests;
mod error;
mod mount_table;
pub mod nfs;
pub mod ownership;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use images::tree;
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use proto::core_v1::HostPathVolumeSource;
use serde::{Deserialize, Serialize};

use super::host_path;
use directory::Directory;
pub use error::Error;
use nfs::Nfs;
use ownership::FsGroup;

/// Where a volume's data is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Driver {
    Directory(Directory),
    HostPath { path: String, kind: Option<String> },
    Local(PathBuf),
    Nfs(Nfs),
}

impl Driver {
    /// Whether Kubernetes applies `fsGroup` to this kind of volume. It leaves `hostPath` and `nfs` alone.
    pub fn supports_fs_group(&self) -> bool {
        matches!(self, Driver::Directory(_) | Driver::Local(_))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct MountRequest {
    pub driver: Driver,
    /// An empty directory of the Pod, for a driver that mounts a file system.
    pub mount_point: PathBuf,
    pub fs_group: Option<FsGroup>,
    pub is_read_only: bool,
    /// Whether the Pod is meant to write to the volume.
    pub is_written: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mounted {
    /// What containers bind-mount.
    pub path: PathBuf,
    /// One path on each file system that containers can write through this volume.
    pub sync: Vec<PathBuf>,
    /// Why `fsGroup` could not be applied to every file.
    pub ownership_error: Option<String>,
}

/// Makes the volume available on this node.
pub fn mount(request: &MountRequest) -> Result<Mounted, Error> {
    let path = match &request.driver {
        Driver::Directory(directory) => directory.open(request.is_written)?,
        Driver::HostPath { path, kind } => {
            let source = HostPathVolumeSource { path: path.clone(), r#type: kind.clone() };
            if host_path::prepare(&source, request.is_written).map_err(Error::HostPath)? == host_path::Outcome::Missing
            {
                return Err(Error::PathMissing(path.into()));
            }
            path.into()
        }
        Driver::Local(path) => match fs::metadata(path) {
            Ok(metadata) if metadata.is_dir() => path.clone(),
            Ok(_) => return Err(Error::NotDirectory(path.clone())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Error::PathMissing(path.clone())),
            Err(error) => return Err(Error::at(path)(error)),
        },
        Driver::Nfs(nfs) => {
            nfs.mount(&request.mount_point, request.is_read_only)?;
            request.mount_point.clone()
        }
    };
    let sync = if request.is_read_only { Vec::new() } else { file_systems(&path)? };
    let ownership_error = request.fs_group.and_then(|group| ownership::apply(&path, group).err());
    Ok(Mounted { path, sync, ownership_error: ownership_error.map(|error| error.to_string()) })
}

/// Detaches what [`mount`] has mounted. Returns even if the server is unreachable, as far as the kernel allows.
pub fn unmount(mount_point: &Path) -> Result<(), Error> {
    loop {
        match umount2(mount_point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            // An interrupted attempt may have left a second mount below this one.
            Ok(()) => {}
            Err(Errno::EINVAL | Errno::ENOENT) => return Ok(()),
            Err(error) => return Err(Error::at(mount_point)(error)),
        }
    }
}

/// The file system of a storage root.
#[derive(Debug, Serialize, Deserialize)]
pub struct Disk {
    pub device: u64,
    /// Less than 10% of its bytes or 5% of its inodes are free: the default thresholds for the agent's own disk.
    pub is_short: bool,
}

pub fn inspect(root: &Path) -> Result<Disk, Error> {
    let disk = nix::sys::statvfs::statvfs(root).map_err(Error::at(root))?;
    let is_short = disk.blocks_available() < disk.blocks() / 10 || disk.files_available() < disk.files() / 20;
    Ok(Disk { device: fs::metadata(root).map_err(Error::at(root))?.dev(), is_short })
}

/// What a volume holds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Content {
    pub bytes: u64,
    pub files: u64,
    /// The latest ctime of its files. Unlike an mtime, a program cannot set that.
    pub changed_at: SystemTime,
}

/// `None` if the volume is not on this `device`.
pub fn measure(volume: &Path, device: u64) -> Result<Option<Content>, Error> {
    if fs::metadata(volume).map_err(Error::at(volume))?.dev() != device {
        return Ok(None);
    }
    let mut latest = Duration::ZERO;
    let size = tree::visit(volume, u64::MAX, |file| {
        let changed = Duration::new(file.ctime().try_into().unwrap_or(0), file.ctime_nsec().try_into().unwrap_or(0));
        latest = latest.max(changed);
    });
    Ok(Some(Content { bytes: size.bytes, files: size.files, changed_at: SystemTime::UNIX_EPOCH + latest }))
}

/// The volume itself and the mounts below it, which containers see too.
fn file_systems(volume: &Path) -> Result<Vec<PathBuf>, Error> {
    let metadata = fs::metadata(volume).map_err(Error::at(volume))?;
    if !metadata.is_dir() && !metadata.is_file() {
        return Ok(Vec::new());
    }
    // Cached attributes can hide that a server hangs. An open asks it, here rather than in the shim, which reports any error.
    drop(File::open(volume));
    let resolved = fs::canonicalize(volume).map_err(Error::at(volume))?;
    let below = mount_table::read()?.into_iter().filter(|mount| mount.is_below(&resolved) && mount.stores_data());
    let below = below.map(|mount| mount.path).filter(|path| path.is_dir() && File::open(path).is_ok());
    Ok([volume.to_owned()].into_iter().chain(below).collect())
}
