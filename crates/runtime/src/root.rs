//! A container's root: an overlay over the layers of its image, in a mount namespace of its own. So no mount appears on the node,
//! and the kernel removes it with the container's last process.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount as mount_now};
use nix::sched::{CloneFlags, unshare};

use crate::user;

/// Mounts the root of the container in `dir` and gives its path. What the container writes lies in the folder below the mount.
///
/// When the container ends, the kernel syncs the whole disk, unless the root is volatile.
pub fn mount(dir: &Path, layers: &[PathBuf], is_volatile: bool) -> Result<PathBuf, String> {
    let during = |what: &'static str| move |error: nix::Error| format!("{what}: {}", error.desc());
    unshare(CloneFlags::CLONE_NEWNS).map_err(during("a mount namespace of its own"))?;
    let (none, slave) = (None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE);
    mount_now(none, "/", none, slave, none).map_err(during("the mounts of the node"))?;
    let root = folder(dir, "root")?;
    let is_on_node = layers == [Path::new("/")];
    if is_on_node || layers.is_empty() {
        // The node's own root, as it is: what is written there stays. Or else an empty folder.
        let source = if is_on_node { Path::new("/") } else { root.as_path() };
        mount_now(Some(source), &root, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)
            .map_err(during("the container's root"))?;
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
    mounted.map_err(during("an overlay over the image's layers"))?;
    Ok(root)
}

/// Goes on in a copy of the mounts that this process shares with its maker. So what happens to the root is not seen there.
pub fn keep(root: PathBuf) -> Result<PathBuf, String> {
    unshare(CloneFlags::CLONE_NEWNS).map_err(|error| format!("the container's mounts: {}", error.desc()))?;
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
