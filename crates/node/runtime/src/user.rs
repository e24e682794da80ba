//! Run by a normal user, this program works in a user namespace: there that user is root, and may mount and name what he likes.
//! Outside nothing has changed for him.

use std::fs::{self, File};
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{getegid, geteuid, setgroups};

/// Makes such a namespace and goes on in it. Root needs none.
pub fn become_root() -> Result<(), String> {
    let (user, group) = (geteuid(), getegid());
    if user.is_root() {
        return Ok(());
    }
    unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNS).map_err(refused)?;
    let maps =
        [("setgroups", "deny".to_owned()), ("uid_map", format!("0 {user} 1")), ("gid_map", format!("0 {group} 1"))];
    for (file, text) in maps {
        // Ubuntu 24.04 allows the `unshare`, and refuses these writes.
        let path = format!("/proc/self/{file}");
        fs::write(&path, text).map_err(|error| forbidden(&format!("cannot write {path}: {error}")))?;
    }
    Ok(())
}

/// Tries what every container needs: its namespaces, and a mount in them. The process is of no further use afterwards.
pub fn check() -> Result<(), String> {
    let is_root = geteuid().is_root();
    become_root()?;
    let kinds =
        CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWUTS;
    let none = None::<&str>;
    let tried = unshare(kinds).map_err(|error| format!("unshare: {}", error.desc())).and_then(|()| {
        let mounted = mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none);
        mounted.map_err(|error| format!("mount: {}", error.desc()))
    });
    tried.map_err(|cause| {
        if !is_root {
            return forbidden(&cause);
        }
        format!("cannot create the namespaces of a container ({cause}). The agent needs CAP_SYS_ADMIN and permission to mount")
    })
}

/// Enters the namespace of a container that this user has made.
pub fn join_root(namespace: &str) -> Result<(), String> {
    if geteuid().is_root() {
        return Ok(());
    }
    let namespace =
        File::open(namespace).map_err(|error| format!("cannot open the container's user namespace: {error}"))?;
    setns(namespace, CloneFlags::CLONE_NEWUSER).map_err(refused)?;
    unshare(CloneFlags::CLONE_NEWNS).map_err(refused)
}

/// Only root may use the control groups of version 1, and libcontainer insists on them where it sees them. It takes a refusal
/// by those of version 2.
pub fn hide_old_groups() -> Result<(), String> {
    if !is_in_user_namespace() {
        return Ok(());
    }
    let (groups, unified) = (Path::new("/sys/fs/cgroup"), Path::new("/sys/fs/cgroup/unified"));
    let none = None::<&str>;
    let slave = mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none);
    let hidden = slave.and_then(|()| match unified.exists() {
        true => mount(Some(unified), groups, none, MsFlags::MS_BIND, none),
        false => Ok(()),
    });
    hidden.map_err(|error| format!("cannot hide the cgroup v1 hierarchies: {}", error.desc()))
}

/// libcontainer leaves the agent's supplementary groups to a container that has none of its own.
pub fn drop_groups() {
    // The kernel refuses this in a rootless agent's user namespace.
    let _ = setgroups(&[]);
}

pub fn is_in_user_namespace() -> bool {
    // The first one maps all 2^32 - 1 users.
    fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !map.contains("4294967295"))
}

fn refused(error: Errno) -> String {
    forbidden(error.desc())
}

/// `raftsman doctor` takes the first sentence as the cause.
fn forbidden(cause: &str) -> String {
    format!(
        "this machine does not allow user namespaces for normal users ({cause}). On Ubuntu, install Raftsman's AppArmor \
         profile, as `raftsman doctor` shows. Otherwise run Raftsman as root, or set whichever of these sysctls exist: \
         user.max_user_namespaces=10000 kernel.unprivileged_userns_clone=1 \
         kernel.apparmor_restrict_unprivileged_userns=0"
    )
}
