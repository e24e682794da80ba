//! What the kernel and the preloaded library share. The kernel includes this file.
//!
//! Both ends come from one build, so a message is the memory of its value. Times are nanoseconds of the monotonic clock.

#![allow(dead_code, reason = "each end uses its half")]

use std::net::{Ipv4Addr, SocketAddrV4};

/// The abstract Unix socket for [`Request`]s.
pub const PROCESS_SOCKET: &[u8] = b"processes";
/// The abstract Unix socket that receives every TCP connection.
pub const NETWORK_SOCKET: &[u8] = b"network";
/// A connection in progress sends this much, so that it is not writable until the kernel has established it and read them.
pub const FILLER_BYTES: usize = 100_000;

pub const MICROSECOND: u64 = 1_000;
pub const MILLISECOND: u64 = 1_000_000;
pub const SECOND: u64 = 1_000_000_000;
pub const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, Hash)]
#[repr(C)]
pub struct Request {
    pub now: u64,
    pub call: Call,
}

#[derive(Clone, Copy, Debug, Hash)]
#[repr(C)]
pub enum Call {
    /// The first call. `epoll` is readable when a waiting thread can continue. Returns a seed.
    Start {
        epoll: i32,
    },
    /// Lets other processes run. Returns a signal to raise, or 0.
    Idle {
        until: u64,
    },
    Spawned {
        pid: i32,
    },
    Kill {
        pid: i32,
        signal: i32,
    },
    /// Returns an unused port.
    Port,
    Bound {
        address: Address,
    },
    /// Returns an errno, or 0.
    Connect {
        from: Address,
        to: Address,
    },
    /// Returns how long the fsync takes.
    BeginSync {
        thread: usize,
        fd: i32,
    },
    /// Returns 0, or on a hung disk how long to wait before calling again.
    EndSync {
        thread: usize,
    },
}

#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Response {
    pub value: u64,
    pub now: u64,
    pub host: Host,
}

/// The current settings of the process's machine.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Host {
    /// The wall clock minus the monotonic clock.
    pub wall_offset: u64,
    pub max_stall: u64,
    pub boot_id: u64,
    /// The device and inode of the simulation's own stdin, stdout and stderr. Waiting for them takes no simulated time.
    pub outside: [[u64; 2]; 3],
    pub has_read_only_disk: bool,
}

/// An IPv4 address and a port, in network byte order.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C)]
pub struct Address(pub [u8; 6]);

impl Address {
    pub fn new(ip: Ipv4Addr, port: u16) -> Address {
        let ([a, b, c, d], [high, low]) = (ip.octets(), port.to_be_bytes());
        Address([a, b, c, d, high, low])
    }

    pub fn get(self) -> SocketAddrV4 {
        let [a, b, c, d, high, low] = self.0;
        SocketAddrV4::new([a, b, c, d].into(), u16::from_be_bytes([high, low]))
    }
}

/// The first byte of a [`socket_name`].
pub const LISTENER: u8 = 1;
pub const CLIENT: u8 = 2;
/// The kernel's socket toward a listener.
pub const RELAY: u8 = 3;

/// The abstract name of a Unix socket that stands for a TCP socket. It holds the addresses, so no table has to.
pub fn socket_name(role: u8, local: Address, peer: Address) -> [u8; 13] {
    let mut name = [role; 13];
    name[1..7].copy_from_slice(&local.0);
    name[7..].copy_from_slice(&peer.0);
    name
}

/// SplitMix64.
#[derive(Clone, Copy)]
pub struct Rng(pub u64);

impl Rng {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }

    /// Whole microseconds between half of `max` and `max`.
    pub fn delay(&mut self, max: u64) -> u64 {
        (max - self.below(max / 2)).next_multiple_of(MICROSECOND)
    }
}
