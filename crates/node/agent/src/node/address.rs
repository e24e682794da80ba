//! The node's IP address, which is also that of its Pods, when `--node-ip` does not name it.

use std::ffi::CStr;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

/// The first of these that is not loopback: the source address toward each API server, then the address of the interface with
/// the default route. A server's name often resolves to loopback on its own machine, and other nodes cannot use that.
///
/// A cluster whose servers are all given as `127.0.0.1` or `[::1]` has one machine, and stays on loopback.
pub fn detect(server_urls: &[String]) -> IpAddr {
    if is_one_machine(server_urls) {
        return sources(server_urls).first().copied().unwrap_or(Ipv4Addr::LOCALHOST.into());
    }
    toward(server_urls).first().copied().or_else(of_default_route).unwrap_or_else(|| {
        tracing::warn!("found no address that other nodes can reach, using 127.0.0.1; set --node-ip");
        Ipv4Addr::LOCALHOST.into()
    })
}

/// Whether all servers are given as `127.0.0.1` or `[::1]`.
pub(super) fn is_one_machine(server_urls: &[String]) -> bool {
    let is_local = |at: SocketAddr| at.ip() == Ipv4Addr::LOCALHOST || at.ip() == Ipv6Addr::LOCALHOST;
    server_urls.iter().all(|url| authority(url).parse().is_ok_and(is_local))
}

/// The source addresses toward the servers that other machines can reach, the preferred first. If all servers are on this
/// machine, that is the address of the default route.
pub(super) fn toward(server_urls: &[String]) -> Vec<IpAddr> {
    let sources = sources(server_urls);
    if sources.len() >= server_urls.len() && sources.iter().all(IpAddr::is_loopback) {
        return Vec::from_iter(of_default_route());
    }
    sources.into_iter().filter(is_routable).collect()
}

/// IPv4 comes first, because the Pod network needs it.
fn sources(server_urls: &[String]) -> Vec<IpAddr> {
    let mut servers: Vec<&str> = server_urls.iter().map(|url| authority(url)).collect();
    // The list is shuffled, and the address should be the same after a restart.
    servers.sort_unstable();
    let resolved = servers.iter().flat_map(|server| server.to_socket_addrs().into_iter().flatten());
    let mut sources: Vec<IpAddr> = resolved.filter_map(source).collect();
    sources.sort_by_key(IpAddr::is_ipv6);
    sources
}

fn authority(url: &str) -> &str {
    url.rsplit("://").next().unwrap_or(url).trim_end_matches('/')
}

/// The address of the interface with the default route, or else the first that is not loopback, IPv4 before IPv6.
pub fn of_this_machine() -> Option<IpAddr> {
    let any = || {
        // The gateway of the Pod network is on these two.
        let is_uplink = |name: &str| ![api::network::VXLAN_DEVICE, "lo:raftsman"].contains(&name);
        let uplinks = interface_addresses().into_iter().filter(|(name, _)| is_uplink(name));
        uplinks.map(|(_, address)| address).filter(is_routable).min_by_key(IpAddr::is_ipv6)
    };
    of_default_route().or_else(any)
}

/// Whether an interface of this machine has the address.
pub fn is_own(address: IpAddr) -> bool {
    // With `ip_nonlocal_bind`, only the route lookup fails. Other errors, such as EMFILE, say nothing about the address.
    let routed = UdpSocket::bind((address, 0)).and_then(|socket| socket.connect(socket.local_addr()?));
    let absent = [libc::EADDRNOTAVAIL, libc::ENETUNREACH, libc::EINVAL, libc::EAFNOSUPPORT];
    !routed.is_err_and(|error| error.raw_os_error().is_some_and(|code| absent.contains(&code)))
}

/// Connecting a UDP socket only looks up the route. No packet is sent.
fn source(server: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect(server).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn is_routable(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    }
}

fn of_default_route() -> Option<IpAddr> {
    let table = |path| fs::read_to_string(path).unwrap_or_default();
    let (ipv4, ipv6, addresses) = (table("/proc/net/route"), table("/proc/net/ipv6_route"), interface_addresses());
    default_routes(&ipv4, &ipv6).into_iter().find_map(|(is_ipv6, _, interface)| {
        let of_interface = addresses.iter().filter(|(name, _)| name == interface).map(|(_, address)| *address);
        of_interface.filter(is_routable).find(|address| address.is_ipv6() == is_ipv6)
    })
}

/// The default routes in the kernel's two tables, the preferred first: whether it is IPv6, its metric and its interface.
fn default_routes<'a>(ipv4: &'a str, ipv6: &'a str) -> Vec<(bool, u32, &'a str)> {
    let fields = |line: &'a str| line.split_ascii_whitespace().collect::<Vec<_>>();
    let ipv4 = ipv4.lines().filter_map(|line| match fields(line)[..] {
        [interface, "00000000", _, _, _, _, metric, "00000000", ..] => Some((false, metric.parse().ok()?, interface)),
        _ => None,
    });
    let ipv6 = ipv6.lines().filter_map(|line| match fields(line)[..] {
        // The kernel lists its "unreachable" route under `lo`.
        [_, "00", _, _, _, metric, _, _, _, interface] if interface != "lo" => {
            Some((true, u32::from_str_radix(metric, 16).ok()?, interface))
        }
        _ => None,
    });
    let mut routes: Vec<_> = ipv4.chain(ipv6).collect();
    routes.sort_unstable();
    routes
}

fn interface_addresses() -> Vec<(String, IpAddr)> {
    let (mut found, mut list) = (Vec::new(), std::ptr::null_mut());
    // SAFETY: the list is valid until it is freed, and an address has the type that its family names.
    unsafe {
        if libc::getifaddrs(&raw mut list) != 0 {
            return found;
        }
        for entry in std::iter::successors(list.as_ref(), |entry| entry.ifa_next.as_ref()) {
            let address = match entry.ifa_addr.as_ref().map(|address| i32::from(address.sa_family)) {
                Some(libc::AF_INET) => IpAddr::from(
                    entry.ifa_addr.cast::<libc::sockaddr_in>().read_unaligned().sin_addr.s_addr.to_ne_bytes(),
                ),
                Some(libc::AF_INET6) => {
                    IpAddr::from(entry.ifa_addr.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr)
                }
                _ => continue,
            };
            found.push((CStr::from_ptr(entry.ifa_name).to_string_lossy().into_owned(), address));
        }
        libc::freeifaddrs(list);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_routes_are_ordered_by_family_and_metric() {
        let ipv4 = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT
            wlan0 00000000 0100000A 0003 0 0 600 00000000 0 0 0
            eth0 00000000 0100000A 0003 0 0 100 00000000 0 0 0
            tun0 00000000 0100000A 0003 0 0 0 00000080 0 0 0
            eth1 0000000A 00000000 0001 0 0 0 00FFFFFF 0 0 0";
        let ipv6 = "0 00 0 00 fe80 00000010 1 0 00000003 eth2
            fe80 40 0 00 0 00000001 1 0 00000001 eth3
            0 00 0 00 0 ffffffff 1 0 00200200 lo";
        assert_eq!(default_routes(ipv4, ipv6), [(false, 100, "eth0"), (false, 600, "wlan0"), (true, 16, "eth2")]);
    }

    #[test]
    fn a_cluster_on_loopback_stays_there() {
        assert_eq!(detect(&["https://127.0.0.1:6443/".to_owned()]), Ipv4Addr::LOCALHOST);
        assert!(interface_addresses().contains(&("lo".to_owned(), Ipv4Addr::LOCALHOST.into())));
    }
}
