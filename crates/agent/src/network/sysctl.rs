//! Kernel settings of the calling thread's network namespace.

use std::{fs, io};

use netlink_packet_route::link::{AfSpecInet6, AfSpecUnspec, In6AddrGenMode, LinkAttribute};

use super::rtnetlink::Rtnetlink;

/// `name` is a path below `/proc/sys/net`. The right value is not written again: in a container, the directory is read-only.
pub fn ensure(name: &str, value: &str) -> io::Result<()> {
    let path = format!("/proc/sys/net/{name}");
    if fs::read_to_string(&path)?.trim() == value { Ok(()) } else { fs::write(path, value) }
}

/// Where `/proc/sys` is read-only, the link at least gets no address. The firewall drops IPv6 from Pods in either case.
pub fn disable_ipv6(netlink: &mut Rtnetlink, index: u32, name: &str) {
    if ensure(&format!("ipv6/conf/{name}/disable_ipv6"), "1").is_err() {
        let mode = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
        // This fails only if the kernel has no IPv6.
        let _ = netlink.set_link(index, vec![LinkAttribute::AfSpecUnspec(vec![mode])]);
    }
}
