//! The records of the zone, by version 1.1.0 of Kubernetes' DNS specification.

use std::net::Ipv4Addr;

use api::cluster_dns::DOMAIN;

use super::zone::{Endpoint, Port, Service, Zone};

pub const SCHEMA_VERSION: &str = "1.1.0";
/// The zone's name server, as in its SOA and NS records.
pub const NAME_SERVER: &str = "ns.dns.cluster.local";

/// An ExternalName Service may point at another one. A longer chain is taken for a loop.
const ALIASES_MAX: usize = 8;

/// The network of the Pod that asks.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    /// Cluster IPs are routed.
    PodNetwork,
    /// They are not, so a Service resolves to its endpoints.
    Host {
        /// Where cluster DNS listens.
        nameserver: Option<Ipv4Addr>,
        /// The name or address that stands for the `kubernetes` Service. Called only when that is looked up.
        api_host: &'a dyn Fn() -> Option<String>,
    },
}

/// What a name denotes.
pub enum Node<'a> {
    /// The name is not ours.
    Outside,
    /// NXDOMAIN.
    Absent,
    /// The name exists only because there are names below it.
    Empty,
    Apex,
    Version,
    Alias(String),
    Addresses(Vec<Ipv4Addr>),
    /// Has addresses and SRV records.
    Service(Vec<Ipv4Addr>, Ports<'a>),
    Ports(Ports<'a>),
    Pointers(&'a [String]),
}

/// The ports of a Service that a query selects.
pub struct Ports<'a> {
    service: &'a Service,
    /// The Service's fully qualified name.
    name: String,
    /// Name and protocol. `None`: all ports.
    only: Option<(String, String)>,
    /// The address to connect to, if that is not an endpoint's.
    cluster_ip: Option<Ipv4Addr>,
}

/// An SRV record, and the address of its target.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub name: String,
    pub port: u16,
    pub address: Ipv4Addr,
}

impl Ports<'_> {
    /// At most `limit` of them.
    pub fn targets(&self, limit: usize) -> Vec<Target> {
        let is_selected = |port: &&Port| {
            self.only.as_ref().is_none_or(|(name, protocol)| (name, protocol) == (&port.name, &port.protocol))
        };
        if let Some(address) = self.cluster_ip {
            let ports = self.service.ports.iter().filter(is_selected).take(limit);
            return ports.map(|port| Target { name: self.name.clone(), port: port.port, address }).collect();
        }
        let pairs = self.service.groups.iter().flat_map(|group| {
            let ports = group.ports.iter().filter(is_selected);
            ports.flat_map(move |port| group.endpoints.iter().map(move |endpoint| (endpoint, port.port)))
        });
        let target = |(endpoint, port): (&Endpoint, u16)| Target {
            name: format!("{}.{}", endpoint.label(), self.name),
            port,
            address: endpoint.address,
        };
        sorted(pairs.take(limit).map(target))
    }
}

/// Whether a name is in the cluster domain. `labels` are in lower case.
pub fn is_in_domain(labels: &[&str]) -> bool {
    matches!(labels, [.., "cluster", "local"])
}

/// Follows ExternalName Services. Returns the target of each, and what the last name denotes. `None`: they form a loop.
pub fn follow<'a>(zone: &'a Zone, scope: Scope<'_>, labels: &[&str]) -> Option<(Vec<String>, Node<'a>)> {
    let (mut aliases, mut node) = (Vec::new(), lookup(zone, scope, labels));
    while let Node::Alias(target) = node {
        if aliases.len() == ALIASES_MAX {
            return None;
        }
        node = lookup(zone, scope, &target.split('.').collect::<Vec<_>>());
        aliases.push(target);
    }
    Some((aliases, node))
}

/// `labels` are in lower case.
pub fn lookup<'a>(zone: &'a Zone, scope: Scope<'_>, labels: &[&str]) -> Node<'a> {
    match labels {
        [d, c, b, a, "in-addr", "arpa"] => reverse(zone, scope, &format!("{a}.{b}.{c}.{d}")),
        [inner @ .., "cluster", "local"] => in_domain(zone, scope, inner),
        _ => Node::Outside,
    }
}

fn reverse<'a>(zone: &'a Zone, scope: Scope<'_>, address: &str) -> Node<'a> {
    let Ok(address) = address.parse() else { return Node::Outside };
    match (zone.names.get(&address), scope) {
        (Some(names), _) => Node::Pointers(names),
        // Without the Pod network the ranges are not in use, and the site may have hosts in them.
        (None, Scope::PodNetwork) if zone.owns(address) => Node::Absent,
        (None, _) => Node::Outside,
    }
}

fn in_domain<'a>(zone: &'a Zone, scope: Scope<'_>, labels: &[&str]) -> Node<'a> {
    match labels {
        [] => Node::Apex,
        ["dns-version"] => Node::Version,
        ["ns", "dns"] => in_domain(zone, scope, &["kube-dns", "kube-system", "svc"]),
        ["svc" | "pod" | "dns"] | [_, "pod"] => Node::Empty,
        [label, _, "pod"] => dashed(label).map_or(Node::Absent, |address| Node::Addresses(vec![address])),
        [namespace, "svc"] if zone.services.contains_key(*namespace) => Node::Empty,
        [prefix @ .., name, namespace, "svc"] => {
            let Some(service) = zone.service(namespace, name) else { return Node::Absent };
            match (scope, prefix, *namespace, *name) {
                (Scope::Host { api_host, .. }, [], "default", "kubernetes") => {
                    api_host().map_or(Node::Empty, |host| alias(&host))
                }
                (Scope::Host { nameserver, .. }, [], "kube-system", "kube-dns") => {
                    Node::Addresses(nameserver.into_iter().collect())
                }
                _ => of_service(service, format!("{name}.{namespace}.svc.{DOMAIN}"), scope, prefix),
            }
        }
        _ => Node::Absent,
    }
}

fn of_service<'a>(service: &'a Service, name: String, scope: Scope<'_>, prefix: &[&str]) -> Node<'a> {
    if let Some(target) = &service.external_name {
        return if prefix.is_empty() { alias(target) } else { Node::Absent };
    }
    let cluster_ip = service.cluster_ip.filter(|_| matches!(scope, Scope::PodNetwork));
    let ports = Ports { service, name, only: None, cluster_ip };
    match prefix {
        [] if service.cluster_ip.is_none() && service.endpoints().next().is_none() => Node::Absent,
        [] => match cluster_ip {
            Some(address) => Node::Service(vec![address], ports),
            None => Node::Service(sorted(service.endpoints().map(|endpoint| endpoint.address)), ports),
        },
        [label] => match label.strip_prefix('_') {
            Some(protocol) if service.ports.iter().any(|port| port.protocol == protocol) => Node::Empty,
            _ => of_endpoint(service, label),
        },
        [port, protocol] => {
            let only = port.strip_prefix('_').filter(|port| !port.is_empty()).zip(protocol.strip_prefix('_'));
            let Some((port, protocol)) = only else { return Node::Absent };
            let ports = Ports { only: Some((port.to_owned(), protocol.to_owned())), ..ports };
            if ports.targets(1).is_empty() { Node::Absent } else { Node::Ports(ports) }
        }
        _ => Node::Absent,
    }
}

fn of_endpoint(service: &Service, label: &str) -> Node<'static> {
    let address = dashed(label);
    let named = service.endpoints().filter(|endpoint| endpoint.hostname == label || Some(endpoint.address) == address);
    let addresses = sorted(named.map(|endpoint| endpoint.address));
    if addresses.is_empty() { Node::Absent } else { Node::Addresses(addresses) }
}

/// A CNAME to `10.0.0.5` would resolve nowhere, so an address is returned as one.
fn alias(target: &str) -> Node<'static> {
    target.parse().map_or_else(|_| Node::Alias(target.to_ascii_lowercase()), |address| Node::Addresses(vec![address]))
}

fn dashed(label: &str) -> Option<Ipv4Addr> {
    label.replace('-', ".").parse().ok().filter(|_| !label.contains('.'))
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort_unstable();
    items.dedup();
    items
}
