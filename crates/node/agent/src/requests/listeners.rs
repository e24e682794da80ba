//! Who listens on a port. For a Pod on the node's network, a connection could reach the node's own services and those of
//! other Pods. Only ports are forwarded on which a process of the Pod listens, and only to where it does.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

/// State of a TCP socket that listens, as the kernel's tables have it.
const LISTEN: &str = "0A";

/// Where one of the processes that share a PID namespace with `members` takes connections to the port, best first; empty: none
/// does. Blocking.
pub fn addresses(port: u16, members: &[i32]) -> io::Result<Vec<IpAddr>> {
    let mut sockets = HashMap::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        match fs::read_to_string(table) {
            Ok(text) => sockets.extend(listeners(&text, port)),
            // A kernel without IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    if sockets.is_empty() {
        return Ok(Vec::new());
    }
    let namespace = |process: &Path| fs::read_link(process.join("ns/pid")).ok();
    let own: Vec<PathBuf> =
        members.iter().filter_map(|pid| namespace(&Path::new("/proc").join(pid.to_string()))).collect();
    for entry in fs::read_dir("/proc")? {
        let process = entry?.path();
        let is_own = namespace(&process).is_some_and(|namespace| own.contains(&namespace));
        let mut addresses = if is_own { held(&process, &sockets) } else { Vec::new() };
        if addresses.is_empty() {
            continue;
        }
        addresses.sort();
        // Many take IPv4 through a socket of IPv6. On a machine without ::1 they are reached only so.
        if !sockets.values().any(IpAddr::is_ipv4) {
            addresses.push(Ipv4Addr::LOCALHOST.into());
        }
        return Ok(addresses);
    }
    Ok(Vec::new())
}

/// The addresses of those sockets that a process has open. One that has ended has none.
fn held(process: &Path, sockets: &HashMap<OsString, IpAddr>) -> Vec<IpAddr> {
    let descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    let targets = descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
    targets.filter_map(|target| sockets.get(target.as_os_str()).copied()).collect()
}

/// The sockets of a table that listen on the port for this machine, as links to open files show them, and where they are reached.
fn listeners(table: &str, port: u16) -> impl Iterator<Item = (OsString, IpAddr)> {
    table.lines().skip(1).filter_map(move |line| {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let (local, state, inode) = (fields.next()?, fields.nth(1)?, fields.nth(5)?);
        let (address, local_port) = local.split_once(':')?;
        let is_meant = state == LISTEN && u16::from_str_radix(local_port, 16) == Ok(port);
        let address = near(address_of(address)?).filter(|_| is_meant)?;
        Some((format!("socket:[{inode}]").into(), address))
    })
}

/// Reads an address as the kernel writes it: in words of 32 bits, each a number of this machine.
fn address_of(text: &str) -> Option<IpAddr> {
    let word = |at: usize| Some(u32::from_str_radix(text.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    if text.len() == 8 {
        return Some(word(0)?.into());
    }
    let bytes = [word(0)?, word(8)?, word(16)?, word(24)?];
    let address: [u8; 16] = bytes.as_flattened().try_into().ok()?;
    // Java listens on ::ffff:127.0.0.1 where it means 127.0.0.1.
    Some(IpAddr::from(address).to_canonical())
}

/// Where this machine reaches a socket with this address; `None`: it is for others.
fn near(address: IpAddr) -> Option<IpAddr> {
    match address {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Some(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Some(Ipv6Addr::LOCALHOST.into()),
        address => Some(address).filter(IpAddr::is_loopback),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn only_listeners_on_the_port_count() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1 0000000000000000 100 0 0 10 0
   1: 0100007F:1F91 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4712 1 0000000000000000 100 0 0 10 0
   2: 0100007F:1F90 0100007F:E2D4 01 00000000:00000000 00:00000000 00000000     0        0 4713 1 0000000000000000 20 4 30 10 -1
   3: 0A01A8C0:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4714 1 0000000000000000 100 0 0 10 0
";
        let found = |port| listeners(table, port).collect::<Vec<_>>();
        assert_eq!(found(8080), [("socket:[4711]".into(), IpAddr::from(Ipv4Addr::LOCALHOST))]);
        assert_eq!(found(80), []);
    }

    #[test]
    fn a_socket_is_reached_where_it_listens() {
        let reached = |text: &str| address_of(text).and_then(near).map(|address| address.to_string());
        let expected = [
            ("00000000", Some("127.0.0.1")),
            ("0200007F", Some("127.0.0.2")),
            ("0A01A8C0", None),
            ("00000000000000000000000000000000", Some("::1")),
            ("00000000000000000000000001000000", Some("::1")),
            ("0000000000000000FFFF00000100007F", Some("127.0.0.1")),
            ("000080FE000000000000000001000000", None),
            ("7F", None),
        ];
        for (text, address) in expected {
            assert_eq!(reached(text).as_deref(), address, "{text}");
        }
    }

    #[test]
    fn this_process_listens_and_a_stranger_does_not() {
        let listener = TcpListener::bind("127.0.0.2:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let own = i32::try_from(std::process::id()).unwrap();
        assert_eq!(addresses(port, &[own]).unwrap(), [IpAddr::from([127, 0, 0, 2])]);
        assert!(addresses(port, &[]).unwrap().is_empty(), "it belongs to nobody who was named");
        // Closing is not enough: a child that another test has just forked holds the socket too.
        TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both).unwrap();
        assert!(addresses(port, &[own]).unwrap().is_empty());
    }
}
