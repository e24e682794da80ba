//! Which Pods may not run on one node at the same time because of the ports that they declare.
//!
//! All Pods of a node share its network. The containers of one Pod call each other on localhost, so with two such Pods on one port,
//! a container would reach the other Pod's sidecar without noticing.

use proto::core_v1::PodSpec;

/// A protocol and a `containerPort`.
pub type Port = (String, i32);

/// The ports that a Pod declares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclaredPorts {
    /// Sorted, without duplicates.
    pub ports: Vec<Port>,
    /// The Pod has more than one container, init containers included, and shares none of its ports.
    pub is_exclusive: bool,
}

impl DeclaredPorts {
    pub fn of(spec: &PodSpec) -> Self {
        let containers = || spec.init_containers.iter().chain(&spec.containers);
        let declared = containers().flat_map(|container| &container.ports);
        let mut ports: Vec<Port> = declared.map(|port| (port.protocol.clone(), port.container_port)).collect();
        ports.sort();
        ports.dedup();
        DeclaredPorts { ports, is_exclusive: containers().count() > 1 }
    }

    /// A port that keeps the two Pods apart.
    pub fn conflict(&self, other: &Self) -> Option<&Port> {
        let is_exclusive = self.is_exclusive || other.is_exclusive;
        self.ports.iter().find(|port| is_exclusive && other.ports.binary_search(port).is_ok())
    }
}
