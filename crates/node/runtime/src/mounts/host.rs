//! Missing mount points in a container whose root is the host's own.
//!
//! | The runtime may write the parent directory | The mount point is |
//! |---|---|
//! | Yes | On the host while it is in use, see [`shim::mount_points`]. Covering the parent would lose the files that the container adds to it |
//! | No | In a read-only tmpfs that covers the parent in this container, and has a bind mount of each of its entries |

use std::error::Error;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::Mount;
use libcontainer::syscall::linux::{self, MountAttr};
use libcontainer::syscall::syscall::create_syscall;
use nix::sys::stat::fstat;
use shim::mount_points::{self, is_temporary};

use super::{attach, copy, file_system, is_same};
use crate::root::open;

/// Entries of a covered directory. Each becomes a mount.
const ENTRIES_MAX: usize = 1000;

/// A container's root while its mounts are attached.
pub struct Root {
    pub file: File,
    /// The container's directory.
    pub dir: PathBuf,
    pub held: Vec<File>,
    /// Nothing more may be covered.
    pub is_sealed: bool,
    /// Where the root is mounted, if it is the host's own.
    host_at: Option<PathBuf>,
    covers: Vec<OwnedFd>,
}

impl Root {
    pub fn open(dir: &Path, path: &Path) -> Result<Root, String> {
        let file = open(path)?;
        let is_host = is_same(&file, &open(Path::new("/"))?);
        let host_at = is_host.then(|| fs::read_link(path_of(&file))).transpose();
        let host_at = host_at.map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Root { file, dir: dir.to_owned(), held: Vec::new(), is_sealed: false, host_at, covers: Vec::new() })
    }

    /// Where the host has this file of the container. `None` in an image or a volume.
    pub fn host_path(&self, file: &OwnedFd) -> Option<PathBuf> {
        let root = self.host_at.as_ref()?;
        let path = Path::new("/").join(fs::read_link(path_of(file)).ok()?.strip_prefix(root).ok()?);
        is_same(&open(&path).ok()?, file).then_some(path)
    }

    /// Keeps other containers from removing a marked mount point.
    pub fn hold(&mut self, found: &OwnedFd) -> io::Result<()> {
        let Some(path) = self.host_path(found) else {
            unmark(found);
            return Ok(());
        };
        mount_points::record(&self.dir, &path)?;
        self.held.extend(mount_points::hold(&path)?);
        Ok(())
    }

    /// Covers a directory with a tmpfs that shows the same entries.
    pub fn cover(&mut self, directory: &OwnedFd) -> Result<(), Box<dyn Error>> {
        let entries = fs::read_dir(path_of(directory))?.take(ENTRIES_MAX + 1).collect::<io::Result<Vec<_>>>()?;
        if entries.len() > ENTRIES_MAX {
            return Err(format!("its parent has more than {ENTRIES_MAX} entries").into());
        }
        let mut tmpfs = Mount::default();
        tmpfs.set_typ(Some("tmpfs".to_owned()));
        let cover = file_system(&tmpfs, Path::new("tmpfs"), &["mode=755".to_owned()])?;
        attach(&cover, directory)?;
        for entry in entries {
            let (kind, place) = (entry.file_type()?, path_of(&cover).join(entry.file_name()));
            // The descriptor still leads below the cover. An entry may have been removed meanwhile.
            if let Ok(target) = fs::read_link(entry.path()) {
                symlink(target, place)?;
            } else if let Ok(source) = open(&entry.path()) {
                let created = if kind.is_dir() { fs::create_dir(&place) } else { fs::write(&place, "") };
                created?;
                attach(&copy(&source.into(), true)?, &open(&place)?.into())?;
            }
        }
        if is_same(directory, &self.file) {
            self.file = cover.try_clone()?.into();
        }
        self.covers.push(cover);
        Ok(())
    }

    /// Makes the covers read-only, because what is written there would be lost.
    pub fn seal(&mut self) -> Result<(), Box<dyn Error>> {
        let read_only = MountAttr { attr_set: linux::MOUNT_ATTR_RDONLY, attr_clr: 0, propagation: 0, userns_fd: 0 };
        let (calls, size) = (create_syscall(), size_of::<MountAttr>());
        self.is_sealed = true;
        for cover in &self.covers {
            calls.mount_setattr(cover.as_fd(), Path::new(""), linux::AT_EMPTY_PATH, &read_only, size)?;
        }
        Ok(())
    }
}

/// What a volume uses is the user's, even if it began as another container's mount point. Removing it would detach the mount.
pub fn unmark(used: &OwnedFd) {
    let keep = || -> Result<(), Box<dyn Error>> {
        // It may be in a read-only volume.
        let (own, size) = (copy(used, true)?, size_of::<MountAttr>());
        let writable = MountAttr { attr_set: 0, attr_clr: linux::MOUNT_ATTR_RDONLY, propagation: 0, userns_fd: 0 };
        create_syscall().mount_setattr(own.as_fd(), Path::new(""), linux::AT_EMPTY_PATH, &writable, size)?;
        Ok(mount_points::keep(&File::open(path_of(&own))?)?)
    };
    if fstat(used).is_ok_and(|about| is_temporary(about.st_mode)) {
        // This fails for another user's file, which the volume may still use.
        let _ = keep();
    }
}

pub fn path_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
