//! Translates cluster IPs to endpoints: one chain for each Service port, with one rule for each endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use super::flows::UdpTargets;
use super::inputs::Settings;
use super::ruleset::Ruleset;
use crate::cluster_view::{Protocol, Service, View};

/// A node uses this many endpoints of a Service port. Different nodes use different ones.
const ENDPOINTS_MAX: usize = 250;
/// The limit for all ports of a Service together.
const SERVICE_ENDPOINTS_MAX: usize = 2000;
/// An endpoint with session affinity needs a set, and counts this many times.
const AFFINITY_WEIGHT: usize = 8;
/// The limit for the ports and endpoints of all Services in a namespace.
const NAMESPACE_ENTRIES_MAX: usize = 20_000;

type Ports = BTreeMap<(Protocol, u16), Vec<SocketAddrV4>>;

/// The part of the table that depends only on the Services.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub ruleset: Ruleset,
    pub udp: UdpTargets,
    pub warnings: BTreeSet<String>,
    pub hairpin: BTreeSet<Ipv4Addr>,
    pub source: (api::network::Settings, Arc<BTreeMap<String, Arc<Service>>>),
}

impl Part {
    pub fn new(settings: &Settings, view: &View) -> Part {
        let (mut ruleset, mut udp, mut warnings) = Default::default();
        let hairpin = add(&mut ruleset, &mut udp, &mut warnings, settings, view);
        let View { settings, services, .. } = view.clone();
        Part { ruleset, udp, warnings, hairpin, source: (settings, services) }
    }

    pub fn is_for(&self, view: &View) -> bool {
        self.source.0 == view.settings && Arc::ptr_eq(&self.source.1, &view.services)
    }
}

/// Adds `service_ports`, `no_endpoints` and the chains. Returns the endpoints on this node, which may reach themselves.
fn add(
    ruleset: &mut Ruleset,
    udp: &mut UdpTargets,
    warnings: &mut BTreeSet<String>,
    settings: &Settings,
    view: &View,
) -> BTreeSet<Ipv4Addr> {
    let (mut translated, mut refused, mut local) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut taken = BTreeSet::from([view.settings.dns_address(), view.settings.api_address()]);
    let mut used: BTreeMap<&str, usize> = BTreeMap::new();
    let dns = SocketAddrV4::new(settings.gateway, api::cluster_dns::DNS_PORT);
    udp.services.insert(SocketAddrV4::new(view.settings.dns_address(), 53), vec![dns]);
    for service in view.services.values() {
        let Some(address) = service.cluster_ip().filter(|address| taken.insert(*address)) else { continue };
        let used = used.entry(&service.namespace).or_default();
        // A Service that does not fit is counted too, so no endpoints are chosen for the rest of its namespace.
        *used += service.ports.len();
        let ports = if *used <= NAMESPACE_ENTRIES_MAX { ports(service, settings) } else { Ports::new() };
        *used += ports.values().map(Vec::len).sum::<usize>() * weight(service);
        if *used > NAMESPACE_ENTRIES_MAX {
            warnings.insert(format!(
                "some Services of namespace {} are unreachable, because together they have more than \
                 {NAMESPACE_ENTRIES_MAX} ports and endpoints; make some of them headless",
                service.namespace
            ));
            continue;
        }
        for ((protocol, port), endpoints) in ports {
            let key = format!("{address} . {} . {port}", protocol.as_str());
            if endpoints.is_empty() {
                refused.push(key);
                continue;
            }
            let chain = format!("service_{address}_{}_{port}", protocol.as_str());
            add_chain(ruleset, &chain, protocol, &endpoints, service.affinity_seconds);
            translated.push(format!("{key} : goto {chain}"));
            local.extend(endpoints.iter().map(|one| *one.ip()).filter(|one| settings.pod_cidr.contains(one)));
            if protocol == Protocol::Udp {
                udp.services.insert(SocketAddrV4::new(address, port), endpoints);
            }
        }
    }
    ruleset.map("service_ports", "type ipv4_addr . inet_proto . inet_service : verdict", translated);
    ruleset.set("no_endpoints", "type ipv4_addr . inet_proto . inet_service", refused);
    local
}

fn weight(service: &Service) -> usize {
    if service.affinity_seconds.is_some() { AFFINITY_WEIGHT } else { 1 }
}

/// The endpoints that this node uses for each port.
fn ports(service: &Service, settings: &Settings) -> Ports {
    let limit = (SERVICE_ENDPOINTS_MAX / weight(service) / service.ports.len().max(1)).clamp(1, ENDPOINTS_MAX);
    let choose = |mut endpoints: Vec<SocketAddrV4>| {
        if endpoints.len() > limit {
            // Rendezvous hashing: the choice differs between nodes, and changes little when an endpoint comes or goes.
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            endpoints.sort_by_cached_key(|endpoint| hasher.hash_one((settings.gateway, endpoint)));
            endpoints.truncate(limit);
        }
        endpoints
    };
    let ports = service.ports.iter();
    ports.map(|port| ((port.protocol, port.port), choose(service.backends(port, &settings.node)))).collect()
}

fn add_chain(
    ruleset: &mut Ruleset,
    chain: &str,
    protocol: Protocol,
    endpoints: &[SocketAddrV4],
    affinity: Option<u32>,
) {
    let dnat = |endpoint: &SocketAddrV4| format!("meta l4proto {} dnat ip to {endpoint}", protocol.as_str());
    let (mut remembered, mut chosen) = (Vec::new(), Vec::new());
    for (index, endpoint) in endpoints.iter().enumerate() {
        let mut action = dnat(endpoint);
        if let Some(seconds) = affinity.map(|seconds| seconds.clamp(1, 86_400)) {
            let set = format!("{chain}_{}_{}_{seconds}", endpoint.ip(), endpoint.port());
            // With a `size`, the kernel would allocate the whole hash table at once. Without, it limits the set to 65,535.
            ruleset.dynamic_set(&set, &format!("type ipv4_addr; flags dynamic, timeout; timeout {seconds}s;"));
            action = format!("update @{set} {{ ip saddr }} {action}");
            remembered.push(format!("ip saddr @{set} {action}"));
        }
        // Each rule takes an equal share of the connections that the earlier ones have left.
        chosen.push(match endpoints.len() - index {
            1 => action,
            left => format!("numgen random mod {left} == 0 {action}"),
        });
    }
    // `update` fails on a full set.
    let fallback = endpoints.first().filter(|_| affinity.is_some()).map(dnat);
    ruleset.chain(chain, remembered.into_iter().chain(chosen).chain(fallback));
}
