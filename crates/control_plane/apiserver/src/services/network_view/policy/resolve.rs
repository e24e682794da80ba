//! Turns one NetworkPolicy into the form that agents receive.

use api::kinds::network_policy::ranges;
use api::kinds::network_policy::rules::{Direction, Rule, port_name};
use api::selector::LabelSelector;
use proto::meta_v1;
use proto::networking_v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use proto::raftsman_v1::{ResolvedPolicy, ResolvedPort, ResolvedRange, ResolvedRule};

use super::peers::PeerSet;

/// The policy without its rules: it isolates its Pods and allows nothing.
pub(super) fn isolation(spec: &NetworkPolicySpec) -> ResolvedPolicy {
    ResolvedPolicy {
        pod_selector: Some(spec.pod_selector.clone().unwrap_or_default()),
        isolates_ingress: Direction::Ingress.is_isolated_by(spec),
        isolates_egress: Direction::Egress.is_isolated_by(spec),
        ..ResolvedPolicy::default()
    }
}

/// Adds the rules of the isolated directions. `id` names a peer set.
pub(super) fn add_rules(
    policy: &mut ResolvedPolicy,
    namespace: &str,
    spec: &NetworkPolicySpec,
    id: &mut dyn FnMut(PeerSet) -> u64,
) {
    for (direction, rules) in [(Direction::Ingress, &mut policy.ingress), (Direction::Egress, &mut policy.egress)] {
        if direction.is_isolated_by(spec) {
            rules.extend(direction.rules(spec).into_iter().map(|one| rule(one, direction, namespace, id)));
        }
    }
}

fn rule(rule: Rule<'_>, direction: Direction, namespace: &str, id: &mut dyn FnMut(PeerSet) -> u64) -> ResolvedRule {
    let mut blocks = if rule.peers.is_empty() { vec![ranges::ALL_ADDRESSES] } else { Vec::new() };
    let mut peer_sets = Vec::new();
    for peer in rule.peers {
        match &peer.ip_block {
            Some(block) => blocks.extend(ranges::of_block(block)),
            None => peer_sets.push(id(peer_set(peer, namespace))),
        }
    }
    peer_sets.sort_unstable();
    peer_sets.dedup();
    // A named port means a different number at each destination, so agents need the Pods that have it.
    if direction == Direction::Egress && !blocks.is_empty() {
        for name in rule.ports.iter().filter_map(port_name) {
            id(PeerSet::WithPort(name.to_owned()));
        }
    }
    ResolvedRule {
        peer_sets,
        blocks: ranges::merge(blocks).into_iter().map(|(first, last)| ResolvedRange { first, last }).collect(),
        ports: rule.ports.iter().map(port).collect(),
    }
}

fn peer_set(peer: &NetworkPolicyPeer, namespace: &str) -> PeerSet {
    let parse = |selector: &meta_v1::LabelSelector| {
        LabelSelector::from_meta(Some(selector)).unwrap_or_else(|_| LabelSelector::nothing())
    };
    let pods = peer.pod_selector.as_ref().map_or_else(LabelSelector::everything, parse);
    match &peer.namespace_selector {
        Some(namespaces) => PeerSet::InNamespaces(parse(namespaces), pods),
        None => PeerSet::InNamespace(namespace.to_owned(), pods),
    }
}

fn port(port: &NetworkPolicyPort) -> ResolvedPort {
    let (first, last) = match &port.port {
        Some(first) => (first.int_val, port.end_port.unwrap_or(first.int_val)),
        None => (0, i32::from(u16::MAX)),
    };
    ResolvedPort {
        protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
        first: first.unsigned_abs(),
        last: last.unsigned_abs(),
        name: port_name(port).unwrap_or_default().to_owned(),
    }
}
