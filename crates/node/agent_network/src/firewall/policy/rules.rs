//! Writes the nftables rules for the policies of one namespace.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Display;
use std::net::Ipv4Addr;

use api::kinds::network_policy::ranges::{self, Range};
use api::kinds::network_policy::rules::Direction;
use proto::raftsman_v1::{ResolvedPort, ResolvedRule};

use super::peers::{Peers, has_peer};
use crate::cluster_view::Protocol;
use crate::firewall::inputs::{LocalPod, protocol};
use crate::firewall::ruleset::{Ruleset, list};

/// The limit for the addresses in all rules of a namespace. It keeps the table quick to load for the other tenants.
const ADDRESSES_MAX: usize = 100_000;

/// An address, a protocol and a port.
type Destination = (Ipv4Addr, Protocol, u16);

pub(super) struct Rules<'a> {
    peers: &'a Peers<'a>,
    /// Makes the names of this namespace's sets unique.
    namespace: usize,
    /// The match for each combination of peer sets and blocks, so that rules share a set. `None` matches nothing.
    sets: HashMap<(Vec<u64>, Vec<Range>), Option<String>>,
    addresses: usize,
    is_over_limit: bool,
}

impl<'a> Rules<'a> {
    pub fn new(peers: &'a Peers<'a>, namespace: usize) -> Self {
        Rules { peers, namespace, sets: HashMap::new(), addresses: 0, is_over_limit: false }
    }

    /// The lines that accept what `rules` allow for the local `pods`.
    pub fn write(
        &mut self,
        ruleset: &mut Ruleset,
        direction: Direction,
        rules: &[ResolvedRule],
        pods: &[(Ipv4Addr, &LocalPod)],
    ) -> Vec<String> {
        let mut lines = Vec::new();
        for rule in rules {
            let mut ports = numbered_ports(rule);
            if direction == Direction::Ingress {
                ports.extend(destinations(self.local_named_ports(rule, pods)));
            } else {
                lines.extend(destinations(self.peer_named_ports(rule)).map(|matches| format!("{matches}accept")));
            }
            if ports.is_empty() {
                continue;
            }
            let field = if direction == Direction::Ingress { "ip saddr" } else { "ip daddr" };
            if let Some(peers) = self.peer_set(ruleset, rule) {
                lines.extend(ports.iter().map(|ports| format!("{field} {peers} {ports}accept")));
            }
        }
        lines
    }

    pub fn warning(&self, namespace: &str) -> Option<String> {
        self.is_over_limit.then(|| {
            format!(
                "some NetworkPolicy rules of namespace {namespace} allow nothing, because together they name more than \
                 {ADDRESSES_MAX} addresses; use fewer different selectors, or an ipBlock"
            )
        })
    }

    /// Counts addresses against the limit. A rule that does not fit is left out, which only denies more.
    fn fits(&mut self, addresses: usize) -> bool {
        let fits = self.addresses + addresses <= ADDRESSES_MAX;
        if fits {
            self.addresses += addresses;
        }
        self.is_over_limit |= !fits;
        fits
    }

    /// What an address is compared with.
    fn peer_set(&mut self, ruleset: &mut Ruleset, rule: &ResolvedRule) -> Option<String> {
        let blocks: Vec<Range> = rule.blocks.iter().map(|block| (block.first, block.last)).collect();
        if blocks == [ranges::ALL_ADDRESSES] {
            return Some("0.0.0.0/0".to_owned());
        }
        let key = (rule.peer_sets.clone(), blocks);
        if let Some(known) = self.sets.get(&key) {
            return known.clone();
        }
        let peers = self.peers;
        let members = || rule.peer_sets.iter().map(|id| peers.in_set(*id));
        let count = key.1.len() + members().map(<[u32]>::len).sum::<usize>();
        let set = (count > 0 && self.fits(count)).then(|| {
            let all = members().flatten().map(|address| (*address, *address)).chain(key.1.iter().copied());
            let elements = ranges::merge(all.collect()).into_iter().map(|range| text(range, Ipv4Addr::from_bits));
            let name = format!("peers_{}_{}", self.namespace, self.sets.len());
            ruleset.set(&name, "type ipv4_addr; flags interval;", elements);
            format!("@{name}")
        });
        self.sets.insert(key, set.clone());
        set
    }

    /// The named ports of an ingress rule are those of the selected Pods.
    fn local_named_ports(&mut self, rule: &ResolvedRule, pods: &[(Ipv4Addr, &LocalPod)]) -> BTreeSet<Destination> {
        let names: BTreeSet<(&str, Protocol)> =
            named(rule).filter_map(|port| Some((port.name.as_str(), protocol(&port.protocol)?))).collect();
        if names.is_empty() {
            return BTreeSet::new();
        }
        let ports = pods.iter().flat_map(|(address, pod)| pod.ports.iter().map(move |port| (*address, port)));
        let ports = ports.filter(|(_, port)| names.contains(&(port.name.as_str(), port.protocol)));
        let found: BTreeSet<Destination> = ports.map(|(address, port)| (address, port.protocol, port.number)).collect();
        if self.fits(found.len()) { found } else { BTreeSet::new() }
    }

    /// The named ports of an egress rule are those of its peers.
    fn peer_named_ports(&mut self, rule: &ResolvedRule) -> BTreeSet<Destination> {
        let (peers, mut found) = (self.peers, BTreeSet::new());
        for wanted in named(rule) {
            for (peer, port) in peers.with_port(&wanted.name) {
                if port.protocol == wanted.protocol
                    && has_peer(rule, peer.address, &peer.peer_sets)
                    && let (Some(protocol), Ok(number)) = (protocol(&port.protocol), u16::try_from(port.first))
                {
                    found.insert((peer.address.into(), protocol, number));
                }
            }
        }
        // Only matches count: the Pods of other tenants may have ports of the same name.
        if self.fits(found.len()) { found } else { BTreeSet::new() }
    }
}

fn named(rule: &ResolvedRule) -> impl Iterator<Item = &ResolvedPort> {
    rule.ports.iter().filter(|port| !port.name.is_empty())
}

/// One match for each protocol, or an empty match if the rule allows all ports.
fn numbered_ports(rule: &ResolvedRule) -> Vec<String> {
    if rule.ports.is_empty() {
        return vec![String::new()];
    }
    let mut by_protocol: BTreeMap<Protocol, Vec<Range>> = BTreeMap::new();
    for port in rule.ports.iter().filter(|port| port.name.is_empty()) {
        if let Some(protocol) = protocol(&port.protocol).filter(|_| port.first <= port.last && port.last <= 65_535) {
            by_protocol.entry(protocol).or_default().push((port.first, port.last));
        }
    }
    let matches = |(protocol, ports): (Protocol, Vec<Range>)| {
        let ports = ranges::merge(ports).into_iter().map(|range| text(range, |port| port));
        format!("{} dport {{ {} }} ", protocol.as_str(), list(ports))
    };
    by_protocol.into_iter().map(matches).collect()
}

fn destinations(all: BTreeSet<Destination>) -> Option<String> {
    let elements = all.iter().map(|(address, protocol, port)| format!("{address} . {} . {port}", protocol.as_str()));
    (!all.is_empty()).then(|| format!("ip daddr . meta l4proto . th dport {{ {} }} ", list(elements)))
}

fn text<T: Display>((first, last): Range, typed: fn(u32) -> T) -> String {
    if first == last { typed(first).to_string() } else { format!("{}-{}", typed(first), typed(last)) }
}
