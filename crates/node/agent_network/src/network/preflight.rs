//! Compares the cluster's ranges and ports with what the host uses, for the agent and for `doctor`. All calls block.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use api::cluster_dns::{API_PROXY_PORT, DNS_PORT};
use api::network::{POD_LINK_PREFIX, Settings, VXLAN_DEVICE};
use ipnet::Ipv4Net;
use netlink_packet_route::link::LinkAttribute;
use procfs::net::TcpState;

use super::error::{Context, Error};
use super::overlap::{self, Uses};
use super::owner::Marker;
use super::rtnetlink::{Link, Rtnetlink, Table};
use super::{namespace, overlay};

/// The host's nameservers, and those behind a stub resolver on loopback.
const RESOLVER_FILES: [&str; 4] = [
    "/etc/resolv.conf",
    "/run/systemd/resolve/resolv.conf",
    "/run/NetworkManager/no-stub-resolv.conf",
    "/run/dnsmasq/resolv.conf",
];
/// systemd's files per link. Only these have the nameservers for single domains, such as a VPN's.
const RESOLVER_DIRECTORIES: [&str; 2] = ["/run/systemd/resolve/netif", "/run/systemd/netif/links"];

/// Fails if setting the network up would harm the host or could not work. Otherwise returns warnings.
///
/// `in_place` is what the node already runs with. A conflict with one of those ranges is only a warning, because refusing
/// would stop a working node and give nothing back to the host.
pub fn check(
    host: &mut Rtnetlink,
    settings: &Settings,
    in_place: Option<Settings>,
    resolv_conf: &Path,
) -> Result<Vec<Error>, Error> {
    let mut own: Vec<Ipv4Net> = host.own_routes()?.iter().map(|route| route.destination).collect();
    own.extend(in_place.iter().flat_map(|old| [old.pod_cidr, old.service_cidr]));
    let (links, sockets) = (host.links()?, sockets());
    let mut uses = gather(host, &links)?;
    for (address, file) in nameservers(resolv_conf, settings.dns_address()) {
        uses.addresses.push((address, format!("the nameserver {address} in {}", file.display())));
    }
    // Connections, such as the one to the API server, reveal what else is behind the default route.
    let remotes = sockets.iter().filter_map(|socket| match socket.remote.to_canonical() {
        IpAddr::V4(remote) if !own.iter().any(|range| range.contains(&remote)) => Some(remote),
        _ => None,
    });
    uses.addresses.extend(remotes.map(|remote| (remote, format!("a connection to {remote}"))));

    let mut warnings = Vec::new();
    for (name, flag, range) in
        [("Pod", "--pod-cidr", settings.pod_cidr), ("Service", "--service-cidr", settings.service_cidr)]
    {
        let overlap = overlap::conflict(range, &uses).map(|other| Error::Overlap { name, flag, range, other });
        let diversion = overlap::diversion(range, &uses).map(|priority| Error::Diverted { name, range, priority });
        match overlap.or(diversion) {
            Some(conflict) if !own.contains(&range) => return Err(conflict),
            conflict => warnings.extend(conflict),
        }
    }
    check_vxlan_port(host, settings.vxlan_port, &links, &sockets)?;
    let blocks_dns = |socket: &&Socket| {
        let port = socket.local.port();
        socket.local.ip().is_unspecified() && (port == DNS_PORT || (port == API_PROXY_PORT && !socket.is_udp))
    };
    warnings.extend(sockets.iter().find(blocks_dns).map(|socket| Error::DnsPort(socket.local.port())));
    Ok(warnings)
}

fn gather(host: &mut Rtnetlink, links: &[Link]) -> Result<Uses, Error> {
    let (own, foreign): (Vec<&Link>, Vec<&Link>) =
        links.iter().partition(|link| link.name == VXLAN_DEVICE || link.name.starts_with(POD_LINK_PREFIX));
    let mut routes = host.foreign_routes_by_table()?;
    routes.retain(|entry| !own.iter().any(|link| entry.route.link == Some(link.index)));
    let local = host.addresses()?.into_iter().filter(|address| !overlay::is_own(address));
    let mut addresses: Vec<_> = local.map(|local| (local.address, format!("the address {}", local.address))).collect();
    for link in foreign {
        let peers = if link.kind == "vxlan" { host.neighbours(Table::Forwarding, link.index)? } else { Vec::new() };
        let ends = link.remote.into_iter().chain(peers.iter().map(|peer| peer.address));
        addresses.extend(ends.map(|end| (end, format!("the endpoint {end} of the tunnel {}", link.name))));
    }
    // A kernel without policy routing rejects the request.
    Ok(Uses { addresses, routes, rules: host.rules().unwrap_or_default() })
}

/// Each with the file that names it. A host that asks `cluster_dns` besides its own nameservers does so on purpose.
fn nameservers(resolv_conf: &Path, cluster_dns: Ipv4Addr) -> Vec<(Ipv4Addr, PathBuf)> {
    let per_link = RESOLVER_DIRECTORIES.iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
    let mut found = Vec::new();
    for file in RESOLVER_FILES.iter().map(PathBuf::from).chain([resolv_conf.to_owned()]).chain(per_link) {
        let bytes = shim::disk::read(&file).unwrap_or_default();
        found.extend(parse_nameservers(text_file::decode(&bytes).lossy()).map(|address| (address, file.clone())));
    }
    if found.iter().any(|(address, _)| *address != cluster_dns && !address.is_loopback()) {
        found.retain(|(address, _)| *address != cluster_dns);
    }
    found
}

/// In systemd's lists, an address may be followed by a port, a link or a server name.
fn parse_nameservers(text: &str) -> impl Iterator<Item = Ipv4Addr> {
    let lists = text.lines().filter_map(|line| match line.trim_start().split_once([' ', '\t', '='])? {
        ("nameserver", rest) => rest.split_whitespace().next(),
        ("DNS" | "SERVERS", list) => Some(list),
        _ => None,
    });
    lists.flat_map(str::split_whitespace).filter_map(|word| word.split([':', '%', '#']).next()?.parse().ok())
}

struct Socket {
    is_udp: bool,
    local: SocketAddr,
    remote: IpAddr,
}

fn sockets() -> Vec<Socket> {
    let tcp = [procfs::net::tcp(), procfs::net::tcp6()].into_iter().flatten().flatten();
    let udp = [procfs::net::udp(), procfs::net::udp6()].into_iter().flatten().flatten();
    tcp.filter(|tcp| matches!(tcp.state, TcpState::Established | TcpState::Listen))
        .map(|tcp| Socket { is_udp: false, local: tcp.local_address, remote: tcp.remote_address.ip() })
        .chain(udp.map(|udp| Socket { is_udp: true, local: udp.local_address, remote: udp.remote_address.ip() }))
        .collect()
}

/// Tunnels share a port if their VNIs differ and their options agree. Some, such as Docker's, are in other namespaces, so
/// only the kernel can tell: this tries a device that has its socket on the host and its link in a throwaway namespace.
fn check_vxlan_port(host: &mut Rtnetlink, port: u16, links: &[Link], sockets: &[Socket]) -> Result<(), Error> {
    let own = links.iter().find(|link| link.name == VXLAN_DEVICE);
    let is_ours = own.is_some_and(|link| Marker::parse(&link.alias).is_none_or(|marker| marker.endpoint().0 == port));
    let is_bound = sockets.iter().any(|socket| socket.is_udp && socket.local.port() == port);
    if is_ours || !(is_bound || links.iter().any(|link| link.kind == "vxlan")) {
        return Ok(());
    }
    let tried = namespace::inside_new(|| {
        const NAME: &str = "rmtrial";
        let mut scratch = Rtnetlink::open()?;
        let namespace = File::open(namespace::OF_THIS_THREAD).context("open a network namespace")?;
        let mut attributes = overlay::vxlan(port, None, Ipv4Addr::UNSPECIFIED);
        attributes.push(LinkAttribute::NetNsFd(namespace.as_raw_fd()));
        host.create_link(NAME, attributes)?;
        // The kernel would delete it with the namespace, but too late for the real device.
        scratch.link(NAME)?.map_or(Ok(()), |link| scratch.set_up(link.index, NAME).and(scratch.delete_link(&link)))
    });
    match tried {
        Err(Error::System { source, .. }) if matches!(source.raw_os_error(), Some(libc::EEXIST | libc::EADDRINUSE)) => {
            Err(Error::VxlanPort(port))
        }
        tried => tried,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nameservers_are_read_from_resolv_conf_and_from_systemd() {
        let text = "# nameserver 10.0.0.9\nnameserver\t10.0.0.1 # was 10.0.0.9\r\nnameserver ::1\nNTP=10.0.0.9\n\
                    SERVERS=10.0.0.2:853#dns.example.com fe80::1%2 10.0.0.3\nDNS=10.0.0.4";
        assert_eq!(parse_nameservers(text).map(|address| address.octets()[3]).collect::<Vec<_>>(), [1, 2, 3, 4]);
    }
}
