//! Finds stale UDP flows. NAT is decided by a flow's first packet, and a UDP flow never ends while its client keeps sending.
//! So its conntrack entry must be deleted when its endpoint goes, or when a port that was closed gets one.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use ipnet::Ipv4Net;

use crate::conntrack::Flow;

/// Where the table sends new UDP flows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UdpTargets {
    pub services: BTreeMap<SocketAddrV4, Vec<SocketAddrV4>>,
    pub host_ports: BTreeMap<u16, Vec<SocketAddrV4>>,
}

impl UdpTargets {
    /// Whether the table would not send a new flow where this one goes. `subnet` is the node's part of the Pod range.
    pub fn is_stale(&self, flow: &Flow, service_range: Ipv4Net, subnet: Ipv4Net) -> bool {
        if i32::from(flow.protocol) != libc::IPPROTO_UDP {
            return false;
        }
        let (requested, actual) = (flow.original.destination, flow.reply.source);
        let is_among = |targets: Option<&Vec<SocketAddrV4>>| targets.is_some_and(|targets| targets.contains(&actual));
        if service_range.contains(requested.ip()) {
            return !is_among(self.services.get(&requested));
        }
        let targets = self.host_ports.get(&requested.port());
        if requested == actual {
            // The flow may be older than the hostPort. Without any NAT, its next packet restores the entry.
            targets.is_some() && flow.original.source == flow.reply.destination && !subnet.contains(actual.ip())
        } else {
            subnet.contains(actual.ip()) && !is_among(targets)
        }
    }
}
