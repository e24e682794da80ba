//! The network namespace from which the node probes, attached like a Pod's. All calls block.
//!
//! It has no lease and no mount. Only file descriptors of the agent hold it, so the kernel removes it when the agent exits.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use api::network::{VXLAN_DEVICE, probe_address};

use super::error::{Context, Error};
use super::rtnetlink::{Neighbour, Route, Rtnetlink, Table, mac};
use super::veth::{self, Uplink};
use super::{namespace, sysctl};
use crate::types::NodeNetwork;

/// Firewall rules for Pod links match this name. [`veth::list`] does not, because it ends in no address.
const NAME: &str = "rmpodprobe";

pub struct ProbeLink {
    namespace: File,
    index: u32,
    pub node: NodeNetwork,
    pub mtu: u32,
}

impl ProbeLink {
    /// Replaces an earlier link.
    pub fn create(node: NodeNetwork) -> Result<ProbeLink, Error> {
        let mut host = Rtnetlink::open()?;
        remove(&mut host)?;
        let (address, mtu) = (probe_address(node.subnet), pod_mtu(&mut host)?);
        let link = namespace::inside_new(|| {
            let namespace = File::open(namespace::OF_THIS_THREAD).context("open the probe's network namespace")?;
            let pair = veth::pair(address, Uplink { gateway: node.gateway, mtu }, Some(namespace.as_raw_fd()));
            let index = host.add_link(NAME, pair)?;
            veth::configure_pod_end(address, node.gateway)?;
            Ok(ProbeLink { namespace, index, node, mtu })
        })?;
        sysctl::disable_ipv6(&mut host, link.index, NAME);
        host.set_up(link.index, NAME)?;
        link.add_route(&mut host)?;
        Ok(link)
    }

    /// Restores the link's route. Returns false if the link is gone, or is not what a new Pod would get.
    pub fn repair(&self) -> Result<bool, Error> {
        let mut host = Rtnetlink::open()?;
        let found = host.link(NAME)?.filter(|link| link.is_up).map(|link| (link.index, link.mac));
        if found != Some((self.index, Some(mac(self.node.gateway)))) || pod_mtu(&mut host)? != self.mtu {
            return Ok(false);
        }
        self.add_route(&mut host).map(|()| true)
    }

    /// The sockets that `open` creates stay in the namespace.
    pub fn sockets<T: Send>(&self, open: impl FnOnce() -> io::Result<T> + Send) -> Result<T, Error> {
        let path = format!("/proc/self/fd/{}", self.namespace.as_raw_fd());
        namespace::inside(Path::new(&path), || open().context("open a socket"))
    }

    fn add_route(&self, host: &mut Rtnetlink) -> Result<(), Error> {
        let (address, source) = (probe_address(self.node.subnet), Some(self.node.gateway));
        // `/proc/sys` may be read-only. If forwarding is then off, it is off for Pods too.
        let _ = sysctl::ensure(&format!("ipv4/conf/{NAME}/forwarding"), "1");
        host.add_neighbour(Table::Arp, self.index, &Neighbour { address, mac: mac(address) })?;
        host.add_route(&Route { destination: address.into(), link: Some(self.index), source, ..Route::default() })
    }
}

fn pod_mtu(host: &mut Rtnetlink) -> Result<u32, Error> {
    Ok(host.link(VXLAN_DEVICE)?.ok_or(Error::NotReady(None))?.mtu)
}

/// Deletes the link at once, which the kernel would do in the background.
pub fn remove(host: &mut Rtnetlink) -> Result<(), Error> {
    host.link(NAME)?.map_or(Ok(()), |link| host.delete_link(&link))
}
