//! The links, addresses, routes and neighbours of one network namespace. All calls block.

use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use netlink_packet_core::{Emitable, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use netlink_packet_route::link::{LinkAttribute, LinkFlags, LinkMessage};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Message};
use netlink_sys::protocols::NETLINK_ROUTE;

use super::error::{Context, Error};
use crate::netlink::{Netlink, attribute, fixed};

/// The index of `lo` in every namespace.
pub const LOOPBACK: u32 = 1;
/// Marks the routes that agents add: `ip route show proto 82`.
const PROTOCOL: u8 = 82;
pub const MAIN_TABLE: u32 = 254;
const UPSERT: u16 = NLM_F_CREATE | NLM_F_REPLACE;

pub type Mac = [u8; 6];

/// Every MAC address is derived from an IP address, so a link that is created again gets the one that its peers hold.
pub fn mac(address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    [0x02, 0x72, a, b, c, d]
}

#[derive(Clone, Debug)]
pub struct Link {
    pub index: u32,
    pub name: String,
    pub alias: String,
    pub mac: Option<Mac>,
    pub mtu: u32,
    pub is_up: bool,
    /// Such as `vxlan`. Empty for a physical link.
    pub kind: String,
    /// The other end of a point-to-point tunnel.
    pub remote: Option<Ipv4Addr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub link: u32,
    pub address: Ipv4Addr,
    pub prefix_length: u8,
    pub label: String,
}

/// A route in the main table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub destination: Ipv4Net,
    /// `None` for a blackhole.
    pub link: Option<u32>,
    pub gateway: Option<Ipv4Addr>,
    pub source: Option<Ipv4Addr>,
}

/// A route in any table.
#[derive(Clone, Copy, Debug)]
pub struct TableRoute {
    pub table: u32,
    pub route: Route,
    /// It makes the lookup continue with the next rule.
    pub is_throw: bool,
}

/// A policy routing rule, as in `ip rule`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rule {
    pub priority: u32,
    pub source: Ipv4Net,
    pub destination: Ipv4Net,
    /// It also selects by mark, link, user, protocol or the like.
    pub has_other_selectors: bool,
    pub is_inverted: bool,
    pub action: Action,
    /// It ignores routes with at most this prefix length.
    pub suppressed_length: Option<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Action {
    Lookup(u32),
    Goto,
    #[default]
    Nothing,
    Reject,
}

/// A permanent entry of a [`Table`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Neighbour {
    pub address: Ipv4Addr,
    pub mac: Mac,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// The MAC address of a next hop.
    Arp,
    /// The remote VXLAN endpoint of a MAC address.
    Forwarding,
}

pub struct Rtnetlink(Netlink);

impl Rtnetlink {
    pub fn open() -> Result<Rtnetlink, Error> {
        Netlink::open(NETLINK_ROUTE).map(Rtnetlink).context("open a netlink socket")
    }

    fn send(&mut self, message: Message, flags: u16) -> io::Result<()> {
        self.0.request(message.message_type(), flags, &encode(&message), |_| {})
    }

    /// It is no error if the thing is gone.
    fn delete(&mut self, message: Message) -> io::Result<()> {
        let gone = [libc::ENODEV, libc::ENOENT, libc::ESRCH, libc::EADDRNOTAVAIL];
        match self.send(message, 0) {
            Err(error) if error.raw_os_error().is_some_and(|code| gone.contains(&code)) => Ok(()),
            deleted => deleted,
        }
    }

    fn list<T>(&mut self, message: Message, parse: impl Fn(&[u8]) -> Option<T>) -> io::Result<Vec<T>> {
        let mut found = Vec::new();
        self.0.dump(message.message_type(), &encode(&message), |entry| found.extend(parse(entry)))?;
        Ok(found)
    }

    pub fn link(&mut self, name: &str) -> Result<Option<Link>, Error> {
        let message = Message::GetLink(link_message(0, vec![LinkAttribute::IfName(name.to_owned())]));
        let mut found = None;
        match self.0.request(message.message_type(), 0, &encode(&message), |entry| found = parse_link(entry)) {
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(None),
            read => read.map(|()| found).context(format_args!("read the link {name}")),
        }
    }

    /// The index of a link that has just been created.
    pub fn index(&mut self, name: &str) -> Result<u32, Error> {
        let link = self.link(name)?.ok_or(io::ErrorKind::NotFound);
        Ok(link.context(format_args!("find the new link {name}"))?.index)
    }

    pub fn links(&mut self) -> Result<Vec<Link>, Error> {
        self.list(Message::GetLink(LinkMessage::default()), parse_link).context("list the links")
    }

    /// The link is down at first.
    pub fn add_link(&mut self, name: &str, attributes: Vec<LinkAttribute>) -> Result<u32, Error> {
        self.create_link(name, attributes)?;
        self.index(name)
    }

    /// Like [`Rtnetlink::add_link`], for a link that the attributes may put into another namespace.
    pub fn create_link(&mut self, name: &str, mut attributes: Vec<LinkAttribute>) -> Result<(), Error> {
        attributes.push(LinkAttribute::IfName(name.to_owned()));
        let added = self.send(Message::NewLink(link_message(0, attributes)), NLM_F_CREATE | NLM_F_EXCL);
        added.context(format_args!("create the link {name}"))
    }

    pub fn set_link(&mut self, index: u32, attributes: Vec<LinkAttribute>) -> Result<(), Error> {
        self.send(Message::SetLink(link_message(index, attributes)), 0).context("configure a link")
    }

    pub fn set_up(&mut self, index: u32, name: &str) -> Result<(), Error> {
        let mut message = link_message(index, Vec::new());
        (message.header.flags, message.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
        self.send(Message::SetLink(message), 0).context(format_args!("bring up the link {name}"))
    }

    /// It takes tens of milliseconds.
    pub fn delete_link(&mut self, link: &Link) -> Result<(), Error> {
        let deleted = self.delete(Message::DelLink(link_message(link.index, Vec::new())));
        deleted.context(format_args!("delete the link {}", link.name))
    }

    pub fn addresses(&mut self) -> Result<Vec<Address>, Error> {
        let mut message = AddressMessage::default();
        message.header.family = AddressFamily::Inet;
        self.list(Message::GetAddress(message), parse_address).context("list the addresses")
    }

    pub fn add_address(&mut self, address: &Address) -> Result<(), Error> {
        let added = self.send(Message::NewAddress(address_message(address)), UPSERT);
        added.context(format_args!("add the address {}", address.address))
    }

    pub fn delete_address(&mut self, address: &Address) -> Result<(), Error> {
        let deleted = self.delete(Message::DelAddress(address_message(address)));
        deleted.context(format_args!("delete the address {}", address.address))
    }

    /// The routes that agents have added.
    pub fn own_routes(&mut self) -> Result<Vec<Route>, Error> {
        let mut filter = route_filter();
        filter.header.protocol = RouteProtocol::Other(PROTOCOL);
        self.list(Message::GetRoute(filter), parse_route).context("list the routes")
    }

    pub fn foreign_routes(&mut self) -> Result<Vec<Route>, Error> {
        let parse = |entry: &[u8]| parse_route(entry).filter(|_| entry[5] != PROTOCOL);
        self.list(Message::GetRoute(route_filter()), parse).context("list the routes")
    }

    /// Those of all tables, except the local and broadcast routes that the kernel derives from addresses.
    pub fn foreign_routes_by_table(&mut self) -> Result<Vec<TableRoute>, Error> {
        let mut filter = route_filter();
        filter.header.table = libc::RT_TABLE_UNSPEC;
        let parse = |entry: &[u8]| {
            let route = parse_route(entry)?;
            let table = number(attribute(&entry[12..], libc::RTA_TABLE)?)?;
            let is_derived = (entry[4], entry[5]) == (libc::RT_TABLE_LOCAL, libc::RTPROT_KERNEL);
            (entry[5] != PROTOCOL && !is_derived).then_some(TableRoute {
                table,
                route,
                is_throw: entry[7] == libc::RTN_THROW,
            })
        };
        self.list(Message::GetRoute(filter), parse).context("list the routes")
    }

    pub fn rules(&mut self) -> Result<Vec<Rule>, Error> {
        let mut filter = RuleMessage::default();
        filter.header.family = AddressFamily::Inet;
        self.list(Message::GetRule(filter), parse_rule).context("list the routing rules")
    }

    pub fn add_route(&mut self, route: &Route) -> Result<(), Error> {
        let added = self.send(Message::NewRoute(route_message(route)), UPSERT);
        added.context(format_args!("add the route to {}", route.destination))
    }

    pub fn delete_route(&mut self, route: &Route) -> Result<(), Error> {
        let deleted = self.delete(Message::DelRoute(route_message(route)));
        deleted.context(format_args!("delete the route to {}", route.destination))
    }

    /// `link` 0 lists the ARP entries of all links.
    pub fn neighbours(&mut self, table: Table, link: u32) -> Result<Vec<Neighbour>, Error> {
        let mut filter = NeighbourMessage::default();
        filter.header.family = table.family();
        filter.attributes.push(NeighbourAttribute::IfIndex(link));
        if table == Table::Forwarding {
            (filter.header.ifindex, filter.attributes) = (link, Vec::new());
        }
        self.list(Message::GetNeighbour(filter), parse_neighbour).context("list the neighbours")
    }

    pub fn add_neighbour(&mut self, table: Table, link: u32, neighbour: &Neighbour) -> Result<(), Error> {
        let added = self.send(Message::NewNeighbour(neighbour_message(table, link, neighbour)), UPSERT);
        added.context(format_args!("add the neighbour {}", neighbour.address))
    }

    pub fn delete_neighbour(&mut self, table: Table, link: u32, neighbour: &Neighbour) -> Result<(), Error> {
        let deleted = self.delete(Message::DelNeighbour(neighbour_message(table, link, neighbour)));
        deleted.context(format_args!("delete the neighbour {}", neighbour.address))
    }
}

impl Table {
    fn family(self) -> AddressFamily {
        match self {
            Table::Arp => AddressFamily::Inet,
            Table::Forwarding => AddressFamily::Bridge,
        }
    }
}

fn encode(message: &Message) -> Vec<u8> {
    let mut bytes = vec![0; Emitable::buffer_len(message)];
    message.emit(&mut bytes);
    bytes
}

pub fn link_message(index: u32, attributes: Vec<LinkAttribute>) -> LinkMessage {
    let mut message = LinkMessage::default();
    (message.header.index, message.attributes) = (index, attributes);
    message
}

fn address_message(address: &Address) -> AddressMessage {
    let mut message = AddressMessage::default();
    let header = &mut message.header;
    (header.family, header.index, header.prefix_len) = (AddressFamily::Inet, address.link, address.prefix_length);
    // Otherwise the kernel could choose an address on `lo` as the source of unrelated traffic.
    header.scope = if address.link == LOOPBACK { AddressScope::Link } else { AddressScope::Universe };
    message.attributes =
        vec![AddressAttribute::Local(address.address.into()), AddressAttribute::Label(address.label.clone())];
    message
}

fn route_filter() -> RouteMessage {
    let mut message = RouteMessage::default();
    (message.header.address_family, message.header.table) = (AddressFamily::Inet, RouteHeader::RT_TABLE_MAIN);
    message
}

fn route_message(route: &Route) -> RouteMessage {
    let mut message = route_filter();
    let header = &mut message.header;
    header.destination_prefix_length = route.destination.prefix_len();
    header.protocol = RouteProtocol::Other(PROTOCOL);
    header.kind = if route.link.is_some() { RouteType::Unicast } else { RouteType::BlackHole };
    match (route.link, route.gateway) {
        (_, Some(_)) => header.flags = RouteFlags::Onlink,
        (Some(_), None) => header.scope = RouteScope::Link,
        (None, None) => {}
    }
    let attributes = [
        Some(RouteAttribute::Destination(RouteAddress::Inet(route.destination.network()))),
        route.link.map(RouteAttribute::Oif),
        route.gateway.map(|gateway| RouteAttribute::Gateway(RouteAddress::Inet(gateway))),
        route.source.map(|source| RouteAttribute::PrefSource(RouteAddress::Inet(source))),
    ];
    message.attributes.extend(attributes.into_iter().flatten());
    message
}

fn neighbour_message(table: Table, link: u32, neighbour: &Neighbour) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    let header = &mut message.header;
    (header.family, header.ifindex, header.state) = (table.family(), link, NeighbourState::Permanent);
    if table == Table::Forwarding {
        header.flags = NeighbourFlags::Own;
    }
    message.attributes = vec![
        NeighbourAttribute::Destination(NeighbourAddress::Inet(neighbour.address)),
        NeighbourAttribute::LinkLayerAddress(neighbour.mac.to_vec()),
    ];
    message
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk().copied().map(u32::from_ne_bytes)
}

fn ipv4(attributes: &[u8], kind: u16) -> Option<Ipv4Addr> {
    fixed::<4>(attributes, kind).map(Ipv4Addr::from)
}

fn text(attributes: &[u8], kind: u16) -> String {
    String::from_utf8_lossy(attribute(attributes, kind).unwrap_or_default()).trim_end_matches('\0').to_owned()
}

/// `struct ifinfomsg` and its attributes.
fn parse_link(entry: &[u8]) -> Option<Link> {
    let (header, attributes) = entry.split_at_checked(16)?;
    let info = attribute(attributes, libc::IFLA_LINKINFO).unwrap_or_default();
    let kind = text(info, libc::IFLA_INFO_KIND);
    // IFLA_*_REMOTE, from linux/if_link.h and linux/if_tunnel.h.
    let remote = match kind.as_str() {
        "geneve" => Some(2),
        "ipip" | "sit" => Some(3),
        "vti" => Some(5),
        "gre" | "gretap" => Some(7),
        _ => None,
    };
    Some(Link {
        kind,
        remote: remote.and_then(|remote| ipv4(attribute(info, libc::IFLA_INFO_DATA)?, remote)),
        index: number(&header[4..])?,
        name: text(attributes, libc::IFLA_IFNAME),
        alias: text(attributes, libc::IFLA_IFALIAS),
        mac: fixed(attributes, libc::IFLA_ADDRESS),
        mtu: number(attribute(attributes, libc::IFLA_MTU)?)?,
        is_up: LinkFlags::from_bits_retain(number(&header[8..])?).contains(LinkFlags::Up),
    })
}

/// `struct ifaddrmsg` and its attributes.
fn parse_address(entry: &[u8]) -> Option<Address> {
    let (header, attributes) = entry.split_at_checked(8)?;
    let (address, label) = (ipv4(attributes, libc::IFA_LOCAL)?, text(attributes, libc::IFA_LABEL));
    Some(Address { link: number(&header[4..])?, address, prefix_length: header[1], label })
}

/// `struct rtmsg` and its attributes.
fn parse_route(entry: &[u8]) -> Option<Route> {
    let (header, attributes) = entry.split_at_checked(12)?;
    let network = ipv4(attributes, libc::RTA_DST).unwrap_or(Ipv4Addr::UNSPECIFIED);
    Some(Route {
        destination: Ipv4Net::new(network, header[1]).ok()?,
        link: attribute(attributes, libc::RTA_OIF).and_then(number),
        gateway: ipv4(attributes, libc::RTA_GATEWAY),
        source: ipv4(attributes, libc::RTA_PREFSRC),
    })
}

/// `struct fib_rule_hdr` and its attributes, with the numbers of linux/fib_rules.h.
fn parse_rule(entry: &[u8]) -> Option<Rule> {
    const DESTINATION: u16 = 1;
    const SOURCE: u16 = 2;
    const PRIORITY: u16 = 6;
    const SUPPRESS_PREFIXLEN: u16 = 14;
    const TABLE: u16 = 15;
    /// Input link, mark, tunnel, output link, VRF, user, protocol, both ports, and DSCP.
    const SELECTORS: [u16; 10] = [3, 10, 12, 17, 19, 20, 22, 23, 24, 25];
    const INVERT: u32 = 2;
    let (header, attributes) = entry.split_at_checked(12)?;
    let value = |kind| attribute(attributes, kind).and_then(number);
    let range = |kind, length| Ipv4Net::new(ipv4(attributes, kind).unwrap_or(Ipv4Addr::UNSPECIFIED), length).ok();
    Some(Rule {
        priority: value(PRIORITY).unwrap_or(0),
        destination: range(DESTINATION, header[1])?,
        source: range(SOURCE, header[2])?,
        has_other_selectors: header[3] != 0 || SELECTORS.iter().any(|kind| attribute(attributes, *kind).is_some()),
        is_inverted: number(&header[8..])? & INVERT != 0,
        action: match RuleAction::from(header[7]) {
            RuleAction::ToTable => Action::Lookup(value(TABLE)?),
            RuleAction::Goto => Action::Goto,
            RuleAction::Nop => Action::Nothing,
            _ => Action::Reject,
        },
        suppressed_length: value(SUPPRESS_PREFIXLEN).and_then(|length| length.try_into().ok()),
    })
}

/// `struct ndmsg` and its attributes.
fn parse_neighbour(entry: &[u8]) -> Option<Neighbour> {
    let (header, attributes) = entry.split_at_checked(12)?;
    if u16::from_ne_bytes([header[8], header[9]]) & libc::NUD_PERMANENT == 0 {
        return None;
    }
    Some(Neighbour { address: ipv4(attributes, libc::NDA_DST)?, mac: fixed(attributes, libc::NDA_LLADDR)? })
}
