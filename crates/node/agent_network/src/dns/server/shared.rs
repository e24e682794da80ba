//! What all listeners of the server share.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::drops::Drops;
use crate::dns::sockets::Socket;
use crate::dns::state::{self, Config};
use crate::dns::upstream::Upstream;
use crate::dns::zone::Zone;

pub struct Shared {
    pub directory: PathBuf,
    /// Copies of the listening sockets, for the next agent.
    pub sockets: Mutex<Vec<Socket>>,
    /// Cancelled when another server has taken over.
    pub draining: CancellationToken,
    pub tasks: TaskTracker,
    pub drops: Drops,
    loaded: Mutex<Arc<Loaded>>,
}

/// The content of the agent's files.
pub struct Loaded {
    pub config: Config,
    /// `None`: there is none yet.
    pub zone: Option<Arc<Zone>>,
    pub upstream: Arc<Upstream>,
}

impl Shared {
    pub fn new(directory: PathBuf, sockets: Vec<Socket>) -> Shared {
        let loaded = Mutex::new(Arc::new(read(&directory, None)));
        let (draining, tasks) = (CancellationToken::new(), TaskTracker::new());
        Shared { directory, sockets: Mutex::new(sockets), draining, tasks, drops: Drops::default(), loaded }
    }

    pub fn loaded(&self) -> Arc<Loaded> {
        self.loaded.lock().clone()
    }

    /// Blocking. Queries are served from the previous files meanwhile.
    pub fn load(&self) {
        let previous = self.loaded();
        let next = Arc::new(read(&self.directory, Some(&previous)));
        *self.loaded.lock() = next;
    }

    /// Only this node and its Pods are served, whatever routes other machines have.
    pub fn admits(&self, client: SocketAddr) -> bool {
        let IpAddr::V4(ip) = client.ip() else { return false };
        let is_pod = || self.loaded().config.pod_network.is_some_and(|network| network.pod_cidr.contains(&ip));
        ip.is_loopback() || is_pod() || is_own(client)
    }
}

/// The route to an address of this node has that address as its source. No packet is sent.
fn is_own(address: SocketAddr) -> bool {
    let source =
        UdpSocket::bind("0.0.0.0:0").and_then(|socket| socket.connect(address).and_then(|()| socket.local_addr()));
    source.is_ok_and(|source| source.ip() == address.ip())
}

/// What cannot be read stays as it was.
fn read(directory: &Path, previous: Option<&Loaded>) -> Loaded {
    let config = state::read(directory, state::CONFIG).ok();
    let config: Config = config.or_else(|| Some(previous?.config.clone())).unwrap_or_default();
    let zone = state::read(directory, state::ZONE).ok().map(|zone: Zone| Arc::new(zone.indexed()));
    let zone = zone.or_else(|| previous?.zone.clone());
    let upstream = match previous {
        Some(previous) if previous.config == config && previous.zone.is_some() => previous.upstream.clone(),
        _ => {
            let cluster_ip = zone.as_ref().and_then(|zone| zone.service("kube-system", "kube-dns")?.cluster_ip);
            let own = config.loopback.into_iter().chain(cluster_ip.filter(|_| config.pod_network.is_some()));
            Arc::new(Upstream::new(config.resolv_conf.clone(), own.map(IpAddr::from).collect()))
        }
    };
    Loaded { config, zone, upstream }
}
