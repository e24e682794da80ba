//! Facts about the node that Pods run on.

use std::io;
use std::path::PathBuf;

/// The kubelet's names of the resources that a node can run short of.
pub const EVICTION_SIGNALS: [&str; 6] = [
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "pid.available",
];

/// What a Pod meets on a node, and its status tells.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// The node's address, and that of every Pod on the host's network.
    pub ip: String,
    /// The runtime's name in container ids: `process://...`.
    pub runtime: &'static str,
    /// What the node gives to Pods: the limit of a container that sets none.
    pub allocatable: Capacity,
    /// The folder with the node's own filters of system calls.
    pub profiles: PathBuf,
}

/// A node's resources.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Capacity {
    pub cpu_millis: i64,
    pub memory_bytes: i64,
    pub storage_bytes: i64,
    pub pods: u32,
}

/// Go's name of the architecture, which Kubernetes' labels use.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// An amount that `/proc/meminfo` tells.
pub fn meminfo_bytes(meminfo: &str, name: &str) -> io::Result<i64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let kib = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<i64>().ok());
    let missing = || io::Error::new(io::ErrorKind::InvalidData, format!("/proc/meminfo has no {name}"));
    Ok(kib.ok_or_else(missing)? << 10)
}
