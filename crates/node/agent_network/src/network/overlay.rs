//! The node's own part of the Pod network: the VXLAN device, the gateway address, and the routes to other nodes.
//!
//! Each peer has a route to its subnet through its gateway, an ARP entry for that gateway, and a forwarding entry from the
//! gateway's MAC address to the peer's node address. Nothing is learned or broadcast.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use api::network::{VXLAN_DEVICE, gateway, overlaps};
use ipnet::Ipv4Net;
use netlink_packet_route::link::{InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkInfo};

use super::error::Error;
use super::owner::Marker;
use super::repairs::Repairs;
use super::rtnetlink::{Address, LOOPBACK, Neighbour, Route, Rtnetlink, Table, mac};
use super::{sysctl, veth};
use crate::cluster_view::Node;
use crate::types::{NodeNetwork, VNI};

/// The Ethernet, IPv4, UDP and VXLAN headers.
const OVERHEAD: u32 = 50;
const DEFAULT_LINK_MTU: u32 = 1500;
/// The gateway is also on `lo`, so that the Pods' routes and the DNS server's sockets outlive the VXLAN device.
const LOOPBACK_LABEL: &str = "lo:raftsman";

pub fn is_own(address: &Address) -> bool {
    [LOOPBACK_LABEL, VXLAN_DEVICE].contains(&address.label.as_str())
}

/// The node's address if other nodes can send to it on a local link, and the MTU that leaves room for the VXLAN headers there.
pub fn underlay(host: &mut Rtnetlink, node_ip: Ipv4Addr) -> Result<(Option<Ipv4Addr>, u32), Error> {
    let own = host.addresses()?.into_iter().find(|own| own.address == node_ip && !node_ip.is_loopback());
    let index = match own.as_ref().filter(|own| own.link != LOOPBACK) {
        Some(own) => Some(own.link),
        None => {
            host.foreign_routes()?.iter().find(|route| route.destination.prefix_len() == 0).and_then(|route| route.link)
        }
    };
    let mtu = host.links()?.iter().find(|link| Some(link.index) == index).map_or(DEFAULT_LINK_MTU, |link| link.mtu);
    Ok((own.map(|own| own.address), mtu.saturating_sub(OVERHEAD)))
}

pub fn vxlan(port: u16, local: Option<Ipv4Addr>, gateway: Ipv4Addr) -> Vec<LinkAttribute> {
    // It is not bound to the uplink, with which the kernel would delete it.
    let mut data = vec![InfoVxlan::Id(VNI), InfoVxlan::Port(port), InfoVxlan::Learning(false)];
    data.extend(local.map(InfoVxlan::Local));
    vec![
        // udev replaces the MAC address of a link that was created with a random one.
        LinkAttribute::Address(mac(gateway).to_vec()),
        LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(data))]),
    ]
}

/// Creates or repairs the device and the gateway address. Returns the device's index.
pub fn sync_device(host: &mut Rtnetlink, marker: &Marker, mtu: u32, repairs: &mut Repairs) -> Result<u32, Error> {
    let (node, alias) = (marker.node(), marker.to_string());
    let mut existing = host.link(VXLAN_DEVICE)?;
    let is_outdated = |alias: &str| Marker::parse(alias).is_none_or(|old| old.endpoint() != marker.endpoint());
    if let Some(outdated) = existing.take_if(|link| is_outdated(&link.alias)) {
        host.delete_link(&outdated)?;
    }
    let index = match &existing {
        Some(link) => link.index,
        None => host.add_link(VXLAN_DEVICE, vxlan(node.settings.vxlan_port, marker.local, node.gateway))?,
    };
    let own_mac = mac(node.gateway);
    if !existing.is_some_and(|link| link.is_up && (link.mac, link.mtu, &link.alias) == (Some(own_mac), mtu, &alias)) {
        host.set_link(index, vec![LinkAttribute::IfAlias(alias)])?;
        host.set_link(index, vec![LinkAttribute::Address(own_mac.to_vec()), LinkAttribute::Mtu(mtu)])?;
        sysctl::disable_ipv6(host, index, VXLAN_DEVICE);
        host.set_up(index, &format!("{VXLAN_DEVICE} on UDP port {}", node.settings.vxlan_port))?;
        repairs.add(format_args!("the link {VXLAN_DEVICE}"));
    }
    // A packet from another node's own address arrives here, although the route back is the uplink.
    sysctl::sync_link(VXLAN_DEVICE, "rp_filter", "2", repairs);
    sysctl::sync_forwarding(VXLAN_DEVICE, repairs);
    let wanted = [(LOOPBACK, LOOPBACK_LABEL), (index, VXLAN_DEVICE)];
    let wanted =
        wanted.map(|(link, label)| Address { link, address: node.gateway, prefix_length: 32, label: label.to_owned() });
    if sync_addresses(host, &wanted)? {
        repairs.add(format_args!("the address {}", node.gateway));
    }
    Ok(index)
}

/// Returns whether one was missing.
fn sync_addresses(host: &mut Rtnetlink, wanted: &[Address]) -> Result<bool, Error> {
    let present: Vec<Address> = host.addresses()?.into_iter().filter(is_own).collect();
    present.iter().filter(|address| !wanted.contains(address)).try_for_each(|address| host.delete_address(address))?;
    wanted
        .iter()
        .filter(|address| !present.contains(address))
        .try_fold(false, |_, address| host.add_address(address).map(|()| true))
}

/// The other nodes that can be routed to. No subnet overlaps another, this node's, or anything outside the Pod range.
pub fn peers(own: &NodeNetwork, nodes: impl Iterator<Item = Node>) -> Vec<Node> {
    let is_usable = |node: &Node| {
        let address = node.address;
        let is_unicast = !(address.is_loopback() || address.is_unspecified() || address.is_multicast());
        let is_outside = !own.settings.pod_cidr.contains(&address) && !own.settings.service_cidr.contains(&address);
        is_unicast && is_outside && own.settings.admits(node.pod_cidr) && !overlaps(node.pod_cidr, own.subnet)
    };
    let mut peers: Vec<Node> = nodes.filter(is_usable).collect();
    peers.sort_by_key(|peer| peer.pod_cidr);
    peers.dedup_by(|later, earlier| overlaps(later.pod_cidr, earlier.pod_cidr));
    peers
}

/// `known` are the peers of the last pass. What is missing for another peer is new, and no repair.
pub fn sync_routes(
    host: &mut Rtnetlink,
    link: u32,
    own: &NodeNetwork,
    peers: &[Node],
    known: &[Node],
    repairs: &mut Repairs,
) -> Result<(), Error> {
    for table in [Table::Forwarding, Table::Arp] {
        let entry = |peer: &Node| {
            let gateway = gateway(peer.pod_cidr);
            Neighbour { address: if table == Table::Arp { gateway } else { peer.address }, mac: mac(gateway) }
        };
        let [wanted, expected] = [peers, known].map(|peers| BTreeSet::from_iter(peers.iter().map(entry)));
        let mut present = BTreeSet::from_iter(host.neighbours(table, link)?);
        if !expected.is_subset(&present) {
            // A dump can skip an entry while those of Pods come and go.
            present.extend(host.neighbours(table, link)?);
        }
        present.difference(&wanted).try_for_each(|entry| host.delete_neighbour(table, link, entry))?;
        for entry in wanted.difference(&present) {
            host.add_neighbour(table, link, entry)?;
            if expected.contains(entry) {
                repairs.add(format_args!("the neighbour {}", entry.address));
            }
        }
    }
    let via = |destination, gateway| Route { destination, link: Some(link), gateway, source: Some(own.gateway) };
    // Packets to unused addresses of either range must not leave by the default route.
    let ranges =
        [Route { destination: own.settings.pod_cidr, ..Route::default() }, via(own.settings.service_cidr, None)];
    let to_peer = |peer: &Node| via(peer.pod_cidr, Some(gateway(peer.pod_cidr)));
    let [wanted, expected] = [peers, known].map(|peers| BTreeSet::from_iter(peers.iter().map(to_peer).chain(ranges)));
    let is_of_pod = |destination: Ipv4Net| destination.prefix_len() == 32;
    let present = BTreeSet::from_iter(host.own_routes()?.into_iter().filter(|route| !is_of_pod(route.destination)));
    present.difference(&wanted).try_for_each(|route| host.delete_route(route))?;
    for route in wanted.difference(&present) {
        host.add_route(route)?;
        if expected.contains(route) {
            repairs.add(format_args!("the route to {}", route.destination));
        }
    }
    Ok(())
}

/// Removes every link, route and address of the Pod network.
pub fn remove(host: &mut Rtnetlink) -> Result<(), Error> {
    super::probe_link::remove(host)?;
    veth::list(host)?.iter().try_for_each(|(_, link)| host.delete_link(link))?;
    host.own_routes()?.iter().try_for_each(|route| host.delete_route(route))?;
    sync_addresses(host, &[])?;
    // Last, because it names the owner.
    host.link(VXLAN_DEVICE)?.map_or(Ok(()), |link| host.delete_link(&link))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_device_has_its_mac_address_from_the_start() {
        let attributes = vxlan(4789, None, Ipv4Addr::new(10, 48, 3, 1));
        assert!(attributes.contains(&LinkAttribute::Address(vec![0x02, 0x72, 10, 48, 3, 1])));
    }

    #[test]
    fn no_peer_takes_a_route_that_is_not_its_own() {
        let node =
            |address: &str, cidr: &str| Node { address: address.parse().unwrap(), pod_cidr: cidr.parse().unwrap() };
        let subnet = "10.48.0.0/24".parse().unwrap();
        let own = NodeNetwork { settings: Default::default(), subnet, gateway: gateway(subnet) };
        let nodes = [
            node("192.0.2.1", "10.48.0.0/24"),
            node("192.0.2.2", "10.48.2.0/23"),
            node("192.0.2.3", "10.48.3.0/24"),
            node("192.0.2.4", "192.168.0.0/24"),
            node("127.0.0.1", "10.48.5.0/24"),
            node("10.48.2.2", "10.48.6.0/24"),
            node("192.0.2.7", "10.48.7.0/24"),
        ];
        assert_eq!(peers(&own, nodes.into_iter()), [nodes[1], nodes[6]]);
    }
}
