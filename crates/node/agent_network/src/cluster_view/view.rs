//! The content of the network view.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use ipnet::Ipv4Net;
use proto::raftsman_v1::{PolicyPod, ResolvedPolicy};

/// The cluster's network at one store revision. A section that has not changed keeps its `Arc`.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub revision: i64,
    pub settings: api::network::Settings,
    /// The nodes on the Pod network, by name.
    pub nodes: Arc<BTreeMap<String, Node>>,
    /// Those of them that answer network probes.
    pub probe_peers: Arc<BTreeMap<String, ProbePeer>>,
    /// By `namespace/name`. `default/kubernetes` and `kube-system/kube-dns` are always here, without endpoints.
    pub services: Arc<BTreeMap<String, Arc<Service>>>,
    /// By `namespace/name`.
    pub policies: Arc<BTreeMap<String, Arc<ResolvedPolicy>>>,
    /// The Pods that policies refer to, by `namespace/name`.
    pub policy_pods: Arc<BTreeMap<String, Arc<PolicyPod>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node {
    pub address: Ipv4Addr,
    pub pod_cidr: Ipv4Net,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbePeer {
    /// Where it answers, on the Pod network.
    pub address: Ipv4Addr,
    /// Its own probes reach no node.
    pub is_isolated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub namespace: String,
    pub name: String,
    pub address: Address,
    pub ports: Vec<Port>,
    /// The timeout of `sessionAffinity: ClientIP`.
    pub affinity_seconds: Option<u32>,
    /// `internalTrafficPolicy: Local`.
    pub node_local: bool,
    /// By the key of the EndpointSlice or subset.
    pub slices: BTreeMap<String, Arc<Slice>>,
}

/// What a Service's name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    ClusterIp(Ipv4Addr),
    Headless,
    /// Without a trailing dot.
    ExternalName(String),
    /// Stored below cluster version 2, without a usable address. It acts as a headless Service.
    Unallocated,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    pub name: String,
    pub protocol: Protocol,
    pub port: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

/// Endpoints that have the same ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slice {
    /// The target ports, with the names of the Service's ports.
    pub ports: Vec<Port>,
    pub endpoints: Vec<Endpoint>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub address: Ipv4Addr,
    /// May be empty.
    pub hostname: String,
    /// May be empty.
    pub node: String,
    /// It is terminating but still serves. Otherwise it is ready.
    pub draining: bool,
}

impl View {
    /// The revision of a view from the journal. It reaches no Pod's, so a new Pod waits for a server's view.
    pub(super) const RESTORED: i64 = 0;

    /// Whether an earlier agent received it, so that it may be outdated.
    pub fn is_restored(&self) -> bool {
        self.revision == View::RESTORED
    }

    pub fn service(&self, namespace: &str, name: &str) -> Option<&Arc<Service>> {
        self.services.get(&api::meta::key_of(namespace, name))
    }
}

impl Protocol {
    /// In lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
        }
    }
}

impl Service {
    pub(crate) fn cluster_ip(&self) -> Option<Ipv4Addr> {
        match self.address {
            Address::ClusterIp(address) => Some(address),
            _ => None,
        }
    }

    /// The ready endpoints, each with its target ports. An address may repeat.
    pub fn ready(&self) -> impl Iterator<Item = (&Endpoint, &[Port])> {
        self.endpoints().filter(|(endpoint, _)| !endpoint.draining)
    }

    /// Where connections to `port` from `node` go, sorted. As in kube-proxy, terminating endpoints are used only if none is
    /// ready.
    pub fn backends(&self, port: &Port, node: &str) -> Vec<SocketAddrV4> {
        let (mut ready, mut draining) = (Vec::new(), Vec::new());
        for slice in self.slices.values() {
            let target = slice.ports.iter().find(|target| target.name == port.name && target.protocol == port.protocol);
            let Some(target) = target else { continue };
            for endpoint in slice.endpoints.iter().filter(|endpoint| !self.node_local || endpoint.node == node) {
                let backends = if endpoint.draining { &mut draining } else { &mut ready };
                backends.push(SocketAddrV4::new(endpoint.address, target.port));
            }
        }
        let mut backends = if ready.is_empty() { draining } else { ready };
        backends.sort();
        backends.dedup();
        backends
    }

    fn endpoints(&self) -> impl Iterator<Item = (&Endpoint, &[Port])> {
        self.slices.values().flat_map(|slice| slice.endpoints.iter().map(|endpoint| (endpoint, &slice.ports[..])))
    }
}
