//! The routed veth pair between a Pod's namespace and the node.
//!
//! ```text
//!  Pod:  eth0 10.48.3.7/32, default via 10.48.3.1  <---->  node:  rmpod0a300307, route 10.48.3.7/32
//! ```

use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;

use api::network::POD_LINK_PREFIX;
use netlink_packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkInfo};

use super::error::{Context, Error};
use super::rtnetlink::{Address, LOOPBACK, Link, Neighbour, Route, Rtnetlink, Table, link_message, mac};
use super::{namespace, sysctl};

const POD_END: &str = "eth0";

/// What all Pods of a node share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uplink {
    pub gateway: Ipv4Addr,
    pub mtu: u32,
}

pub fn host_end(address: Ipv4Addr) -> String {
    format!("{POD_LINK_PREFIX}{:08x}", address.to_bits())
}

/// The host ends of all Pods, each with its Pod's address.
pub fn list(host: &mut Rtnetlink) -> Result<Vec<(Ipv4Addr, Link)>, Error> {
    let address = |link: &Link| u32::from_str_radix(link.name.strip_prefix(POD_LINK_PREFIX)?, 16).ok();
    Ok(host.links()?.into_iter().filter_map(|link| Some((address(&link)?.into(), link))).collect())
}

/// The host end of the Pod's pair and the id of the namespace at its other end, if [`connect`] was completed.
pub fn find(host: &mut Rtnetlink, uid: &str, address: Ipv4Addr) -> Result<Option<(Link, u64)>, Error> {
    Ok(host.link(&host_end(address))?.and_then(|link| {
        let id = link.alias.strip_prefix(uid)?.strip_prefix(' ')?.parse().ok()?;
        Some((link, id))
    }))
}

/// Connects the namespace at `pin`, which is created if necessary. It replaces an earlier link of this address.
pub fn connect(host: &mut Rtnetlink, uid: &str, address: Ipv4Addr, pin: &Path, uplink: Uplink) -> Result<(), Error> {
    let name = host_end(address);
    if let Some(old) = host.link(&name)? {
        host.delete_link(&old)?;
    }
    let index = namespace::inside(pin, || {
        let namespace = File::open(pin).context(format_args!("open {}", pin.display()))?;
        let index = host.add_link(&name, pair(address, uplink, Some(namespace.as_raw_fd())))?;
        configure_pod_end(address, uplink.gateway)?;
        Ok(index)
    })?;
    sysctl::disable_ipv6(host, index, &name);
    host.set_up(index, &name)?;
    host.add_neighbour(Table::Arp, index, &Neighbour { address, mac: mac(address) })?;
    host.add_route(&Route { source: Some(uplink.gateway), ..route(address, index) })?;
    let alias = format!("{uid} {}", namespace::id(pin).unwrap_or_default());
    host.set_link(index, vec![LinkAttribute::IfAlias(alias)])
}

/// Stops the traffic to the Pod. Deleting the link here would be slow; it goes with the namespace.
pub fn disconnect(host: &mut Rtnetlink, uid: &str, address: Ipv4Addr) -> Result<(), Error> {
    find(host, uid, address)?.map_or(Ok(()), |(link, _)| host.delete_route(&route(address, link.index)))
}

/// The attributes of the host end, which include the Pod's end.
pub fn pair(address: Ipv4Addr, uplink: Uplink, namespace: Option<RawFd>) -> Vec<LinkAttribute> {
    let end = |address| {
        vec![
            LinkAttribute::Address(mac(address).to_vec()),
            LinkAttribute::Mtu(uplink.mtu),
            // The default allocates a queue per CPU.
            LinkAttribute::NumTxQueues(1),
            LinkAttribute::NumRxQueues(1),
        ]
    };
    let (mut host_end, mut pod_end) = (end(uplink.gateway), end(address));
    pod_end.push(LinkAttribute::IfName(POD_END.to_owned()));
    pod_end.extend(namespace.map(LinkAttribute::NetNsFd));
    let peer = InfoData::Veth(InfoVeth::Peer(link_message(0, pod_end)));
    host_end.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Veth), LinkInfo::Data(peer)]));
    host_end
}

fn route(address: Ipv4Addr, link: u32) -> Route {
    Route { destination: address.into(), link: Some(link), ..Route::default() }
}

/// Runs in the Pod's namespace.
fn configure_pod_end(address: Ipv4Addr, gateway: Ipv4Addr) -> Result<(), Error> {
    let mut pod = Rtnetlink::open()?;
    let link = pod.index(POD_END)?;
    sysctl::disable_ipv6(&mut pod, link, POD_END);
    pod.set_up(LOOPBACK, "lo")?;
    pod.set_up(link, POD_END)?;
    pod.add_address(&Address { link, address, prefix_length: 32, label: POD_END.to_owned() })?;
    pod.add_neighbour(Table::Arp, link, &Neighbour { address: gateway, mac: mac(gateway) })?;
    pod.add_route(&Route { link: Some(link), gateway: Some(gateway), ..Route::default() })
}
