//! The routed veth pair between a Pod's namespace and the node.
//!
//! ```text
//!  Pod:  eth0 10.48.3.7/32, default via 10.48.3.1  <---->  node:  rmpod0a300307, route 10.48.3.7/32
//! ```

use std::collections::BTreeSet;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;

use api::network::POD_LINK_PREFIX;
use netlink_packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkInfo};

use super::error::{Context, Error};
use super::repairs::Repairs;
use super::rtnetlink::{Address, LOOPBACK, Link, Neighbour, Route, Rtnetlink, Table, link_message, mac};
use super::{namespace, sysctl};
use crate::types::Attachment;

const POD_END: &str = "eth0";
/// A new namespace has the kernel's defaults, but the host's values are what keeps idle connections open at this site.
const INHERITED: [&str; 3] = ["ipv4/tcp_keepalive_time", "ipv4/tcp_keepalive_intvl", "ipv4/tcp_keepalive_probes"];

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
    // An existing namespace may have the Pod's own sysctls.
    let inherited = namespace::id(pin).is_none().then(|| INHERITED.map(|name| (name, sysctl::read(name))));
    let index = namespace::inside(pin, || {
        for (name, value) in inherited.into_iter().flatten() {
            // `/proc/sys` may be read-only.
            let _ = value.and_then(|value| sysctl::ensure(name, &value));
        }
        let namespace = File::open(pin).context(format_args!("open {}", pin.display()))?;
        let index = host.add_link(&name, pair(address, uplink, Some(namespace.as_raw_fd())))?;
        configure_pod_end(address, uplink.gateway)?;
        Ok(index)
    })?;
    sysctl::disable_ipv6(host, index, &name);
    sysctl::sync_forwarding(&name, &mut Repairs::default());
    host.set_up(index, &name)?;
    host.add_neighbour(Table::Arp, index, &Neighbour { address, mac: mac(address) })?;
    host.add_route(&Route { source: Some(uplink.gateway), ..route(address, index) })?;
    let alias = format!("{uid} {}", namespace::id(pin).unwrap_or_default());
    host.set_link(index, vec![LinkAttribute::IfAlias(alias)])
}

/// The addresses of the Pods that need no [`repair`], from three dumps for all of them.
pub fn intact(host: &mut Rtnetlink, gateway: Ipv4Addr) -> Result<Vec<Ipv4Addr>, Error> {
    let (routes, neighbours) =
        (BTreeSet::from_iter(host.own_routes()?), BTreeSet::from_iter(host.neighbours(Table::Arp, 0)?));
    let is_intact = |&(address, ref link): &(Ipv4Addr, Link)| {
        // A link that is down has no routes.
        routes.contains(&Route { source: Some(gateway), ..route(address, link.index) })
            && neighbours.contains(&Neighbour { address, mac: mac(address) })
            && link.mac == Some(mac(gateway))
            && !sysctl::lacks_forwarding(&link.name)
    };
    Ok(list(host)?.into_iter().filter(is_intact).map(|(address, _)| address).collect())
}

/// Restores what [`connect`] made on the host. The Pod must not be attached or detached meanwhile.
pub fn repair(
    host: &mut Rtnetlink,
    uid: &str,
    attachment: &Attachment,
    uplink: Uplink,
    repairs: &mut Repairs,
) -> Result<(), Error> {
    let &Attachment { address, namespace: ref pin, interface: ref name } = attachment;
    // Without a namespace, the lease is from before a reboot, or half released.
    if namespace::id(pin).is_none() {
        return Ok(());
    }
    let Some((link, _)) = find(host, uid, address)? else {
        // A link without its alias is from an attempt that was cut short.
        let was_deleted = host.link(name)?.is_none();
        connect(host, uid, address, pin, uplink)?;
        if was_deleted {
            repairs.add(format_args!("the link {name}"));
        }
        return Ok(());
    };
    if !link.is_up || link.mac != Some(mac(uplink.gateway)) {
        host.set_link(link.index, vec![LinkAttribute::Address(mac(uplink.gateway).to_vec())])?;
        host.set_up(link.index, name)?;
        repairs.add(format_args!("the link {name}"));
    }
    sysctl::sync_forwarding(name, repairs);
    let neighbour = Neighbour { address, mac: mac(address) };
    if !host.neighbours(Table::Arp, link.index)?.contains(&neighbour) {
        host.add_neighbour(Table::Arp, link.index, &neighbour)?;
        repairs.add(format_args!("the neighbour {address}"));
    }
    let route = Route { source: Some(uplink.gateway), ..route(address, link.index) };
    if !host.own_routes()?.contains(&route) {
        host.add_route(&route)?;
        repairs.add(format_args!("the route to {}", route.destination));
    }
    Ok(())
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
pub fn configure_pod_end(address: Ipv4Addr, gateway: Ipv4Addr) -> Result<(), Error> {
    let mut pod = Rtnetlink::open()?;
    let link = pod.index(POD_END)?;
    sysctl::disable_ipv6(&mut pod, link, POD_END);
    pod.set_up(LOOPBACK, "lo")?;
    pod.set_up(link, POD_END)?;
    pod.add_address(&Address { link, address, prefix_length: 32, label: POD_END.to_owned() })?;
    pod.add_neighbour(Table::Arp, link, &Neighbour { address: gateway, mac: mac(gateway) })?;
    pod.add_route(&Route { link: Some(link), gateway: Some(gateway), ..Route::default() })
}
