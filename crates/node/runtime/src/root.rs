//! A container's root: an overlay over the layers of its image, in a mount namespace of its own. So no mount appears on the node,
//! and the kernel removes it with the container's last process.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount as mount_now, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statfs::{NFS_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, statfs};

use crate::user;

/// Mounts the root of the container in `dir` at `root`, and returns that path. What the container writes to an overlay is in the
/// directory below the mount.
///
/// When the container ends, the kernel syncs the whole disk, unless the root is volatile.
pub fn mount(dir: &Path, root: &Path, layers: &[PathBuf], is_volatile: bool) -> Result<PathBuf, String> {
    let during = |what: &'static str| move |error: nix::Error| format!("{what}: {}", error.desc());
    unshare(CloneFlags::CLONE_NEWNS).map_err(during("cannot create a mount namespace"))?;
    let (none, slave) = (None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE);
    mount_now(none, "/", none, slave, none).map_err(during("cannot set the propagation of the node's mounts"))?;
    fs::create_dir_all(root).map_err(|error| format!("{}: {error}", root.display()))?;
    let root = root.to_owned();
    let is_on_node = layers == [Path::new("/")];
    if is_on_node || layers.is_empty() {
        // The node's own root, as it is: what is written there stays. Or else an empty folder.
        let source = if is_on_node { Path::new("/") } else { root.as_path() };
        mount_now(Some(source), &root, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)
            .map_err(during("cannot mount the container's root filesystem"))?;
        // Even covered, the node's cgroup mounts would stay in mountinfo, and the JVM would look there for its limits. This fails
        // for a normal user, who has no limits, and in an empty root.
        let _ = umount2(&root.join("sys"), MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW);
        return Ok(root);
    }
    // The kernel takes 4 kB of options. Descriptors are short, however many layers there are and wherever they lie.
    let lower = layers.iter().map(|layer| open(layer)).collect::<Result<Vec<_>, _>>()?;
    let (upper, work) = (open(&root)?, open(&folder(dir, "work")?)?);
    let numbers: Vec<String> = lower.iter().map(|layer| layer.as_raw_fd().to_string()).collect();
    // In a user namespace the kernel takes no other marks of what an upper layer hides.
    let marks = if user::is_in_user_namespace() { ",userxattr" } else { "" };
    let (lower_numbers, upper_number, work_number) = (numbers.join(":"), upper.as_raw_fd(), work.as_raw_fd());
    let volatile = if is_volatile { ",volatile" } else { "" };
    let options = format!("lowerdir={lower_numbers},upperdir={upper_number},workdir={work_number}{volatile}{marks}");
    std::env::set_current_dir("/proc/self/fd").map_err(|error| format!("/proc/self/fd: {error}"))?;
    let mounted = mount_now(Some("overlay"), &root, Some("overlay"), MsFlags::MS_NODEV, Some(options.as_str()));
    std::env::set_current_dir("/").map_err(|error| format!("/: {error}"))?;
    mounted.map_err(|error| unfit(dir, error))?;
    Ok(root)
}

/// Explains a failed overlay mount, for which the kernel gives little more than EINVAL.
fn unfit(dir: &Path, error: Errno) -> String {
    let file_system = match statfs(dir).map(|about| about.filesystem_type()) {
        Ok(OVERLAYFS_SUPER_MAGIC) => "overlayfs",
        Ok(NFS_SUPER_MAGIC) => "NFS",
        _ => return format!("cannot mount an overlay of the image's layers: {}", error.desc()),
    };
    format!(
        "cannot mount an overlay of the image's layers: {}: the upper layer cannot be on {file_system}",
        error.desc()
    )
}

/// Tries whether containers' roots can be mounted in the agent's directory `data`.
pub fn check(data: &Path) -> Result<(), String> {
    let dir = data.join("overlay-check");
    let _ = fs::remove_dir_all(&dir);
    // A full disk says nothing about the file system, and must not keep the agent from starting and freeing space.
    let is_prepared = ["lower", "root", "work"].iter().all(|name| folder(&dir, name).is_ok());
    let mounted = is_prepared.then(|| mount(&dir, &dir.join("root"), &[dir.join("lower")], true)).transpose();
    if let Ok(Some(root)) = &mounted {
        let _ = umount2(root, MntFlags::MNT_DETACH);
    }
    let _ = fs::remove_dir_all(&dir);
    mounted.map(drop).map_err(|error| {
        let advice = "Set --data-dir to a directory on ext4, XFS or Btrfs; in a container, mount a volume there";
        format!("containers cannot run in {}: {error}. {advice}", data.display())
    })
}

/// Goes on in a copy of the mounts that this process shares with its maker. So what happens to the root is not seen there.
pub fn keep(root: PathBuf) -> Result<PathBuf, String> {
    unshare(CloneFlags::CLONE_NEWNS)
        .map_err(|error| format!("cannot unshare the mount namespace: {}", error.desc()))?;
    Ok(root)
}

fn folder(dir: &Path, name: &str) -> Result<PathBuf, String> {
    let path = dir.join(name);
    fs::create_dir_all(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path)
}

/// Only to name it to the kernel, whatever it is.
pub fn open(path: &Path) -> Result<File, String> {
    let opened = File::options().read(true).custom_flags(libc::O_PATH).open(path);
    opened.map_err(|error| format!("{}: {error}", path.display()))
}
