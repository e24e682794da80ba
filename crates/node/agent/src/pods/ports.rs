//! Keeps Pods with conflicting ports from running at the same time. The scheduler does so too, but it has no say over Pods that set
//! `nodeName`, and it takes a force-deleted Pod for gone while its containers still run.
//!
//! Pods on the node's network conflict by their `containerPort`s ([`api::ports`]). A Pod with its own network has only `hostPort`s.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use api::meta::Object;
use api::ports::DeclaredPorts;
use proto::core_v1::{ContainerPort, Pod};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use tokio::sync::watch;

use crate::types::spec;

/// Clones share their state.
#[derive(Clone, Default)]
pub struct Ports(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// All Pods that an earlier agent started are known.
    is_listed: bool,
    /// By uid.
    holders: HashMap<String, Holder>,
}

struct Holder {
    namespace: String,
    name: String,
    node: String,
    has_own_network: bool,
    declared: DeclaredPorts,
    host_ports: Vec<ContainerPort>,
}

impl Holder {
    fn of(pod: &Pod, has_own_network: bool) -> Option<Holder> {
        let spec = spec(pod);
        let declared = Some(DeclaredPorts::of(spec)).filter(|declared| !declared.ports.is_empty())?;
        let all = spec.init_containers.iter().chain(&spec.containers).flat_map(|container| &container.ports);
        let host_ports: Vec<ContainerPort> = all.filter(|port| port.host_port != 0).cloned().collect();
        if has_own_network && host_ports.is_empty() {
            return None;
        }
        let (namespace, name) = (pod.namespace().to_owned(), pod.name().to_owned());
        Some(Holder { namespace, name, node: spec.node_name.clone(), has_own_network, declared, host_ports })
    }

    /// Why this Pod cannot run beside `other`.
    fn conflict(&self, other: &Holder) -> Option<Unavailable> {
        let holder = other.described_in(&self.namespace);
        if !self.has_own_network && !other.has_own_network {
            let (protocol, port) = self.declared.conflict(&other.declared)?.clone();
            return Some(Unavailable::InUse { port, protocol, holder });
        }
        let is_any = |port: &ContainerPort| matches!(port.host_ip.as_str(), "" | "0.0.0.0");
        let overlap = |a: &ContainerPort, b: &ContainerPort| {
            (a.host_port, &a.protocol) == (b.host_port, &b.protocol)
                && (is_any(a) || is_any(b) || a.host_ip == b.host_ip)
        };
        let taken = self.host_ports.iter().find(|own| other.host_ports.iter().any(|theirs| overlap(own, theirs)))?;
        Some(Unavailable::HostPortInUse { port: taken.host_port, protocol: taken.protocol.clone(), holder })
    }

    /// NAT would take a port away from the host process that has it, which may be the API server.
    fn check_host(&self) -> Result<(), Unavailable> {
        let Some(port) = self.host_ports.iter().find(|port| self.has_own_network && is_bound(port)) else {
            return Ok(());
        };
        Err(Unavailable::BoundOnHost { port: port.host_port, protocol: port.protocol.clone() })
    }

    /// How an event in `namespace` refers to this Pod. Its readers must not learn of Pods in other namespaces.
    fn described_in(&self, namespace: &str) -> String {
        if self.namespace == namespace {
            format!("Pod {namespace}/{}", self.name)
        } else {
            "a Pod in another namespace".to_owned()
        }
    }
}

/// Whether a TCP or UDP socket of the host has this `hostPort`. The probe binds, but never listens.
fn is_bound(port: &ContainerPort) -> bool {
    let kind = match port.protocol.as_str() {
        "TCP" | "" => SocketType::STREAM,
        "UDP" => SocketType::DGRAM,
        _ => return false,
    };
    let Ok(number) = u16::try_from(port.host_port) else { return false };
    let address = SocketAddrV4::new(port.host_ip.parse().unwrap_or(Ipv4Addr::UNSPECIFIED), number);
    let bound = rustix::net::socket_with(AddressFamily::INET, kind, SocketFlags::CLOEXEC, None).and_then(|socket| {
        // Connections in TIME_WAIT do not count.
        rustix::net::sockopt::set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
        rustix::net::bind(&socket, &address)
    });
    bound == Err(rustix::io::Errno::ADDRINUSE)
}

/// Why a Pod cannot have its ports now.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Unavailable {
    #[error("Waiting for the list of this node's Pods")]
    NotListed,
    #[error(
        "Waiting for port {port}/{protocol}, which {holder} uses: a Pod with more than one container cannot share \
         a declared port"
    )]
    InUse { port: i32, protocol: String, holder: String },
    #[error("Waiting for host port {port}/{protocol}, which {holder} uses")]
    HostPortInUse { port: i32, protocol: String, holder: String },
    #[error("Waiting for host port {port}/{protocol}, which a process on the node uses; choose another hostPort")]
    BoundOnHost { port: i32, protocol: String },
    #[error("Waiting for the cluster's network settings")]
    NoSettings,
}

impl Ports {
    pub fn listed(&self) {
        self.0.send_modify(|state| state.is_listed = true);
    }

    /// Records the ports of a Pod that has started already.
    pub fn hold(&self, pod: &Pod, has_own_network: bool) {
        if let Some(holder) = Holder::of(pod, has_own_network) {
            self.0.send_modify(|state| drop(state.holders.insert(pod.uid().to_owned(), holder)));
        }
    }

    /// Takes the ports of a Pod that is about to start. `gets_own_network` is `None` while the node does not know.
    pub fn claim(&self, pod: &Pod, gets_own_network: Option<bool>) -> Result<(), Unavailable> {
        let Some(wanted) = Holder::of(pod, gets_own_network == Some(true)) else { return Ok(()) };
        gets_own_network.ok_or(Unavailable::NoSettings)?;
        let mut outcome = Ok(());
        self.0.send_if_modified(|state| {
            outcome = state.check(pod.uid(), &wanted).and_then(|()| wanted.check_host());
            if outcome.is_ok() {
                state.holders.insert(pod.uid().to_owned(), wanted);
            }
            // A claim frees nothing, so nobody needs to wake up.
            false
        });
        outcome
    }

    pub fn release(&self, uid: &str) {
        self.0.send_if_modified(|state| state.holders.remove(uid).is_some());
    }

    /// The Pod's containers have exited for good. The `hostPort`s of its own network stay mapped until it ends.
    pub fn release_unmapped(&self, uid: &str) {
        if self.0.borrow().holders.get(uid).is_some_and(|holder| !holder.has_own_network) {
            self.release(uid);
        }
    }

    /// Completes when a claim that fails after this call is worth repeating.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut state = self.0.subscribe();
        async move { state.changed().await.unwrap_or_default() }
    }
}

impl State {
    fn check(&self, uid: &str, wanted: &Holder) -> Result<(), Unavailable> {
        if !self.is_listed {
            return Err(Unavailable::NotListed);
        }
        let mut others = self.holders.iter().filter(|(other, holder)| *other != uid && holder.node == wanted.node);
        others.find_map(|(_, holder)| wanted.conflict(holder)).map_or(Ok(()), Err)
    }
}
