//! Resets connections of the calling thread's network namespace, at both ends.
//!
//! `SOCK_DESTROY` is not enough: it is a kernel option, and sends no RST to a peer that has closed its own direction. A RST needs
//! the connection's sequence numbers, which only the socket's own segments show:
//!
//! ```text
//!  1. SYN to the Pod's socket    it sends the peer a challenge ACK (RFC 5961), which a packet socket captures
//!  2. RST to the Pod's socket    it discards its data
//!  3. RST to the peer            if it expects another number it sends an ACK, to which the kernel responds with the right RST
//! ```

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use rustix::net::{self, AddressFamily, SendFlags, SocketFlags, SocketType, eth, ipproto};

use super::sockets::{self, Socket, field};

const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
const TCP: u8 = 6;
/// A socket sends one challenge ACK in 500 ms, and a RST may be dropped.
const ROUNDS: usize = 4;
const PAUSE: Duration = Duration::from_millis(200);
/// Packets that are read after each SYN. A peer may send them without end.
const READS_MAX: usize = 1024;

/// Source and destination.
type Direction = (SocketAddrV4, SocketAddrV4);

/// Blocks for about a second, in which the Pod's link must stay up.
pub fn reset(connections: &[Socket]) -> io::Result<()> {
    let sent = send_resets(connections);
    for socket in connections {
        // It is gone already, unless the agent lacks CAP_NET_RAW or the Pod has a firewall of its own.
        let _ = sockets::destroy(socket);
    }
    sent
}

fn send_resets(connections: &[Socket]) -> io::Result<()> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let capture = net::socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, Some(eth::ALL))?;
    let raw = net::socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::RAW))?;
    let send = |direction: Direction, sequence, flag| {
        // The next round tries again.
        let _ = net::sendto(&raw, &segment(direction, sequence, flag), SendFlags::empty(), &direction.1);
    };
    let wanted: HashSet<Direction> = connections.iter().map(|socket| (socket.local, socket.peer)).collect();
    let (mut numbers, mut packet) = (HashMap::new(), [0_u8; 80]);
    for _ in 0..ROUNDS {
        for &(local, peer) in &wanted {
            if !numbers.contains_key(&(local, peer)) {
                send((peer, local), 0, SYN);
            }
            for _ in 0..READS_MAX {
                let Ok(length) = rustix::io::read(&capture, &mut packet) else { break };
                numbers.extend(sequence_numbers(&packet[..length]).filter(|(direction, _)| wanted.contains(direction)));
            }
            if let Some(&(sequence, acknowledged)) = numbers.get(&(local, peer)) {
                send((peer, local), acknowledged, RST);
                send((local, peer), sequence, RST);
            }
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// The sequence and acknowledgement numbers of an IPv4 packet from an open TCP socket.
fn sequence_numbers(packet: &[u8]) -> Option<(Direction, (u32, u32))> {
    let [version_and_length, .., protocol] = field::<10>(packet, 0)?;
    let tcp = packet.get(usize::from(version_and_length & 0xf) * 4..)?;
    if version_and_length >> 4 != 4 || protocol != TCP || tcp.get(13)? & (ACK | RST) != ACK {
        return None;
    }
    let end = |ip, port| Some(SocketAddrV4::new(field::<4>(packet, ip)?.into(), u16::from_be_bytes(field(tcp, port)?)));
    Some(((end(12, 0)?, end(16, 2)?), (u32::from_be_bytes(field(tcp, 4)?), u32::from_be_bytes(field(tcp, 8)?))))
}

/// An IPv4 packet with an empty TCP segment. The kernel fills in the IP header's ID and checksum.
fn segment((source, destination): Direction, sequence: u32, flag: u8) -> Vec<u8> {
    let addresses = [source.ip().octets(), destination.ip().octets()].concat();
    let mut tcp = [0; 20];
    tcp[..2].copy_from_slice(&source.port().to_be_bytes());
    tcp[2..4].copy_from_slice(&destination.port().to_be_bytes());
    tcp[4..8].copy_from_slice(&sequence.to_be_bytes());
    (tcp[12], tcp[13]) = (5 << 4, flag);
    let covered = [&addresses[..], &[0, TCP, 0, 20], &tcp].concat();
    let sum = covered.chunks(2).fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes([word[0], word[1]]));
        sum + u16::from(carry)
    });
    tcp[16..18].copy_from_slice(&(!sum).to_be_bytes());
    [&[0x45, 0, 0, 40, 0, 0, 0, 0, 64, TCP, 0, 0][..], &addresses, &tcp].concat()
}
