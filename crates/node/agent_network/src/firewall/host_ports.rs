//! Translates ports of the node to the Pods that have them as `hostPort`.

use std::net::{Ipv4Addr, SocketAddrV4};

use super::error::Error;
use super::flows::UdpTargets;
use super::inputs::{LocalPod, LocalPods};
use super::ruleset::Ruleset;
use crate::cluster_view::Protocol;

const HOST_PORTS_MAX: usize = 1000;

/// Refuses a Pod whose hostPorts would harm the node.
pub(super) fn check(pod: &LocalPod, vxlan_port: u16) -> Result<(), Error> {
    if pod.host_ports().count() > HOST_PORTS_MAX {
        return Err(Error::TooManyHostPorts(HOST_PORTS_MAX));
    }
    if pod.host_ports().any(|(host, port)| port.protocol == Protocol::Udp && host.number == vxlan_port) {
        return Err(Error::ReservedHostPort(vxlan_port));
    }
    Ok(())
}

/// Adds the chain `host_ports`, which only packets for a local address enter. Returns the Pods that have a hostPort.
pub(super) fn add(ruleset: &mut Ruleset, udp: &mut UdpTargets, pods: &LocalPods, vxlan_port: u16) -> Vec<Ipv4Addr> {
    let (mut rules, mut addresses) = (Vec::new(), Vec::new());
    for (&address, pod) in pods.iter().filter(|(_, pod)| check(pod, vxlan_port).is_ok()) {
        for (host, port) in pod.host_ports() {
            let target = SocketAddrV4::new(address, port.number);
            let only = host.address.map(|address| format!("ip daddr {address} ")).unwrap_or_default();
            rules.push(format!("{only}{} dport {} dnat ip to {target}", port.protocol.as_str(), host.number));
            addresses.push(address);
            if port.protocol == Protocol::Udp {
                udp.host_ports.entry(host.number).or_default().push(target);
            }
        }
    }
    ruleset.chain("host_ports", rules);
    addresses
}

/// Lets the node reach a Pod's hostPorts at 127.0.0.1. The table drops what the Pod itself sends to loopback addresses.
pub(super) fn allow_loopback(interface: &str) {
    if let Err(error) = std::fs::write(format!("/proc/sys/net/ipv4/conf/{interface}/route_localnet"), "1") {
        tracing::warn!(%error, interface, "cannot set route_localnet; this Pod's hostPorts do not work at 127.0.0.1");
    }
}
