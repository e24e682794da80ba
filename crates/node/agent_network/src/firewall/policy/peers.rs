//! Looks up the Pods that rules refer to.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use proto::raftsman_v1::{PolicyPod, ResolvedPort, ResolvedRule};

use crate::cluster_view::View;
use crate::firewall::inputs::LocalPods;

/// An index of the view's peers.
#[derive(Default)]
pub(super) struct Peers<'a> {
    by_set: HashMap<u64, Vec<u32>>,
    by_port_name: HashMap<&'a str, Vec<(&'a PolicyPod, &'a ResolvedPort)>>,
}

impl<'a> Peers<'a> {
    pub fn new(view: &'a View, subnet: Ipv4Net, local: &LocalPods) -> Self {
        // The node knows before the view does that one of its Pods has ended, and that another has its address.
        let is_current = |peer: &PolicyPod| {
            let address = Ipv4Addr::from(peer.address);
            !subnet.contains(&address) || local.get(&address).is_some_and(|pod| pod.uid == peer.uid)
        };
        let mut peers = Peers::default();
        for peer in view.policy_pods.values().filter(|peer| !peer.uid.is_empty() && is_current(peer)) {
            for set in &peer.peer_sets {
                peers.by_set.entry(*set).or_default().push(peer.address);
            }
            for port in &peer.named_ports {
                peers.by_port_name.entry(&port.name).or_default().push((peer, port));
            }
        }
        peers
    }

    /// The addresses in a peer set.
    pub fn in_set(&self, id: u64) -> &[u32] {
        self.by_set.get(&id).map_or(&[], Vec::as_slice)
    }

    /// The Pods that have a port of this name, and that port.
    pub fn with_port(&self, name: &str) -> &[(&'a PolicyPod, &'a ResolvedPort)] {
        self.by_port_name.get(name).map_or(&[], Vec::as_slice)
    }
}

/// Whether the rule's peers include one with this address, which is in these sets.
pub(super) fn has_peer(rule: &ResolvedRule, address: u32, sets: &[u64]) -> bool {
    let block = rule.blocks.get(rule.blocks.partition_point(|block| block.last < address));
    block.is_some_and(|block| block.first <= address) || rule.peer_sets.iter().any(|id| sets.binary_search(id).is_ok())
}
