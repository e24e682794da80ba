//! One piece of the machine's memory for what no disk may have: Secrets, tokens, variables and Pod specs. It has a folder for each Pod.
//!
//! ```text
//!  DATA/volumes/UID/NAME               ──▶ DATA/memory/UID/NAME/                   a volume with Secrets or tokens
//!  DATA/pods/UID/CONTAINER/NUMBER/run  ──▶ DATA/memory/UID/CONTAINER.NUMBER/       what a container is made from
//! ```
//!
//! A mount for each of them would be slow. The kernel copies the list of all mounts for each container that starts, and the program that
//! makes the container reads it many times.
//!
//! This memory is mounted only while something is in it. So an agent without Pods has no mount.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use images::tree;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use parking_lot::Mutex;

/// Every user of this machine may write there. It is in memory, too.
const DEV_SHM: &str = "/dev/shm";

/// Held while a folder is made in such memory, and while it is unmounted.
static TURN: Mutex<()> = Mutex::new(());

/// The folder at which the memory is mounted.
#[derive(Clone)]
pub struct Memory(PathBuf);

impl Memory {
    /// That of an agent's data directory. An agent that was killed may have left it mounted with nothing in it.
    pub fn open(data: &Path) -> io::Result<Memory> {
        let memory = Memory(data.join("memory"));
        DirBuilder::new().recursive(true).mode(0o700).create(&memory.0)?;
        memory.unmount_if_empty()?;
        Ok(memory)
    }

    /// Makes a folder in it for a Pod.
    pub fn take(&self, pod_uid: &str, name: &str) -> io::Result<PathBuf> {
        let _turn = TURN.lock();
        if !is_mounted(&self.0)? {
            match mount_at(&self.0, "mode=0700") {
                Err(Errno::EPERM) => return take_in_dev_shm(pod_uid, name),
                mounted => mounted?,
            }
        }
        make_in(&self.0.join(pod_uid), name)
    }

    /// The directory that [`Memory::take`] has created, if it exists.
    pub fn find(&self, pod_uid: &str, name: &str) -> Option<PathBuf> {
        let mut parents = [self.0.join(pod_uid), in_dev_shm(pod_uid)].into_iter();
        Some(parents.find(|parent| require_own(parent).is_ok())?.join(name)).filter(|directory| directory.exists())
    }

    /// Removes one of the folders.
    pub fn give_back(&self, folder: &Path) -> io::Result<()> {
        tree::remove(folder)?;
        {
            // The Pod may have others, or be taking one now.
            let _turn = TURN.lock();
            let _ = folder.parent().map(fs::remove_dir);
        }
        self.unmount_if_empty()
    }

    /// Removes all that a Pod has in it.
    pub fn remove(&self, pod_uid: &str) -> io::Result<()> {
        let shared = in_dev_shm(pod_uid);
        if require_own(&shared).is_ok() {
            tree::remove(&shared)?;
        }
        tree::remove(&self.0.join(pod_uid))?;
        self.unmount_if_empty()
    }

    fn unmount_if_empty(&self) -> io::Result<()> {
        // Each Pod's directory adds a link. A listing would take longer with every Pod, and hold up their starts.
        if fs::symlink_metadata(&self.0)?.nlink() > 2 {
            return Ok(());
        }
        let _turn = TURN.lock();
        if is_mounted(&self.0)? && fs::read_dir(&self.0)?.next().is_none() {
            umount2(&self.0, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?;
        }
        Ok(())
    }
}

/// Makes a folder for a Pod where an agent can that is not root, and so can't mount.
pub fn take_in_dev_shm(pod_uid: &str, name: &str) -> io::Result<PathBuf> {
    let of_pod = in_dev_shm(pod_uid);
    let folder = make_in(&of_pod, name)?;
    require_own(&of_pod)?;
    Ok(folder)
}

fn in_dev_shm(pod_uid: &str) -> PathBuf {
    Path::new(DEV_SHM).join(format!("raftsman-{pod_uid}"))
}

fn make_in(of_pod: &Path, name: &str) -> io::Result<PathBuf> {
    let folder = of_pod.join(name);
    DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    Ok(folder)
}

/// Only this user may enter a folder that is his.
fn require_own(folder: &Path) -> io::Result<()> {
    let about = fs::symlink_metadata(folder)?;
    if about.is_dir() && about.uid() == nix::unistd::geteuid().as_raw() && about.mode() & 0o077 == 0 {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "{} must be a directory that only the agent's user owns and can access",
        folder.display()
    )))
}

pub fn is_mounted(folder: &Path) -> io::Result<bool> {
    let device = |path: &Path| Ok::<_, io::Error>(fs::symlink_metadata(path)?.dev());
    Ok(device(folder)? != device(folder.parent().unwrap_or(folder))?)
}

/// Mounts memory at a folder.
pub fn mount_at(folder: &Path, options: &str) -> Result<(), Errno> {
    let mount_with = |options: &str| mount(Some("tmpfs"), folder, Some("tmpfs"), MsFlags::empty(), Some(options));
    // Kernels before 6.4 do not know `noswap`.
    mount_with(&format!("{options},noswap")).or_else(|error| match error {
        Errno::EINVAL => mount_with(options),
        error => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn it_is_mounted_while_something_is_in_it() {
        assert!(nix::unistd::geteuid().is_root(), "this test mounts a tmpfs: run it as root");
        let scene = tempfile::tempdir().unwrap();
        let place = scene.path().join("memory");
        let memory = Memory::open(scene.path()).unwrap();
        let [one, other] = ["one", "other"].map(|pod| memory.take(pod, "v").unwrap());
        assert_eq!(fs::metadata(&place).unwrap().mode() & 0o7777, 0o700, "others could put their own folders there");
        assert_eq!(memory.take("one", "v").unwrap(), one, "after a crash it is taken up");
        memory.remove("one").unwrap();
        assert!(other.exists() && is_mounted(&place).unwrap());
        // As by an agent that is killed here.
        fs::remove_dir_all(other.parent().unwrap()).unwrap();
        Memory::open(scene.path()).unwrap();
        assert!(!is_mounted(&place).unwrap());
    }

    #[test]
    fn nobody_else_may_enter_a_folder_in_dev_shm() {
        let pod = format!("test-{}", std::process::id());
        let folder = take_in_dev_shm(&pod, "v").unwrap();
        let of_pod = folder.parent().unwrap();
        fs::set_permissions(of_pod, Permissions::from_mode(0o755)).unwrap();
        assert!(take_in_dev_shm(&pod, "v").is_err());
        fs::set_permissions(of_pod, Permissions::from_mode(0o700)).unwrap();
        let scene = tempfile::tempdir().unwrap();
        Memory::open(scene.path()).unwrap().remove(&pod).unwrap();
        assert!(!of_pod.exists());
    }
}
