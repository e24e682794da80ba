//! A Pod's network namespace, pinned by a bind mount so that it outlives the Pod's containers and the agent.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{NSFS_MAGIC, statfs};

use super::error::{Context, Error};
use super::sysctl;

pub const OF_THIS_THREAD: &str = "/proc/thread-self/ns/net";

/// The inode number of the namespace at `path`. No other namespace has it while this one exists.
pub fn id(path: &Path) -> Option<u64> {
    let is_namespace = statfs(path).is_ok_and(|found| found.filesystem_type() == NSFS_MAGIC);
    fs::metadata(path).ok().filter(|_| is_namespace).map(|namespace| namespace.ino())
}

/// Mounts the namespace `source` on the existing file `target`.
pub fn pin(source: &Path, target: &Path) -> Result<(), Error> {
    let mounted = mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>);
    mounted.context(format_args!("mount the network namespace at {}", target.display()))
}

/// The kernel removes the namespace and its links in the background, once no process uses it.
pub fn unpin(target: &Path) -> Result<(), Error> {
    match umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        unmounted => unmounted.context(format_args!("unmount {}", target.display())),
    }
}

/// Runs `work` in the namespace that is pinned at `target`, after creating that if there is none.
pub fn inside<T: Send>(target: &Path, work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    if id(target).is_some() {
        return on_own_thread(|| {
            let namespace = File::open(target).context(format_args!("open {}", target.display()))?;
            setns(namespace, CloneFlags::CLONE_NEWNET).context("enter the Pod's network namespace")?;
            work()
        });
    }
    inside_new(|| {
        // As with containerd, any user may bind low ports and use ping. `/proc/sys` may be read-only.
        let _ = sysctl::ensure("ipv4/ip_unprivileged_port_start", "0");
        let _ = sysctl::ensure("ipv4/ping_group_range", "0 2147483647");
        // A closed socket retries for about 15 minutes, as an open one does, so that its data outlasts an outage of the agent.
        let _ = sysctl::ensure("ipv4/tcp_orphan_retries", "16");
        pin(Path::new(OF_THIS_THREAD), target)?;
        work()
    })
}

/// Runs `work` in a new namespace.
pub fn inside_new<T: Send>(work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    on_own_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET).context("create a network namespace")?;
        work()
    })
}

/// A thread that has changed its namespace must never return to a pool.
fn on_own_thread<T: Send>(work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    threads::scoped("namespace", work).context("start a thread")?
}
