//! A volume's folder, on disk or in memory.
//!
//! An `emptyDir` in memory has a mount of its own, because it has a limit of its own. Secrets and tokens share one mount, and the volume's
//! folder is a link into it. An agent that is not root can't mount. It makes links into `/dev/shm` for both.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use images::tree;

use super::content::give;
use crate::memory::{Memory, is_mounted, mount_at, take_in_dev_shm};

/// Where a volume's bytes are.
#[derive(Clone, Copy)]
pub enum Medium<'a> {
    Disk,
    /// With the most that may be there, where there is a limit.
    Memory(Option<u64>),
    /// In the memory that all Secrets share.
    Secret(&'a Memory),
}

/// Makes the folder `UID/NAME` where it is missing; one that is there stays as it is.
pub fn make(folder: &Path, medium: Medium, group: Option<u32>) -> io::Result<()> {
    if fs::symlink_metadata(folder).is_ok_and(|there| there.is_symlink()) {
        if folder.exists() {
            return Ok(());
        }
        // A restart of the machine has emptied the memory that it led into.
        fs::remove_file(folder)?;
    }
    let (pod_uid, name) = (folder.parent().map_or("", last_part), last_part(folder));
    match medium {
        Medium::Disk => make_plain(folder, group),
        Medium::Memory(limit) => {
            make_plain(folder, group)?;
            if is_mounted(folder)? {
                return Ok(());
            }
            let size = limit.map_or_else(String::new, |bytes| format!("size={bytes},"));
            match mount_at(folder, &format!("{size}mode=0777")) {
                Ok(()) => open_to(folder, group),
                Err(Errno::EPERM) => {
                    fs::remove_dir(folder)?;
                    link(folder, &take_in_dev_shm(pod_uid, name)?, group)
                }
                Err(error) => Err(error.into()),
            }
        }
        Medium::Secret(memory) => link(folder, &memory.take(pod_uid, name)?, group),
    }
}

fn last_part(path: &Path) -> &str {
    path.file_name().and_then(OsStr::to_str).unwrap_or_default()
}

fn make_plain(folder: &Path, group: Option<u32>) -> io::Result<()> {
    match fs::create_dir(folder) {
        // Every user of the container may write. Who reaches this folder on the node is decided by those above it.
        Ok(()) => open_to(folder, group),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

fn link(folder: &Path, to: &Path, group: Option<u32>) -> io::Result<()> {
    open_to(to, group)?;
    symlink(to, folder)
}

/// Removes all folders of a Pod.
pub fn remove_all(pod: &Path) -> io::Result<()> {
    empty_memory(pod)?;
    tree::remove(pod)
}

/// Removes what a Pod has in mounts of its own, as a restart of the machine would. What its links lead to is [`Memory`]'s to remove.
pub fn empty_memory(pod: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(pod) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let folder = entry?.path();
        // Any other file system is not the agent's, and its files are not deleted.
        if is_mounted(&folder)? && statfs(&folder)?.filesystem_type() == TMPFS_MAGIC {
            // Another process may have this mount, too, so its files go first.
            for entry in fs::read_dir(&folder)? {
                let entry = entry?;
                match entry.file_type()?.is_dir() {
                    true => tree::remove(&entry.path())?,
                    false => fs::remove_file(entry.path())?,
                }
            }
            umount2(&folder, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?;
        }
    }
    Ok(())
}

fn open_to(folder: &Path, group: Option<u32>) -> io::Result<()> {
    give(folder, None, group)?;
    // What is made in a folder of the group belongs to the group.
    let mode = if group.is_some() { 0o2777 } else { 0o777 };
    fs::set_permissions(folder, Permissions::from_mode(mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_in_memory_has_a_size_and_leaves_no_mount() {
        let pod = tempfile::tempdir().unwrap();
        let folder = pod.path().join("v");
        make(&folder, Medium::Memory(Some(1 << 20)), None).unwrap();
        fs::write(folder.join("kept"), "x").unwrap();
        make(&folder, Medium::Memory(Some(1 << 20)), None).unwrap();
        assert!(folder.join("kept").exists(), "it is made once");
        assert!(is_mounted(&folder).unwrap(), "this test mounts a tmpfs: run it as root");
        assert_eq!(fs::write(folder.join("large"), vec![1; 2 << 20]).unwrap_err().kind(), io::ErrorKind::StorageFull);
        // Where the tests' user can't mount, it is in shared memory.
        let data = tempfile::tempdir().unwrap();
        Memory::open(data.path()).unwrap().remove(last_part(pod.path())).unwrap();
        remove_all(pod.path()).unwrap();
        assert!(!pod.path().exists());
        remove_all(pod.path()).unwrap();
    }

    #[test]
    fn a_secret_lies_in_memory_also_after_a_restart() {
        let scene = tempfile::tempdir().unwrap();
        let uid = format!("pod-{}", std::process::id());
        let pod = scene.path().join(&uid);
        let (memory, folder) = (Memory::open(scene.path()).unwrap(), pod.join("v"));
        let make = || {
            make(&folder, Medium::Secret(&memory), None).unwrap();
            fs::read_link(&folder).unwrap()
        };
        fs::create_dir(&pod).unwrap();
        let lies_in = make();
        fs::write(folder.join("secret"), "x").unwrap();
        assert_eq!(make(), lies_in);
        assert!(folder.join("secret").exists(), "it is made once");
        fs::remove_dir_all(lies_in.parent().unwrap()).unwrap();
        assert!(make().exists(), "after a restart it is made anew");
        memory.remove(&uid).unwrap();
        remove_all(&pod).unwrap();
        assert!(!pod.exists() && !lies_in.exists());
    }
}
