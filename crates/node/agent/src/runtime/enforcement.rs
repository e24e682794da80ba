//! What this host runs containers without, and which containers that concerns. `raftsman doctor` reports the same facts.
//!
//! A missing cgroup controller is not among them: a container that needs it does not start.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;

use nix::sys::stat::{major, minor};

use super::cgroup;
use crate::cdi::Devices;
use crate::launch::Launch;
pub use cgroup::has_unaccounted_swap;

/// How many entries of a mounted directory are searched for devices.
const ENTRIES_MAX: usize = 1000;

/// A restriction that does not apply to a container.
#[derive(Clone, Debug, PartialEq)]
pub enum Unenforced {
    Limits,
    Swap,
    /// `exposed` are mount paths and CDI kinds.
    Devices {
        cause: String,
        exposed: Vec<String>,
    },
}

#[derive(Clone, Debug, Default)]
pub struct Enforcement {
    /// The agent is not the host's root.
    pub is_rootless: bool,
    pub has_cgroups: bool,
    /// Why there is no device filter.
    pub unfiltered: Option<String>,
}

impl Enforcement {
    /// `runtime` is `raftsman-runtime`. Blocking.
    pub fn probe(runtime: &Path) -> Enforcement {
        let is_root = nix::unistd::geteuid().is_root();
        // Only the initial user namespace maps all 2^32 - 1 users.
        let is_rootless =
            !is_root || fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !map.contains("4294967295"));
        let unfiltered = match (is_rootless, cgroup::is_unified()) {
            (true, _) => Some("the agent is rootless".to_owned()),
            (false, true) => filter_error(runtime),
            (false, false) => None,
        };
        // Root in a user namespace, as in LXC, uses a delegated cgroup v2.
        Enforcement { is_rootless, has_cgroups: !is_rootless || is_root && cgroup::is_unified(), unfiltered }
    }

    /// Whether [`Enforcement::gaps`] can find anything.
    pub(super) fn may_concern(&self, launch: &Launch) -> bool {
        self.unfiltered.is_some() || launch.limits.memory_bytes.is_some()
    }

    /// Blocking.
    pub(super) fn gaps(&self, launch: &Launch, devices: &Devices) -> Vec<Unenforced> {
        let (limits, mut gaps) = (&launch.limits, Vec::new());
        if !self.has_cgroups && limits.memory_bytes.or(limits.cpu_quota_us).is_some() {
            gaps.push(Unenforced::Limits);
        } else if limits.memory_bytes.is_some() && has_unaccounted_swap() {
            gaps.push(Unenforced::Swap);
        }
        if let Some(cause) = self.unfiltered.clone().filter(|_| !launch.security.privileged) {
            let mounts = launch.mounts.iter().filter(|mount| has_devices(&mount.source.join(&mount.inside)));
            let kinds = limits.devices.keys().filter(|kind| devices.has_restricted(kind));
            let exposed: Vec<String> = mounts.map(|mount| &mount.target).chain(kinds).cloned().collect();
            gaps.extend((!exposed.is_empty()).then_some(Unenforced::Devices { cause, exposed }));
        }
        gaps
    }
}

/// Only a refusal counts. After any other failure the filter stays on, and a container that cannot have it does not start.
fn filter_error(runtime: &Path) -> Option<String> {
    let output = Command::new(runtime).arg("check-devices").env_clear().output().ok()?;
    match (output.status.code(), output.status.signal()) {
        (Some(1), _) => Some(String::from_utf8_lossy(&output.stderr).trim().replace("raftsman-runtime: ", "")),
        (_, Some(nix::libc::SIGSYS)) => Some("a seccomp policy forbids bpf(2)".to_owned()),
        _ => None,
    }
}

/// Whether a mount of `path` shows devices that a filter would deny. A deep search would delay the start.
fn has_devices(path: &Path) -> bool {
    // `components` drops the trailing slash that an empty subPath leaves.
    let Ok(path) = path.components().as_path().canonicalize() else { return false };
    if !path.is_dir() {
        return is_denied_device(&path);
    }
    let holds_files = ["/dev/shm", "/dev/mqueue", "/dev/hugepages"].iter().any(|it| path.starts_with(it));
    let list = |directory| fs::read_dir(directory).into_iter().flatten().flatten().take(ENTRIES_MAX);
    let is_device = |it: &fs::DirEntry| it.file_type().is_ok_and(|it| it.is_block_device() || it.is_char_device());
    path.starts_with("/dev") && !holds_files
        || [path.join("dev"), path].into_iter().flat_map(list).filter(is_device).any(|it| is_denied_device(&it.path()))
}

fn is_denied_device(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| {
        let is_it = |&(its_major, its_minor): &(u32, Option<u32>)| {
            major(file.rdev()) == u64::from(its_major) && its_minor.is_none_or(|it| minor(file.rdev()) == u64::from(it))
        };
        file.file_type().is_block_device()
            || file.file_type().is_char_device() && !shim::spec::devices::DEFAULT.iter().any(is_it)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_that_cannot_run_leaves_the_filter_on() {
        let is_off = |program| filter_error(Path::new(program)).is_some();
        assert_eq!(["/missing", "/bin/true", "/bin/false"].map(is_off), [false, false, true]);
    }
}
