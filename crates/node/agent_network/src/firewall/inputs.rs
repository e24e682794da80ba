//! What the table is computed from, besides the network view.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use api::meta::Object;
use ipnet::Ipv4Net;
use proto::core_v1::{ContainerPort, Pod};

use crate::cluster_view::Protocol;

/// The node's part of the Pod network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The node's name.
    pub node: String,
    /// The node's `spec.podCIDR`.
    pub pod_cidr: Ipv4Net,
    /// The node's own address in that range, where DNS and the API proxy listen.
    pub gateway: Ipv4Addr,
}

/// The Pods of this node that have their own network, by address.
pub(super) type LocalPods = BTreeMap<Ipv4Addr, Arc<LocalPod>>;

/// What the firewall needs of a Pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LocalPod {
    pub uid: String,
    /// Empty for an orphan.
    pub namespace: String,
    pub labels: BTreeMap<String, String>,
    /// Its ports that have a name or a hostPort.
    pub ports: Vec<PodPort>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PodPort {
    pub name: String,
    pub protocol: Protocol,
    pub number: u16,
    pub host: Option<HostPort>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HostPort {
    /// `None` stands for every address of the node.
    pub address: Option<Ipv4Addr>,
    pub number: u16,
}

impl LocalPod {
    pub fn of(pod: &Pod) -> LocalPod {
        let containers = pod.spec.iter().flat_map(|spec| {
            let sidecars = spec.init_containers.iter().filter(|one| one.restart_policy.as_deref() == Some("Always"));
            spec.containers.iter().chain(sidecars)
        });
        let meta = pod.meta();
        LocalPod {
            uid: meta.uid.clone(),
            namespace: meta.namespace.clone(),
            labels: meta.labels.clone(),
            ports: containers.flat_map(|container| &container.ports).filter_map(PodPort::of).collect(),
        }
    }

    pub fn host_ports(&self) -> impl Iterator<Item = (HostPort, &PodPort)> {
        self.ports.iter().filter_map(|port| Some((port.host?, port)))
    }
}

impl PodPort {
    fn of(port: &ContainerPort) -> Option<PodPort> {
        let number = u16::try_from(port.host_port).ok().filter(|number| *number != 0);
        // An IPv6 hostIP has no IPv4 Pod address to translate to.
        let address = match port.host_ip.as_str() {
            "" | "0.0.0.0" | "::" => Some(None),
            text => text.parse().ok().map(Some),
        };
        let host = number.zip(address).map(|(number, address)| HostPort { address, number });
        if host.is_none() && port.name.is_empty() {
            return None;
        }
        let (protocol, number) = (protocol(&port.protocol)?, u16::try_from(port.container_port).ok()?);
        Some(PodPort { name: port.name.clone(), protocol, number, host })
    }
}

/// Reads a protocol as the API spells it.
pub(super) fn protocol(name: &str) -> Option<Protocol> {
    match name {
        "TCP" | "" => Some(Protocol::Tcp),
        "UDP" => Some(Protocol::Udp),
        "SCTP" => Some(Protocol::Sctp),
        _ => None,
    }
}
