//! One node as the scheduler sees it: what it offers, and what the Pods placed on it take.

use std::collections::BTreeMap;

use api::ports::{DeclaredPorts, Port};
use api::proto::core_v1::{Node, Taint};

use crate::class::{Class, HostPort};
use crate::resources::Resources;

/// What a Node object says. Absent for a node that Pods name but that isn't registered.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Offer {
    pub labels: BTreeMap<String, String>,
    pub taints: Vec<Taint>,
    pub unschedulable: bool,
    pub allocatable: Resources,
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
        let amounts = status.map(|status| match status.allocatable.is_empty() {
            true => Resources::from_list(&status.capacity),
            false => Resources::from_list(&status.allocatable),
        });
        let features = status.map(|status| status.declared_features.clone()).unwrap_or_default();
        Self {
            labels: node.metadata.as_ref().map(|metadata| metadata.labels.clone()).unwrap_or_default(),
            taints: spec.taints,
            unschedulable: spec.unschedulable,
            allocatable: amounts.unwrap_or_default(),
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
    pub pods: i64,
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
        self.pods += 1;
        self.host_ports.extend(class.host_ports.iter().cloned());
        self.count_listener(&class.declared, 1);
    }

    pub fn give_back(&mut self, class: &Class) {
        self.requested.subtract(&class.requested);
        self.expected.subtract(&class.expected);
        self.pods -= 1;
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

#[derive(Debug, Clone, Default)]
pub struct NodeState {
    pub name: String,
    pub offer: Option<Offer>,
    pub load: Load,
    /// Grows with each change, so that a score that was worked out before is known to be old.
    pub version: u64,
}
