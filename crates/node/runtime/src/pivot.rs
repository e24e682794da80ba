//! Enters and confines the root of an ordinary container, with the same result as libcontainer.
//!
//! libcontainer would first parse the node's whole mount table, bind the root onto itself with all its mounts, and resolve the root's
//! path for each device. That was a third of a container's creation. Containers that need more than this file does still take that path.

use std::error::Error;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::Path;

use libcontainer::oci_spec::runtime::{LinuxNamespaceType, Spec};
use libcontainer::rootfs::Device;
use libcontainer::rootfs::utils::default_devices;
use libcontainer::syscall::linux::{self, MountAttr};
use libcontainer::syscall::syscall::create_syscall;
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{fstat, makedev};

use crate::create::whole;
use crate::root::open;
use crate::user;

const NONE: Option<&str> = None;
const KCORE: &str = "/proc/kcore";
/// Each link in `/dev`, and its target.
const LINKS: [(&str, &str); 5] = [
    ("/dev/fd", "/proc/self/fd"),
    ("/dev/stdin", "/proc/self/fd/0"),
    ("/dev/stdout", "/proc/self/fd/1"),
    ("/dev/stderr", "/proc/self/fd/2"),
    ("/dev/ptmx", "pts/ptmx"),
];

pub struct Pivot {
    propagation: MsFlags,
    is_read_only: bool,
    read_only_paths: Vec<String>,
    masked_paths: Vec<String>,
}

impl Pivot {
    /// Takes these steps out of what libcontainer gets. `None`, with `spec` unchanged, if the container is rootless, or has hooks,
    /// sysctls or further devices. Call it after the mounts have been taken out.
    pub fn take(spec: &mut Spec) -> Option<Pivot> {
        let is_read_only = spec.root().as_ref()?.readonly() == Some(true);
        let has_hooks = spec.hooks().is_some();
        let linux = spec.linux_mut().as_mut()?;
        let propagation = match linux.rootfs_propagation().as_deref() {
            None => MsFlags::MS_SLAVE,
            Some("private") => MsFlags::MS_PRIVATE,
            Some(_) => return None,
        };
        // libcontainer enters the remaining namespaces afterwards, so it would look up their paths in the container's root.
        let joins_namespace = linux.namespaces().iter().flatten().any(|namespace| {
            namespace.path().is_some()
                && !matches!(namespace.typ(), LinuxNamespaceType::Mount | LinuxNamespaceType::Pid)
        });
        let needs_more = linux.sysctl().is_some() || linux.devices().is_some() || linux.mount_label().is_some();
        if has_hooks || joins_namespace || needs_more || user::is_in_user_namespace() {
            return None;
        }
        if let Some(namespaces) = linux.namespaces_mut() {
            // The root was mounted in a new one.
            namespaces.retain(|namespace| namespace.typ() != LinuxNamespaceType::Mount);
        }
        let read_only_paths = linux.readonly_paths().clone().unwrap_or_default();
        let masked_paths = linux.masked_paths().clone().unwrap_or_default();
        Some(Pivot { propagation, is_read_only, read_only_paths, masked_paths })
    }

    /// `root` is a mount point in this process's own mount namespace, with all mounts in place. Afterwards the node's files are gone.
    pub fn enter(&self, root: &Path) -> Result<(), String> {
        let during = |what: &str, error: &dyn Error| format!("cannot {what}: {}", whole(error));
        mount(NONE, "/", NONE, MsFlags::MS_REC | self.propagation, NONE)
            .map_err(|error| during("set the propagation of the container's mounts", &error))?;
        let has_kcore = Path::new(KCORE).exists();
        create_syscall().pivot_rootfs(root).map_err(|error| during("enter the container's root", &error))?;
        let null = fill_dev(has_kcore).map_err(|error| during("set up /dev", &*error))?;
        if self.is_read_only {
            make_root_read_only().map_err(|error| during("make the root read-only", &*error))?;
        }
        for path in &self.read_only_paths {
            make_read_only(path).map_err(|error| during(&format!("make {path} read-only"), &error))?;
        }
        for path in &self.masked_paths {
            mask(path, &null).map_err(|error| during(&format!("mask {path}"), &*error))?;
        }
        Ok(())
    }
}

/// Creates the devices and links of every container, and returns its `/dev/null`.
fn fill_dev(has_kcore: bool) -> Result<OwnedFd, Box<dyn Error>> {
    for (link, target) in LINKS.into_iter().chain(has_kcore.then_some(("/dev/kcore", KCORE))) {
        symlink(target, link).map_err(|error| format!("{link}: {error}"))?;
    }
    Device::new().create_devices(Path::new("/"), &default_devices(), false)?;
    let null = File::open("/dev/null")?;
    let about = null.metadata()?;
    if !about.file_type().is_char_device() || about.rdev() != makedev(1, 3) {
        return Err("/dev/null is not the null device".into());
    }
    // Through the node's own, a container could change that file's mode. Its stdout and stderr are always pipes.
    if fstat(io::stdin())?.st_rdev == about.rdev() {
        nix::unistd::dup2_stdin(&null)?;
    }
    Ok(null.into())
}

fn make_root_read_only() -> Result<(), Box<dyn Error>> {
    let root = open(Path::new("/"))?;
    let attributes = MountAttr { attr_set: linux::MOUNT_ATTR_RDONLY, attr_clr: 0, propagation: 0, userns_fd: 0 };
    let size = size_of::<MountAttr>();
    Ok(create_syscall().mount_setattr(root.as_fd(), Path::new(""), linux::AT_EMPTY_PATH, &attributes, size)?)
}

/// A kernel may lack the path.
fn make_read_only(path: &str) -> Result<(), Errno> {
    match mount(Some(path), path, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE) {
        Err(Errno::ENOENT) => return Ok(()),
        bound => bound?,
    }
    let attributes = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some(path), path, NONE, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | attributes, NONE)
}

/// A kernel may lack the path.
fn mask(path: &str, null: &OwnedFd) -> Result<(), Box<dyn Error>> {
    match fs::metadata(path) {
        Ok(about) if about.is_dir() => Ok(mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::MS_RDONLY, NONE)?),
        Ok(_) => Ok(create_syscall().mount_from_fd(null, Path::new(path))?),
        // A volume may cover a parent with a file.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn ordinary() -> Value {
        let namespaces = json!([
            { "type": "mount", "path": "/proc/self/ns/mnt" }, { "type": "uts" }, { "type": "pid", "path": "/proc/7/ns/pid" },
        ]);
        json!({ "root": { "path": "/r" }, "linux": { "namespaces": namespaces, "maskedPaths": ["/proc/keys"] } })
    }

    #[test]
    fn libcontainer_keeps_the_containers_that_need_more() {
        assert!(!user::is_in_user_namespace(), "run this test outside a user namespace");
        let mut spec = serde_json::from_value(ordinary()).unwrap();
        assert_eq!(Pivot::take(&mut spec).unwrap().masked_paths, ["/proc/keys"]);

        let with_linux = |key: &str, value: Value| {
            let mut config = ordinary();
            config["linux"][key] = value;
            config
        };
        let mut with_hooks = ordinary();
        with_hooks["hooks"] = json!({ "createContainer": [{ "path": "/bin/true" }] });
        for config in [
            with_hooks,
            with_linux("sysctl", json!({ "kernel.shmmni": "10" })),
            with_linux("devices", json!([{ "path": "/dev/fuse", "type": "c", "major": 10, "minor": 229 }])),
            with_linux("namespaces", json!([{ "type": "uts", "path": "/proc/7/ns/uts" }])),
            with_linux("rootfsPropagation", json!("shared")),
        ] {
            let original: Spec = serde_json::from_value(config.clone()).unwrap();
            let mut spec = original.clone();
            assert!(Pivot::take(&mut spec).is_none(), "{config}");
            assert_eq!(spec, original);
        }
    }
}
