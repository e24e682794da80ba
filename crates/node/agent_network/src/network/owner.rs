//! Which agent owns the Pod network of this network namespace.
//!
//! The alias of the VXLAN device says so. It lasts exactly as long as the links and routes that it describes, also while the agent
//! is stopped.

use std::fmt;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use api::network::{Settings, VXLAN_DEVICE, gateway};
use ipnet::Ipv4Net;

use super::error::{Context, Error};
use super::rtnetlink::Rtnetlink;
use super::veth;
use crate::types::NodeNetwork;

/// In the agent's data directory. It exists once the agent has tried to set the Pod network up.
pub const DIRECTORY: &str = "network";
const LOCK: &str = "lock";
/// The content of the lock. An agent before release 0.4 empties it.
const KEEPS_JOURNAL: &[u8] = b"journal\n";
/// An alias has at most 255 bytes, of which the other fields take up to 80.
const PATH_BYTES: usize = 170;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    subnet: Ipv4Net,
    pod_cidr: Ipv4Net,
    service_cidr: Ipv4Net,
    port: u16,
    /// The source address of VXLAN packets.
    pub local: Option<Ipv4Addr>,
    pub data_dir: PathBuf,
}

impl Marker {
    pub fn new(node: &NodeNetwork, local: Option<Ipv4Addr>, data_dir: &Path) -> Marker {
        let Settings { pod_cidr, service_cidr, vxlan_port: port, .. } = node.settings;
        Marker { subnet: node.subnet, pod_cidr, service_cidr, port, local, data_dir: shortened(data_dir) }
    }

    pub fn read(host: &mut Rtnetlink) -> Result<Option<Marker>, Error> {
        Ok(host.link(VXLAN_DEVICE)?.and_then(|link| Marker::parse(&link.alias)))
    }

    pub fn parse(alias: &str) -> Option<Marker> {
        let [subnet, pod_cidr, service_cidr, port, local, data_dir] = alias.splitn(6, ' ').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        Some(Marker {
            subnet: subnet.parse().ok()?,
            pod_cidr: pod_cidr.parse().ok()?,
            service_cidr: service_cidr.parse().ok()?,
            port: port.parse().ok()?,
            local: local.parse().ok(),
            data_dir: data_dir.into(),
        })
    }

    /// What cannot be changed on an existing device.
    pub fn endpoint(&self) -> (u16, Option<Ipv4Addr>) {
        (self.port, self.local)
    }

    /// The settings that do not affect a running node have their defaults.
    pub fn node(&self) -> NodeNetwork {
        let Marker { subnet, pod_cidr, service_cidr, port: vxlan_port, .. } = *self;
        let settings = Settings { pod_cidr, service_cidr, vxlan_port, ..Settings::default() };
        NodeNetwork { settings, subnet, gateway: gateway(subnet) }
    }

    pub fn is_of(&self, data_dir: &Path) -> bool {
        self.data_dir == shortened(data_dir)
    }

    pub fn agent_runs(&self) -> bool {
        let lock = File::open(self.data_dir.join(DIRECTORY).join(LOCK));
        lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Marker { subnet, pod_cidr, service_cidr, port, local, data_dir } = self;
        let local = local.map_or_else(|| "any".to_owned(), |local| local.to_string());
        write!(f, "{subnet} {pod_cidr} {service_cidr} {port} {local} {}", data_dir.display())
    }
}

/// Keeps the end, in which two long paths are more likely to differ.
fn shortened(data_dir: &Path) -> PathBuf {
    let path = data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned());
    let path = path.to_string_lossy();
    path[path.ceil_char_boundary(path.len().saturating_sub(PATH_BYTES))..].into()
}

/// Shows other agents that this one runs, for as long as the file is open.
pub fn hold(data_dir: &Path) -> Result<File, Error> {
    let directory = data_dir.join(DIRECTORY);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
    let lock = created.and_then(|()| File::create(directory.join(LOCK)));
    let mut lock =
        lock.and_then(|lock| lock.lock().map(|()| lock)).context(format_args!("lock {}", directory.display()))?;
    // After a failure, the next agent merely waits for a server's view.
    let _ = lock.write_all(KEEPS_JOURNAL);
    Ok(lock)
}

/// Whether the last agent that held the network kept the journal of its view. After a rollback, that journal is outdated.
pub fn kept_journal(data_dir: &Path) -> bool {
    fs::read(data_dir.join(DIRECTORY).join(LOCK)).is_ok_and(|content| content == KEEPS_JOURNAL)
}

/// The node's address in the Pod network that an earlier agent has left.
pub fn address_in_use(data_dir: &Path) -> Option<Ipv4Addr> {
    let mut host = data_dir.join(DIRECTORY).exists().then(Rtnetlink::open)?.ok()?;
    Marker::read(&mut host).ok()?.filter(|marker| marker.is_of(data_dir))?.local
}

/// Fails if the network is that of another agent which runs or has Pods. An abandoned one may be taken over.
pub fn require_free(host: &mut Rtnetlink, data_dir: &Path) -> Result<(), Error> {
    match Marker::read(host)?.filter(|marker| !marker.is_of(data_dir)) {
        Some(other) if other.agent_runs() || !veth::list(host)?.is_empty() => Err(Error::OtherAgent(other.data_dir)),
        _ => Ok(()),
    }
}
