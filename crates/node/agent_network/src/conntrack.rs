//! Deletes IPv4 entries from the kernel's connection tracking table.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use netlink_sys::protocols::NETLINK_NETFILTER;

use crate::netlink::{Netlink, attribute, fixed};

// From linux/netfilter/nfnetlink_conntrack.h.
const CT_GET: u16 = 0x0101;
const CT_DELETE: u16 = 0x0102;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
/// `struct nfgenmsg` for `AF_INET`.
const HEADER: [u8; 4] = [2, 0, 0, 0];

/// One tracked connection. The two directions differ by more than their order if it is subject to NAT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    pub protocol: u8,
    pub original: Tuple,
    pub reply: Tuple,
}

/// The ports are 0 for a protocol that has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuple {
    pub source: SocketAddrV4,
    pub destination: SocketAddrV4,
}

impl Flow {
    pub fn addresses(&self) -> [Ipv4Addr; 4] {
        [self.original.source, self.original.destination, self.reply.source, self.reply.destination]
            .map(|end| *end.ip())
    }
}

/// Reads the whole table, and returns how many flows it deleted. It blocks.
pub fn delete(matches: impl Fn(&Flow) -> bool) -> io::Result<usize> {
    let (mut netlink, mut found) = (Netlink::open(NETLINK_NETFILTER)?, Vec::new());
    netlink.dump(CT_GET, &HEADER, |entry| {
        if entry.get(HEADER.len()..).and_then(parse).is_some_and(|flow| matches(&flow)) {
            found.push(entry.to_vec());
        }
    })?;
    for entry in &found {
        // The entry names itself by its tuple, zone and id. A request without a tuple would flush the table.
        match netlink.request(CT_DELETE, 0, entry, |_| {}) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            deleted => deleted?,
        }
    }
    Ok(found.len())
}

fn parse(entry: &[u8]) -> Option<Flow> {
    let (original, reply) = (attribute(entry, CTA_TUPLE_ORIG)?, attribute(entry, CTA_TUPLE_REPLY)?);
    let [protocol] = fixed(attribute(original, CTA_TUPLE_PROTO)?, CTA_PROTO_NUM)?;
    Some(Flow { protocol, original: tuple(original)?, reply: tuple(reply)? })
}

fn tuple(tuple: &[u8]) -> Option<Tuple> {
    let (addresses, ports) = (attribute(tuple, CTA_TUPLE_IP)?, attribute(tuple, CTA_TUPLE_PROTO)?);
    let end = |address, port| {
        Some(SocketAddrV4::new(
            fixed::<4>(addresses, address)?.into(),
            fixed(ports, port).map_or(0, u16::from_be_bytes),
        ))
    };
    Some(Tuple {
        source: end(CTA_IP_V4_SRC, CTA_PROTO_SRC_PORT)?,
        destination: end(CTA_IP_V4_DST, CTA_PROTO_DST_PORT)?,
    })
}
