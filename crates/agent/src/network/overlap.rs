//! Whether the cluster's ranges would take addresses that the node needs for something else.

use std::net::{IpAddr, Ipv4Addr};

use api::network::{Settings, overlaps};
use ipnet::Ipv4Net;
use procfs::net::TcpState;

use super::error::Error;
use super::overlay;
use super::rtnetlink::{Route, Rtnetlink};

/// What the node has, apart from the Pod network.
#[derive(Debug, Default)]
struct Uses {
    addresses: Vec<Ipv4Addr>,
    routes: Vec<Route>,
    /// The remote ends of TCP connections, such as the API server. Only this reveals what is behind the default route.
    connections: Vec<Ipv4Addr>,
}

/// A range that is already routed is not checked again: taking it away would harm running Pods and help nothing.
pub fn check(host: &mut Rtnetlink, settings: &Settings) -> Result<(), Error> {
    let own = host.own_routes()?;
    let addresses = host.addresses()?.into_iter().filter(|address| !overlay::is_own(address));
    let uses = Uses {
        addresses: addresses.map(|address| address.address).collect(),
        routes: host.foreign_routes()?,
        connections: connections()
            .filter(|remote| !own.iter().any(|route| route.destination.contains(remote)))
            .collect(),
    };
    for (name, flag, range) in
        [("Pod", "--pod-cidr", settings.pod_cidr), ("Service", "--service-cidr", settings.service_cidr)]
    {
        if let Some(other) = conflict(range, &uses).filter(|_| !own.iter().any(|route| route.destination == range)) {
            return Err(Error::Overlap { name, flag, range, other });
        }
    }
    Ok(())
}

fn connections() -> impl Iterator<Item = Ipv4Addr> {
    let sockets = procfs::net::tcp().unwrap_or_default().into_iter().chain(procfs::net::tcp6().unwrap_or_default());
    sockets.filter(|socket| socket.state == TcpState::Established).filter_map(|socket| {
        match socket.remote_address.ip().to_canonical() {
            IpAddr::V4(remote) => Some(remote),
            IpAddr::V6(_) => None,
        }
    })
}

fn conflict(range: Ipv4Net, uses: &Uses) -> Option<String> {
    // A wider route through a gateway, such as a site's 10.0.0.0/8, says as little as the default route does.
    let is_summary = |route: &Route| {
        let length = route.destination.prefix_len();
        length < range.prefix_len() && (length < 8 || route.gateway.is_some() || route.link.is_none())
    };
    let inside = |addresses: &[Ipv4Addr]| addresses.iter().copied().find(|address| range.contains(address));
    let route = uses.routes.iter().find(|route| overlaps(route.destination, range) && !is_summary(route));
    let found = route.map(|route| format!("the route to {}", route.destination));
    let found = found.or_else(|| inside(&uses.addresses).map(|address| format!("the address {address}")));
    found.or_else(|| inside(&uses.connections).map(|remote| format!("a connection to {remote}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_summary_routes_may_overlap() {
        let range = "10.48.0.0/12".parse().unwrap();
        let collides = |destination: &str, gateway: Option<Ipv4Addr>| {
            let route = Route { destination: destination.parse().unwrap(), link: Some(2), gateway, source: None };
            conflict(range, &Uses { routes: vec![route], ..Uses::default() }).is_some()
        };
        let via = Some(Ipv4Addr::new(192, 0, 2, 1));
        assert!(!collides("0.0.0.0/0", via) && !collides("0.0.0.0/1", None) && !collides("10.0.0.0/8", via));
        assert!(collides("10.0.0.0/8", None) && collides("10.48.0.0/12", via) && collides("10.63.1.1/32", via));
        assert!(!collides("10.64.0.0/16", None));
        let uses = Uses { connections: vec![Ipv4Addr::new(10, 50, 0, 1)], ..Uses::default() };
        assert_eq!(conflict(range, &uses).unwrap(), "a connection to 10.50.0.1");
    }
}
