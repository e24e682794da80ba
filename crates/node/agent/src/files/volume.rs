//! The directory of one volume. Its [`ROOT`] is what all containers of the Pod mount, and what is collected:
//!
//! | Volume | Root |
//! |---|---|
//! | Uploads | An overlay on the cache's entry. A copy of it, if the agent cannot mount one in which directories can be renamed |
//! | Results of another Job | A symlink into the cache, mounted read-only |
//! | Neither | An empty directory |
//!
//! Everything here is blocking.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::unistd::geteuid;
use proto::core_v1::FilesVolumeSource;

use super::cache::{self, ENTRY, PIN, TREE};
use super::error::Error;
use super::marker;
use super::scratch::{ROOT, unmount};
use crate::memory::is_mounted;
use crate::volumes::{executable, sub_path};

pub const UPPER: &str = "upper";
const WORK: &str = "work";
/// A warning for the Pod's results.
pub const WARNING: &str = "warning";

/// Whom uploaded files belong to. Everybody can write them, but only the owner can change their modes and times.
#[derive(Clone, Copy, Debug, Default)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
    /// `gid` is the Pod's `fsGroup`, which new files inherit.
    pub is_fs_group: bool,
}

impl Owner {
    fn apply(self, path: &Path) -> io::Result<()> {
        if geteuid().is_root() { lchown(path, Some(self.uid), Some(self.gid)) } else { Ok(()) }
    }

    pub(super) fn create_directory(self, path: &Path) -> io::Result<()> {
        fs::create_dir(path)?;
        self.apply(path)?;
        fs::set_permissions(path, Permissions::from_mode(if self.is_fs_group { 0o2777 } else { 0o777 }))
    }
}

/// Completes a volume's directory. `tree` has the files of the entry that it has pinned, if any.
pub fn create(volume: &Path, tree: Option<&Path>, source: &FilesVolumeSource, owner: Owner) -> Result<(), Error> {
    let root = volume.join(ROOT);
    if !source.results_of.is_empty() {
        symlink(Path::new(ENTRY).join(TREE), root)?;
        return Ok(marker::write(volume)?);
    }
    owner.create_directory(&root)?;
    if let Some(tree) = tree {
        owner.create_directory(&volume.join(UPPER))?;
        fs::create_dir(volume.join(WORK))?;
        if let Err(error) = mount_overlay(volume, tree) {
            tracing::debug!(%error, "cannot mount an overlay; copying the files");
            unmount(volume);
            copy(tree, &root, owner)?;
            [ENTRY, PIN].iter().try_for_each(|link| fs::remove_file(volume.join(link)))?;
        }
    }
    if let Some(path) = source.collect.iter().find(|path| has_files(&root, Path::new(path))) {
        fs::write(
            volume.join(WARNING),
            format!("the collected path {path:?} was uploaded, so the results may have old files"),
        )?;
    }
    let checkpoint = source.checkpoint.as_ref().map(|checkpoint| &checkpoint.path);
    let is_taken =
        |path: &&String| !is_direct(&root, Path::new(path)) || root.join(path.trim_end_matches('/')).is_file();
    if let Some(path) = checkpoint.filter(is_taken) {
        return Err(Error::Rejected(format!(
            "the checkpoint {path:?} must be a directory, but an upload has a file or symlink there"
        )));
    }
    for path in source.collect.iter().filter(|path| path.ends_with('/')).chain(checkpoint) {
        match sub_path::prepare(&root, path, true) {
            // No container has run yet, so the path still stays inside the volume.
            Ok(()) => owner.apply(&root.join(path.trim_end_matches('/')))?,
            Err(sub_path::Error::Other(errno @ (Errno::ENOSPC | Errno::EDQUOT | Errno::EAGAIN))) => {
                return Err(Error::Io(errno.into()));
            }
            Err(error) => return Err(Error::Rejected(format!("cannot create the directory {path:?}: {error}"))),
        }
    }
    Ok(marker::write(volume)?)
}

/// Whether no part of the path is a symlink.
pub fn is_direct(root: &Path, path: &Path) -> bool {
    path.components().as_path().ancestors().all(|part| !root.join(part).is_symlink())
}

/// Whether a path other than the root is a file or a directory with entries. It follows no symlink.
pub fn has_files(root: &Path, path: &Path) -> bool {
    let is_direct = is_direct(root, path);
    let path = root.join(path);
    is_direct
        && path != root
        && (path.is_file() || fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()))
}

/// Checks an existing volume, and mounts it again after a reboot.
pub fn reopen(volume: &Path) -> Result<(), Error> {
    // The spool and a rescue may both find it unmounted.
    static MOUNTING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let uses_cache = volume.join(ENTRY).is_symlink();
    if !marker::is_valid(volume)? || (uses_cache && !cache::is_intact(volume)?) {
        return Err(Error::Lost);
    }
    let _mounting = MOUNTING.lock();
    if uses_cache && volume.join(UPPER).try_exists()? && !is_mounted(&volume.join(ROOT))? {
        mount_overlay(volume, &volume.join(ENTRY).join(TREE))?;
    }
    Ok(())
}

fn mount_overlay(volume: &Path, lower: &Path) -> io::Result<()> {
    // Without trusted attributes, the kernel would turn `redirect_dir` off instead of refusing the mount.
    rustix::fs::setxattr(volume, "trusted.raftsman", b"", rustix::fs::XattrFlags::empty())?;
    // Descriptors need no escaping, and do not show the node's paths to containers.
    let layers = [File::open(lower)?, File::open(volume.join(UPPER))?, File::open(volume.join(WORK))?];
    let [lower, upper, work] = layers.each_ref().map(|layer| format!("/proc/self/fd/{}", layer.as_raw_fd()));
    let options = format!("lowerdir={lower},upperdir={upper},workdir={work},redirect_dir=on,index=off");
    let flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
    Ok(mount(Some("overlay"), &volume.join(ROOT), Some("overlay"), flags, Some(options.as_str()))?)
}

/// Nobody can change either directory meanwhile. File systems with reflinks share the data.
fn copy(source: &Path, target: &Path, owner: Owner) -> io::Result<()> {
    let mut pending = vec![(source.to_owned(), target.to_owned())];
    while let Some((source, target)) = pending.pop() {
        for entry in fs::read_dir(source)? {
            let entry = entry?;
            let (about, from, to) = (entry.metadata()?, entry.path(), target.join(entry.file_name()));
            if about.is_dir() {
                owner.create_directory(&to)?;
                pending.push((from, to));
                continue;
            }
            if about.is_symlink() {
                symlink(fs::read_link(from)?, &to)?;
            } else {
                let mut file = File::create(&to)?;
                io::copy(&mut File::open(from)?, &mut file)?;
                file.set_permissions(about.permissions())?;
                file.set_modified(about.modified()?)?;
                executable::close(file, about.permissions().mode())?;
            }
            owner.apply(&to)?;
        }
    }
    Ok(())
}
