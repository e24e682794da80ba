//! Decides which Pods may use DNS and the `kubernetes` Service.
//!
//! A process on the node serves both, but egress rules are written for Kubernetes, where DNS is a Pod in kube-system and the
//! Service leads to the API servers. So the rules are evaluated against those, and not against the packets.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use api::kinds::network_policy::{API_SERVER_PEERS, DNS_PEER, ranges};
use proto::raftsman_v1::ResolvedRule;

use super::peers::has_peer;
use crate::cluster_view::View;
use crate::firewall::inputs::Settings;
use crate::firewall::ruleset::Ruleset;

/// Adds `dns_denied` and `api_denied`. `egress` has the rules of each Pod that is isolated for egress.
pub(super) fn add(
    ruleset: &mut Ruleset,
    settings: &Settings,
    view: &View,
    egress: &BTreeMap<Ipv4Addr, Vec<&ResolvedRule>>,
) {
    let dns_sets = view.policy_pods.get(DNS_PEER).map_or(&[][..], |peer| &peer.peer_sets);
    // The gateway stands for an address of a DNS Pod, which an ipBlock with the Pod range would include.
    let dns_addresses = [view.settings.dns_address(), settings.gateway];
    let is_dns = |rule: &ResolvedRule| dns_addresses.iter().any(|address| has_peer(rule, address.to_bits(), dns_sets));
    let servers = view.policy_pods.range(API_SERVER_PEERS.to_owned()..);
    let servers = servers.take_while(|(key, _)| key.starts_with(API_SERVER_PEERS));
    let mut api = vec![(view.settings.api_address().to_bits(), 443)];
    api.extend(servers.filter_map(|(_, server)| Some((server.address, server.named_ports.first()?.first))));

    let (mut dns_denied, mut api_denied) = (Vec::new(), Vec::new());
    for (pod, rules) in egress {
        for (protocol, name) in [("UDP", "dns"), ("TCP", "dns-tcp")] {
            if !rules.iter().any(|rule| is_dns(rule) && has_port(rule, protocol, 53, Some(name))) {
                dns_denied.push(format!("{pod} . {}", protocol.to_ascii_lowercase()));
            }
        }
        let is_allowed = |&(address, port): &(u32, u32)| {
            rules.iter().any(|rule| has_server(rule, address) && has_port(rule, "TCP", port, None))
        };
        if !api.iter().any(is_allowed) {
            api_denied.push(pod);
        }
    }
    ruleset.set("dns_denied", "type ipv4_addr . inet_proto", dns_denied);
    ruleset.set("api_denied", "type ipv4_addr", api_denied);
}

/// Only a rule for all destinations includes a server whose address is unknown.
fn has_server(rule: &ResolvedRule, address: u32) -> bool {
    match address {
        0 => rule.blocks.first().is_some_and(|block| (block.first, block.last) == ranges::ALL_ADDRESSES),
        address => has_peer(rule, address, &[]),
    }
}

fn has_port(rule: &ResolvedRule, protocol: &str, number: u32, name: Option<&str>) -> bool {
    rule.ports.is_empty()
        || rule.ports.iter().filter(|port| port.protocol == protocol).any(|port| match port.name.as_str() {
            "" => (port.first..=port.last).contains(&number),
            wanted => Some(wanted) == name,
        })
}
