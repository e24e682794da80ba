//! Facts about the node that Pods run on.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use tokio::sync::watch;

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
    pub ip: NodeIp,
    /// The runtime's name in container ids: `process://...`.
    pub runtime: &'static str,
    /// What the node gives to Pods: the limit of a container that sets none.
    pub allocatable: Capacity,
    /// The folder with the node's own filters of system calls.
    pub profiles: PathBuf,
}

/// The node's address, which can change. All clones share it.
#[derive(Clone, Debug, Default)]
pub struct NodeIp(watch::Sender<String>);

impl NodeIp {
    pub fn get(&self) -> String {
        self.0.borrow().clone()
    }

    pub fn set(&self, address: IpAddr) {
        self.0.send_if_modified(|current| std::mem::replace(current, address.to_string()) != *current);
    }

    pub fn subscribe(&self) -> watch::Receiver<String> {
        self.0.subscribe()
    }
}

impl From<&str> for NodeIp {
    fn from(address: &str) -> NodeIp {
        NodeIp(watch::Sender::new(address.to_owned()))
    }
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
