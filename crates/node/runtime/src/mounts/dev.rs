//! A volume at `/dev`, usually the node's own.
//!
//! libcontainer creates devices and links in `/dev`, and replaces `ptmx`. It must not do that in a volume, so the container is
//! built on the usual tmpfs, and the volume covers that afterwards. No mount point is ever created in the volume.

use std::error::Error;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::Path;

use libcontainer::oci_spec::runtime::{Capability, Mount, Spec};
use libcontainer::rootfs::utils::is_bind;
use nix::fcntl::ResolveFlag;
use nix::mount::{MsFlags, mount};

use super::{IN_ROOT, attach, copy, find};
use crate::root::open;

const DEV: &str = "/dev";
/// Every container has these mounts. They are left out if the volume has no mount point for them.
const OPTIONAL: [&str; 4] = ["mqueue", "pts", "shm", "termination-log"];

pub fn is_volume(mount: &Mount) -> bool {
    is_bind(mount) && mount.destination() == Path::new(DEV)
}

/// Leaves out the devices that a volume covers, such as those in `/dev/dri`, and keeps the capability that
/// [`DevVolume::attach`] needs. The program loses it at `execve`, unless it is in the bounding set.
pub fn adjust(spec: &mut Spec, mounts: &[Mount]) {
    if let Some(devices) = spec.linux_mut().as_mut().and_then(|linux| linux.devices_mut().as_mut()) {
        devices.retain(|device| !mounts.iter().any(|it| is_bind(it) && device.path().starts_with(it.destination())));
    }
    if mounts.iter().any(is_volume)
        && let Some(process) = spec.process_mut()
        && let Some(mut capabilities) = process.capabilities().clone()
    {
        let mut held = capabilities.permitted().clone().unwrap_or_default();
        held.insert(Capability::SysAdmin);
        capabilities.set_effective(Some(held.clone())).set_permitted(Some(held));
        process.set_capabilities(Some(capabilities));
    }
}

/// Detached mounts that wait for libcontainer to finish.
pub struct DevVolume {
    volume: OwnedFd,
    /// The container's mounts below `/dev`, each with its mount point in the volume.
    nested: Vec<(OwnedFd, OwnedFd)>,
}

impl DevVolume {
    /// All other `mounts` must be in place below `root`.
    pub fn new(volume: OwnedFd, root: &File, mounts: &[Mount]) -> Result<DevVolume, Box<dyn Error>> {
        let mut paths: Vec<&Path> = mounts.iter().filter_map(|it| it.destination().strip_prefix(DEV).ok()).collect();
        paths.retain(|path| !path.as_os_str().is_empty());
        paths.sort_unstable();
        paths.dedup_by(|path, parent| path.starts_with(*parent));
        let (volume, mut nested) = (File::from(volume), Vec::new());
        for path in paths {
            match find(&volume, path, ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS) {
                Ok(place) => nested.push((copy(&find(root, &Path::new(DEV).join(path), IN_ROOT)?, true)?, place)),
                Err(_) if OPTIONAL.iter().any(|name| path == Path::new(name)) => {}
                Err(error) => {
                    let advice = "create it on the node, or choose a path outside /dev";
                    return Err(format!("it has no mount point {path:?} ({}); {advice}", error.desc()).into());
                }
            }
        }
        Ok(DevVolume { volume: volume.into(), nested })
    }

    /// Runs in the container's root.
    pub fn attach(self, spec: &Spec) -> Result<(), Box<dyn Error>> {
        let working_dir = std::env::current_dir()?;
        attach(&self.volume, &open(Path::new(DEV))?.into())?;
        self.nested.iter().try_for_each(|(nested, place)| attach(nested, place))?;
        if spec.linux().as_ref().is_some_and(|linux| linux.rootfs_propagation().as_deref() == Some("private")) {
            mount(None::<&str>, DEV, None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
        }
        if working_dir.starts_with(DEV) {
            std::env::set_current_dir(working_dir)?;
        }
        Ok(())
    }
}
