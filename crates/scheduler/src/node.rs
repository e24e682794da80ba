//! One node as the scheduler sees it: what it offers, and what the Pods placed on it take.

use std::collections::BTreeMap;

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
        Self {
            labels: node.metadata.as_ref().map(|metadata| metadata.labels.clone()).unwrap_or_default(),
            taints: spec.taints,
            unschedulable: spec.unschedulable,
            allocatable: amounts.unwrap_or_default(),
            features: status.map(|status| status.declared_features.clone()).unwrap_or_default(),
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
    pub listeners: BTreeMap<(String, i32), i64>,
}

impl Load {
    pub fn take(&mut self, class: &Class) {
        self.requested.add(&class.requested);
        self.expected.add(&class.expected);
        self.pods += 1;
        self.host_ports.extend(class.host_ports.iter().cloned());
        for port in &class.listens {
            *self.listeners.entry(port.clone()).or_default() += 1;
        }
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
        for port in &class.listens {
            if let Some(count) = self.listeners.get_mut(port) {
                *count -= 1;
                if *count == 0 {
                    self.listeners.remove(port);
                }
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
