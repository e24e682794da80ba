//! One view of a policy's ingress and egress rules, which differ only in their field names.

use proto::networking_v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};

/// The direction of a connection, as seen from the Pod that a policy selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    pub const BOTH: [Direction; 2] = [Direction::Ingress, Direction::Egress];

    /// Its value in `spec.policyTypes`.
    pub fn policy_type(self) -> &'static str {
        match self {
            Direction::Ingress => "Ingress",
            Direction::Egress => "Egress",
        }
    }

    /// The field of the spec that has its rules.
    pub fn field(self) -> &'static str {
        match self {
            Direction::Ingress => "ingress",
            Direction::Egress => "egress",
        }
    }

    /// The field of a rule that has its peers.
    pub fn peers_field(self) -> &'static str {
        match self {
            Direction::Ingress => "from",
            Direction::Egress => "to",
        }
    }

    /// Whether the policy isolates its Pods in this direction. Otherwise its rules for it have no effect.
    pub fn is_isolated_by(self, spec: &NetworkPolicySpec) -> bool {
        spec.policy_types.iter().any(|name| name == self.policy_type())
    }

    /// The policy's rules for this direction.
    pub fn rules(self, spec: &NetworkPolicySpec) -> Vec<Rule<'_>> {
        match self {
            Direction::Ingress => {
                spec.ingress.iter().map(|rule| Rule { peers: &rule.from, ports: &rule.ports }).collect()
            }
            Direction::Egress => spec.egress.iter().map(|rule| Rule { peers: &rule.to, ports: &rule.ports }).collect(),
        }
    }
}

/// An ingress or egress rule. An empty list matches everything.
#[derive(Clone, Copy, Debug)]
pub struct Rule<'a> {
    pub peers: &'a [NetworkPolicyPeer],
    pub ports: &'a [NetworkPolicyPort],
}

/// The name of a named port.
pub fn port_name(port: &NetworkPolicyPort) -> Option<&str> {
    port.port.as_ref().filter(|port| port.r#type != 0).map(|port| port.str_val.as_str())
}
