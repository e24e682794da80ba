//! Reads the state of nftables over netlink, which is cheap enough to do for every Pod. Only `nft` writes it.

use std::fs::File;
use std::io::{self, Read, Write};

use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;
use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink};

use super::ruleset::{Installed, TABLE, is_identifier};

// From linux/netfilter/nf_tables.h and linux/netlink.h.
const SUBSYSTEM: u16 = 10 << 8;
const GET_CHAIN: u16 = 4;
const GET_RULE: u16 = 7;
const GET_SET: u16 = 10;
const GET_GENERATION: u16 = 16;
const GENERATION_ID: u16 = 1;
const TABLE_NAME: u16 = 1;
const SET_NAME: u16 = 2;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_POLICY: u16 = 5;
const HOOK_NUMBER: u16 = 1;
const ERROR: u16 = 2;
const DONE: u16 = 3;
const REQUEST: u16 = 0x1;
const DUMP: u16 = 0x300;
const DUMP_INTERRUPTED: u16 = 0x10;
const NOTIFICATIONS: u32 = 7;
const HEADER: usize = 16;

pub(super) const FAMILY_INET: u8 = 1;
pub(super) const FAMILY_IPV4: u8 = 2;
pub(super) const HOOK_INPUT: u32 = 1;
pub(super) const HOOK_FORWARD: u32 = 2;

/// A chain of any table.
#[derive(Debug)]
pub(super) struct Chain {
    pub family: u8,
    pub table: String,
    pub name: String,
    /// Set for a base chain.
    pub hook: Option<u32>,
    /// Whether its policy is `drop`.
    pub drops: bool,
}

impl Chain {
    pub fn is_ours(&self) -> bool {
        self.family == FAMILY_INET && self.table == TABLE
    }
}

/// A number that grows by one with each change to any table of this network namespace.
pub(super) fn generation() -> io::Result<u32> {
    let replies = request(GET_GENERATION, 0, 0)?;
    replies.first().and_then(|reply| number(attribute(reply.get(4..)?, GENERATION_ID)?)).ok_or_else(malformed)
}

pub(super) fn chains() -> io::Result<Vec<Chain>> {
    let chain = |reply: &Vec<u8>| {
        let attributes = reply.get(4..)?;
        Some(Chain {
            family: reply[0],
            table: text(attributes, TABLE_NAME)?,
            name: text(attributes, CHAIN_NAME)?,
            hook: attribute(attributes, CHAIN_HOOK).and_then(|hook| number(attribute(hook, HOOK_NUMBER)?)),
            drops: attribute(attributes, CHAIN_POLICY).and_then(number) == Some(0),
        })
    };
    request(GET_CHAIN, DUMP, 0)?.iter().map(|reply| chain(reply).ok_or_else(malformed)).collect()
}

/// What our table has. `None` if that cannot be read, or if a script could not name it.
pub(super) fn installed() -> Option<Installed> {
    let chains = chains().ok()?.into_iter().filter(Chain::is_ours).map(|chain| chain.name).collect();
    let mut sets = Vec::new();
    for reply in request(GET_SET, DUMP, FAMILY_INET).ok()? {
        let attributes = reply.get(4..)?;
        let name = text(attributes, SET_NAME)?;
        // An anonymous set goes with its rule.
        if text(attributes, TABLE_NAME)? == TABLE && !name.starts_with("__") {
            sets.push(name);
        }
    }
    let installed = Installed { sets, chains };
    installed.sets.iter().chain(&installed.chains).all(|name| is_identifier(name)).then_some(installed)
}

/// Whether our table is gone or has no rules.
pub(super) fn is_flushed() -> bool {
    request(GET_RULE, DUMP, FAMILY_INET).is_ok_and(|rules| !rules.iter().any(|rule| is_of_our_table(rule)))
}

/// Receives the kernel's notifications of changes to any table, as `nft monitor` does.
pub(super) struct Monitor(Socket);

impl Monitor {
    pub fn open() -> io::Result<Monitor> {
        let mut socket = Socket::new(NETLINK_NETFILTER)?;
        socket.bind_auto()?;
        // After an overflow, the earlier notifications are still of use.
        socket.set_no_enobufs(true)?;
        socket.set_non_blocking(true)?;
        socket.add_membership(NOTIFICATIONS)?;
        Ok(Monitor(socket))
    }

    /// Whether our table has changed since [`Monitor::open`].
    pub fn saw_our_table(self) -> bool {
        while let Ok((datagram, _)) = self.0.recv_from_full() {
            let mut rest = &datagram[..];
            while let Some(length) = rest.first_chunk().map(|bytes| u32::from_ne_bytes(*bytes) as usize)
                && let Some(payload) = rest.get(HEADER..length)
            {
                if is_of_our_table(payload) {
                    return true;
                }
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
        false
    }
}

/// Tables, chains, rules, sets and elements all name their table in the same attribute.
fn is_of_our_table(payload: &[u8]) -> bool {
    matches!(payload, [FAMILY_INET, _, _, _, attributes @ ..] if text(attributes, TABLE_NAME).as_deref() == Some(TABLE))
}

/// Returns the payload of each reply: four bytes that begin with the family, and then the attributes.
fn request(message: u16, flags: u16, family: u8) -> io::Result<Vec<Vec<u8>>> {
    let socket = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        Some(netlink::NETFILTER),
    )?;
    let mut socket = File::from(socket);
    let (kind, all_flags) = ((SUBSYSTEM | message).to_ne_bytes(), (REQUEST | flags).to_ne_bytes());
    socket.write_all(&[&20u32.to_ne_bytes()[..], &kind, &all_flags, &[0; 8], &[family, 0, 0, 0]].concat())?;
    let (mut replies, mut buffer) = (Vec::new(), vec![0; 32 << 10]);
    loop {
        let size = socket.read(&mut buffer)?;
        let mut rest = &buffer[..size];
        while !rest.is_empty() {
            let length = rest.first_chunk().map_or(0, |bytes| u32::from_ne_bytes(*bytes) as usize);
            let payload = rest.get(HEADER..length).ok_or_else(malformed)?;
            let code = payload.first_chunk().map_or(0, |bytes| i32::from_ne_bytes(*bytes));
            match u16::from_ne_bytes([rest[4], rest[5]]) {
                _ if u16::from_ne_bytes([rest[6], rest[7]]) & DUMP_INTERRUPTED != 0 => {
                    return Err(io::Error::other("the ruleset changed while it was read"));
                }
                ERROR | DONE if code < 0 => return Err(io::Error::from_raw_os_error(-code)),
                ERROR | DONE => return Ok(replies),
                _ => replies.push(payload.to_vec()),
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
        if flags != DUMP {
            return Ok(replies);
        }
    }
}

fn attribute(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let [length_0, length_1, kind_0, kind_1] = *attributes.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([length_0, length_1]));
        let value = attributes.get(4..length)?;
        // The two highest bits are flags.
        if u16::from_ne_bytes([kind_0, kind_1]) & 0x3fff == wanted {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn number(value: &[u8]) -> Option<u32> {
    value.first_chunk().map(|bytes| u32::from_be_bytes(*bytes))
}

fn text(attributes: &[u8], wanted: u16) -> Option<String> {
    Some(String::from_utf8_lossy(attribute(attributes, wanted)?).trim_end_matches('\0').to_owned())
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed netlink reply")
}
