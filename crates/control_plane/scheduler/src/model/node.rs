//! One node as the scheduler sees it: what it offers, and what the Pods placed on it take.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::ports::{DeclaredPorts, Port};
use api::proto::core_v1::{Node, NodeDevice, Taint};
use chrono::{DateTime, Utc};

use crate::model::class::{Class, HostPort};
use crate::model::pod::SeenPod;
use crate::model::resources::{self, Resources};

/// A node's position in the cluster's table. It stays the same while the node, or a Pod or hold on it, is known.
pub type NodeIndex = usize;

/// What a Node object says. Absent for a node that Pods name but that isn't registered.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Offer {
    pub labels: BTreeMap<String, String>,
    pub taints: Vec<Taint>,
    pub unschedulable: bool,
    /// When a planned cordon starts.
    pub cordon_start: Option<DateTime<Utc>>,
    /// Its condition `Ready` is false or unknown, so its Pods may not stop when they are deleted.
    pub is_unready: bool,
    /// It may never return, like a spot instance.
    pub is_temporary: bool,
    pub allocatable: Resources,
    /// Devices that an outdated CDI spec keeps out of `allocatable`.
    pub unusable_devices: Vec<NodeDevice>,
    /// The names of all disabled and missing devices, which `allocatable` does not count.
    pub withdrawn_devices: Vec<String>,
    /// False until its agent has reported. Such a node has not declared its labels or features either.
    pub has_reported: bool,
    /// Its agent is too old for new Pods.
    pub is_outdated: bool,
    /// What its agent supports.
    pub features: Vec<String>,
    /// Each Pod has its own ports, unless it asks for the host's.
    pub has_pod_network: bool,
}

impl Offer {
    pub fn of(node: &Node) -> Self {
        let spec = node.spec.clone().unwrap_or_default();
        let status = node.status.as_ref();
        // A node that reports no allocatable offers its capacity, as Kubernetes defaults it.
        let amounts =
            status.map(|status| if status.allocatable.is_empty() { &status.capacity } else { &status.allocatable });
        let features = status.map(|status| status.declared_features.clone()).unwrap_or_default();
        let withdrawn = api::devices::reported(node).iter().filter(|device| device.state != api::devices::ENABLED);
        Self {
            labels: node.metadata.as_ref().map(|metadata| metadata.labels.clone()).unwrap_or_default(),
            // Not waiting for the node controller keeps Pods off a node that registers as unhealthy.
            taints: spec
                .taints
                .into_iter()
                .chain(api::node_health::problem(node).map(|_| api::node_health::taint()))
                .collect(),
            unschedulable: spec.unschedulable,
            cordon_start: api::maintenance::cordon_start(node),
            is_unready: status
                .and_then(|it| api::condition::find(&it.conditions, "Ready"))
                .is_some_and(|it| it.status != "True"),
            is_temporary: api::maintenance::expires_after(node).is_some(),
            allocatable: amounts.map(Resources::from_list).unwrap_or_default(),
            unusable_devices: api::devices::unusable(node).cloned().collect(),
            withdrawn_devices: withdrawn.map(|device| device.name.clone()).collect(),
            has_reported: amounts.is_some_and(|amounts| amounts.contains_key(resources::PODS)),
            is_outdated: api::node_features::is_outdated(node),
            has_pod_network: features.iter().any(|feature| feature == api::network::POD_NETWORK),
            features,
        }
    }
}

/// What the Pods on a node take together.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Load {
    pub requested: Resources,
    pub expected: Resources,
    /// In no order, one entry for each Pod that wants it.
    pub host_ports: Vec<HostPort>,
    /// How many Pods listen, by protocol and port.
    pub listeners: BTreeMap<Port, Listeners>,
}

/// How many Pods declare one port.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Listeners {
    all: i64,
    /// Those that do not share it.
    exclusive: i64,
}

impl Load {
    pub fn take(&mut self, class: &Class) {
        self.requested.add(&class.requested);
        self.expected.add(&class.expected);
        self.host_ports.extend(class.host_ports.iter().cloned());
        self.count_listener(&class.declared, 1);
    }

    pub fn give_back(&mut self, class: &Class) {
        self.requested.subtract(&class.requested);
        self.expected.subtract(&class.expected);
        for port in &class.host_ports {
            if let Some(index) = self.host_ports.iter().position(|taken| taken == port) {
                self.host_ports.swap_remove(index);
            }
        }
        self.count_listener(&class.declared, -1);
    }

    /// A port that keeps this Pod off the node: [`DeclaredPorts::conflict`] with any Pod on it.
    pub fn port_conflict<'a>(&self, declared: &'a DeclaredPorts) -> Option<&'a Port> {
        let excludes = |listeners: &Listeners| declared.is_exclusive || listeners.exclusive > 0;
        declared.ports.iter().find(|port| self.listeners.get(*port).is_some_and(excludes))
    }

    fn count_listener(&mut self, declared: &DeclaredPorts, change: i64) {
        for port in &declared.ports {
            let listeners = self.listeners.entry(port.clone()).or_default();
            listeners.all += change;
            listeners.exclusive += change * i64::from(declared.is_exclusive);
            if listeners.all == 0 {
                self.listeners.remove(port);
            }
        }
    }
}

/// A Pod that is bound to a node, or is assumed to be.
#[derive(Debug)]
pub struct Placed {
    pub pod: Arc<SeenPod>,
    pub node: NodeIndex,
    /// When it started, or else when it was placed.
    pub since: DateTime<Utc>,
    /// When a deadline or its deletion ends it.
    pub end: Option<DateTime<Utc>>,
    /// A Pod that was placed later has a higher number.
    pub serial: u64,
}

#[derive(Debug, Clone, Default)]
pub struct NodeState {
    pub name: String,
    pub offer: Option<Offer>,
    pub load: Load,
    /// In the order of their placement.
    pub pods: Vec<Arc<Placed>>,
    /// Grows with each change, which invalidates the node's cached scores.
    pub version: u64,
}

impl NodeState {
    /// Whether the node is registered, and this much of it is not requested.
    pub fn has_free(&self, requested: &Resources) -> bool {
        self.offer.as_ref().is_some_and(|offer| requested.fits(&offer.allocatable, &self.load.requested))
    }
}
