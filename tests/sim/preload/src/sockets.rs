//! TCP over IPv4, as Unix sockets whose bytes the kernel relays. Unlike real TCP, they have no timers.

use std::net::Ipv4Addr;

use libc::{AF_INET, AF_UNIX, c_int, c_void, sockaddr, sockaddr_in, socklen_t};

use crate::files::{is_blocking, socket_option, wait};
use crate::kernel::{self, abstract_address};
use crate::protocol::{Address, CLIENT, Call, FILLER_BYTES, LISTENER, NETWORK_SOCKET, RELAY, socket_name};
use crate::real::fail;

static FILLER: [u8; FILLER_BYTES] = [0; FILLER_BYTES];

fn is_unix(fd: c_int) -> bool {
    socket_option(fd, libc::SO_DOMAIN, 0) == AF_UNIX
}

/// The address, if the call is on a simulated TCP socket.
unsafe fn tcp_address(fd: c_int, address: *const sockaddr) -> Option<Address> {
    // SAFETY: an address of this family is a `sockaddr_in`.
    let inet = unsafe { (c_int::from((*address).sa_family) == AF_INET).then(|| address.cast::<sockaddr_in>().read()) }?;
    is_unix(fd).then(|| Address::new(u32::from_be(inet.sin_addr.s_addr).into(), u16::from_be(inet.sin_port)))
}

unsafe fn write_address(address: Address, to: *mut sockaddr, length: *mut socklen_t) -> c_int {
    let (s_addr, sin_port) = (address.get().ip().to_bits().to_be(), address.get().port().to_be());
    let inet = sockaddr_in { sin_family: AF_INET as _, sin_port, sin_addr: libc::in_addr { s_addr }, sin_zero: [0; 8] };
    // SAFETY: the caller expects an address of this family.
    unsafe {
        to.cast::<sockaddr_in>().write(inet);
        length.write(size_of::<sockaddr_in>() as _);
    }
    0
}

/// Decodes a [`socket_name`].
fn name(fd: c_int, get: unsafe fn(c_int, *mut sockaddr, *mut socklen_t) -> c_int) -> Option<(u8, Address, Address)> {
    let (mut found, expected) = abstract_address(&[0; 13]);
    let mut length = size_of_val(&found) as socklen_t;
    // SAFETY: the buffer has that length.
    let is_named = unsafe { get(fd, (&raw mut found).cast(), &mut length) } == 0 && length == expected;
    let path = found.sun_path.map(|byte| byte.to_ne_bytes()[0]);
    let address = |start: usize| Address(std::array::from_fn(|index| path[start + index]));
    (is_named && c_int::from(found.sun_family) == AF_UNIX && path[0] == 0).then(|| (path[1], address(2), address(8)))
}

/// The local and the peer's address of a simulated TCP socket.
fn addresses(fd: c_int) -> Option<(Address, Option<Address>)> {
    match (name(fd, real::getsockname)?, name(fd, real::getpeername)) {
        ((CLIENT, local, peer), _) | ((LISTENER, ..), Some((RELAY, peer, local))) => Some((local, Some(peer))),
        ((LISTENER, local, _), _) => Some((local, None)),
        _ => None,
    }
}

fn with_name(fd: c_int, call: unsafe fn(c_int, *const sockaddr, socklen_t) -> c_int, name: &[u8]) -> bool {
    let (address, length) = abstract_address(name);
    // SAFETY: the address has that length.
    unsafe { call(fd, (&raw const address).cast(), length) == 0 }
}

fn unused_port(ip: Ipv4Addr) -> Address {
    Address::new(ip, kernel::call(Call::Port) as u16)
}

interpose! {
    fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int {
        match domain {
            AF_INET if kind & 0xf == libc::SOCK_STREAM => real::socket(AF_UNIX, kind, 0),
            libc::AF_INET6 => fail(libc::EAFNOSUPPORT),
            _ => real::socket(domain, kind, protocol),
        }
    }

    fn bind(fd: c_int, requested: *const sockaddr, length: socklen_t) -> c_int {
        let Some(mut address) = tcp_address(fd, requested) else { return real::bind(fd, requested, length) };
        if address.get().port() == 0 {
            address = unused_port(*address.get().ip());
        }
        if !with_name(fd, real::bind, &socket_name(LISTENER, address, Address::default())) {
            return -1;
        }
        kernel::call(Call::Bound { address });
        0
    }

    fn connect(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
        let Some(to) = tcp_address(fd, address) else { return real::connect(fd, address, length) };
        let from = unused_port(Ipv4Addr::LOCALHOST);
        if !(with_name(fd, real::bind, &socket_name(CLIENT, from, to)) && with_name(fd, real::connect, NETWORK_SOCKET)) {
            return -1;
        }
        let mut errno = kernel::call(Call::Connect { from, to }) as c_int;
        if errno == libc::EINPROGRESS {
            // Linux doubles the size. A Unix socket is writable while three quarters of it are free.
            let size = FILLER_BYTES as c_int;
            real::setsockopt(fd, libc::SOL_SOCKET, libc::SO_SNDBUF, (&raw const size).cast(), size_of_val(&size) as _);
            raw!(SYS_write, fd, FILLER.as_ptr(), FILLER_BYTES);
            if is_blocking(fd) && wait(fd, libc::POLLOUT) {
                errno = socket_option(fd, libc::SO_ERROR, 0);
            }
        }
        if errno == 0 { 0 } else { fail(errno) }
    }

    fn accept4(fd: c_int, address: *mut sockaddr, length: *mut socklen_t, flags: c_int) -> c_int {
        if is_blocking(fd) && !wait(fd, libc::POLLIN) {
            return fail(libc::EAGAIN);
        }
        let accepted = real::accept4(fd, std::ptr::null_mut(), std::ptr::null_mut(), flags);
        if accepted >= 0 && !address.is_null() {
            getpeername(accepted, address, length);
        }
        accepted
    }

    fn getsockname(fd: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int {
        match addresses(fd) {
            Some((local, _)) => write_address(local, address, length),
            None => real::getsockname(fd, address, length),
        }
    }

    fn getpeername(fd: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int {
        match addresses(fd) {
            Some((_, Some(peer))) => write_address(peer, address, length),
            _ => real::getpeername(fd, address, length),
        }
    }

    fn setsockopt(fd: c_int, level: c_int, option: c_int, value: *const c_void, length: socklen_t) -> c_int {
        if level != libc::SOL_SOCKET && is_unix(fd) { 0 } else { real::setsockopt(fd, level, option, value, length) }
    }
}
