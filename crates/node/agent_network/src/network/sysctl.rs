//! Kernel settings of the calling thread's network namespace.

use std::{fs, io};

use netlink_packet_route::link::{AfSpecInet6, AfSpecUnspec, In6AddrGenMode, LinkAttribute};

use super::repairs::Repairs;
use super::rtnetlink::Rtnetlink;

/// `name` is a path below `/proc/sys/net`. The right value is not written again: in a container, the directory is read-only.
pub fn ensure(name: &str, value: &str) -> io::Result<()> {
    if read(name)? == value { Ok(()) } else { fs::write(format!("/proc/sys/net/{name}"), value) }
}

pub fn read(name: &str) -> io::Result<String> {
    Ok(fs::read_to_string(format!("/proc/sys/net/{name}"))?.trim().to_owned())
}

/// Sets an IPv4 setting of one of our links, where `/proc/sys` is writable.
pub fn sync_link(link: &str, setting: &str, value: &str, repairs: &mut Repairs) {
    let name = format!("ipv4/conf/{link}/{setting}");
    if read(&name).is_ok_and(|current| current != value) && ensure(&name, value).is_ok() {
        repairs.add(format_args!("net.ipv4.conf.{link}.{setting}={value}"));
    }
}

/// Whether forwarding is off for this link only. The firewall looks after the host-wide setting, which overwrites the link's.
pub fn lacks_forwarding(link: &str) -> bool {
    let is_off = |name: &str| read(name).is_ok_and(|value| value == "0");
    is_off(&format!("ipv4/conf/{link}/forwarding")) && !is_off("ipv4/ip_forward")
}

pub fn sync_forwarding(link: &str, repairs: &mut Repairs) {
    if lacks_forwarding(link) {
        sync_link(link, "forwarding", "1", repairs);
    }
}

/// Where `/proc/sys` is read-only, the link at least gets no address. The firewall drops IPv6 from Pods in either case.
pub fn disable_ipv6(netlink: &mut Rtnetlink, index: u32, name: &str) {
    if ensure(&format!("ipv6/conf/{name}/disable_ipv6"), "1").is_err() {
        let mode = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
        // This fails only if the kernel has no IPv6.
        let _ = netlink.set_link(index, vec![LinkAttribute::AfSpecUnspec(vec![mode])]);
    }
}
