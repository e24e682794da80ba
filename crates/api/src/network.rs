//! The cluster's network settings, and the names and addresses that follow from them.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use ipnet::Ipv4Net;
use proto::core_v1::{Node, NodeCondition};
use serde::{Deserialize, Serialize};

/// The store key of [`Settings`]. Without it, the defaults apply.
pub const SETTINGS_KEY: &str = "/registry/raftsman.io/network/settings";
/// The feature of a node that gives each Pod a network of its own.
pub const POD_NETWORK: &str = "PodNetwork";
/// The condition of a node whose Pod network does not work.
pub const UNAVAILABLE: &str = "NetworkUnavailable";
/// The taint that follows from [`UNAVAILABLE`].
pub const UNAVAILABLE_TAINT: &str = "node.kubernetes.io/network-unavailable";
/// The condition of a node whose network probes fail, or whose address is missing. No taint follows from it.
pub const DEGRADED: &str = "NetworkDegraded";
/// The reason of [`DEGRADED`] on a node that reaches no other.
pub const ISOLATED: &str = "NoPeerReachable";
/// The TCP port on which a node's [`probe_address`] echoes.
pub const PROBE_PORT: u16 = 20007;
/// The name of the host end of every Pod's veth pair starts with this.
pub const POD_LINK_PREFIX: &str = "rmpod";
/// The device that carries Pod traffic between nodes.
pub const VXLAN_DEVICE: &str = "rmvxlan";

/// The allowed prefix lengths of the Pod range.
const POD_PREFIX: RangeInclusive<u8> = 8..=29;
/// The allowed prefix lengths of a node's subnet.
pub const NODE_PREFIX: RangeInclusive<u8> = 16..=29;
/// The allowed prefix lengths of the Service range.
const SERVICE_PREFIX: RangeInclusive<u8> = 12..=24;
/// The Pod range holds at most 2^16 subnets.
const SUBNET_BITS_MAX: u8 = 16;
/// "This network", loopback, link-local, and multicast with everything above it.
const RESERVED: [Ipv4Net; 4] = [
    Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8),
    Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3),
];

/// What all servers and nodes of a cluster agree on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Settings {
    /// Whether an agent without `--pod-network` runs the Pod network.
    pub pod_network: bool,
    #[serde(rename = "podCIDR")]
    pub pod_cidr: Ipv4Net,
    /// The size of the subnets that nodes get from now on.
    pub node_prefix_length: u8,
    #[serde(rename = "serviceCIDR")]
    pub service_cidr: Ipv4Net,
    pub vxlan_port: u16,
}

impl Default for Settings {
    /// Room for 4,096 nodes of 253 Pods, clear of the defaults of Docker, Podman, k3s, flannel and kubeadm.
    fn default() -> Settings {
        Settings {
            pod_network: false,
            pod_cidr: Ipv4Net::new_assert(Ipv4Addr::new(10, 48, 0, 0), 12),
            node_prefix_length: 24,
            service_cidr: Ipv4Net::new_assert(Ipv4Addr::new(10, 47, 0, 0), 16),
            vxlan_port: 4789,
        }
    }
}

/// Why a range or a combination of settings cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    #[error("expected an IPv4 range in CIDR notation, such as 10.48.0.0/16")]
    Syntax,
    #[error("the address has bits set beyond the prefix; the range is {0}")]
    HostBits(Ipv4Net),
    #[error("the prefix length must be from {} to {}", .0.start(), .0.end())]
    PrefixLength(RangeInclusive<u8>),
    #[error("the range overlaps {0}, which is reserved")]
    Reserved(Ipv4Net),
    #[error("the Pod range {0} overlaps the Service range {1}; change --pod-cidr or --service-cidr")]
    Overlap(Ipv4Net, Ipv4Net),
    #[error(
        "the Pod range {0} cannot be divided into /{1} subnets; --node-prefix-length must be at least the prefix length \
         of --pod-cidr, and at most {SUBNET_BITS_MAX} more"
    )]
    Subnets(Ipv4Net, u8),
}

impl Settings {
    /// The cluster IP of `default/kubernetes`.
    pub fn api_address(&self) -> Ipv4Addr {
        nth(self.service_cidr, 1)
    }

    /// The cluster IP of `kube-system/kube-dns`.
    pub fn dns_address(&self) -> Ipv4Addr {
        nth(self.service_cidr, 10)
    }

    /// How many nodes the Pod range holds.
    pub fn node_capacity(&self) -> usize {
        1 << self.node_prefix_length.saturating_sub(self.pod_cidr.prefix_len()).min(SUBNET_BITS_MAX)
    }

    /// Whether a node can have this subnet.
    pub fn admits(&self, subnet: Ipv4Net) -> bool {
        self.pod_cidr.contains(&subnet) && NODE_PREFIX.contains(&subnet.prefix_len()) && subnet == subnet.trunc()
    }

    /// Checks that the fields fit together.
    pub fn validate(&self) -> Result<(), Invalid> {
        if overlaps(self.pod_cidr, self.service_cidr) {
            return Err(Invalid::Overlap(self.pod_cidr, self.service_cidr));
        }
        match self.node_prefix_length.checked_sub(self.pod_cidr.prefix_len()) {
            Some(..=SUBNET_BITS_MAX) => Ok(()),
            _ => Err(Invalid::Subnets(self.pod_cidr, self.node_prefix_length)),
        }
    }
}

pub fn parse_pod_range(text: &str) -> Result<Ipv4Net, Invalid> {
    parse_range(text, POD_PREFIX)
}

pub fn parse_service_range(text: &str) -> Result<Ipv4Net, Invalid> {
    parse_range(text, SERVICE_PREFIX)
}

fn parse_range(text: &str, prefix: RangeInclusive<u8>) -> Result<Ipv4Net, Invalid> {
    // `Ipv4Addr` rejects leading zeros, which other tools read as octal.
    let (address, length) = text.split_once('/').ok_or(Invalid::Syntax)?;
    let (Ok(address), Ok(length)) = (address.parse(), length.parse()) else { return Err(Invalid::Syntax) };
    let range = Ipv4Net::new(address, length).map_err(|_| Invalid::Syntax)?;
    if range != range.trunc() {
        return Err(Invalid::HostBits(range.trunc()));
    }
    if !prefix.contains(&length) {
        return Err(Invalid::PrefixLength(prefix));
    }
    RESERVED
        .into_iter()
        .find(|reserved| overlaps(*reserved, range))
        .map_or(Ok(range), |one| Err(Invalid::Reserved(one)))
}

pub fn overlaps(one: Ipv4Net, other: Ipv4Net) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// The node's own address in its subnet, which is its Pods' default gateway.
pub fn gateway(subnet: Ipv4Net) -> Ipv4Addr {
    nth(subnet, 1)
}

/// The address from which a node probes the Pod network. No release gives it to a Pod.
pub fn probe_address(subnet: Ipv4Net) -> Ipv4Addr {
    subnet.network()
}

/// The condition that says what is wrong with the node's network.
pub fn problem(node: &Node) -> Option<&NodeCondition> {
    let conditions = &node.status.as_ref()?.conditions;
    let holding = |kind| crate::condition::find(conditions, kind).filter(|found| found.status == "True");
    holding(UNAVAILABLE).or_else(|| holding(DEGRADED))
}

fn nth(range: Ipv4Net, offset: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(range.network().to_bits().saturating_add(offset))
}

/// Whether the node declares [`POD_NETWORK`].
pub fn has_pod_network(node: &Node) -> bool {
    node.status.as_ref().is_some_and(|status| status.declared_features.iter().any(|feature| feature == POD_NETWORK))
}

/// The node's `spec.podCIDR`, if that is an IPv4 range.
pub fn pod_cidr(node: &Node) -> Option<Ipv4Net> {
    node.spec.as_ref()?.pod_cidr.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid_and_fill_an_incomplete_record() {
        let settings: Settings = serde_json::from_str(r#"{"podNetwork": true, "future": 1}"#).unwrap();
        assert_eq!(settings, Settings { pod_network: true, ..Settings::default() });
        assert_eq!((settings.validate(), settings.node_capacity()), (Ok(()), 4096));
        assert_eq!(settings.dns_address(), Ipv4Addr::new(10, 47, 0, 10));
    }

    #[test]
    fn invalid_ranges_are_rejected() {
        for text in ["", "10.0.0.0", "fd00::/48", "10.0.0.0/33", "010.0.0.0/16", "10.0.0.0/16,10.1.0.0/16"] {
            assert_eq!(parse_pod_range(text), Err(Invalid::Syntax), "{text}");
        }
        assert!(matches!(parse_pod_range("10.48.0.1/16"), Err(Invalid::HostBits(_))));
        assert!(matches!(parse_pod_range("169.0.0.0/8"), Err(Invalid::Reserved(_))));
        assert!(matches!(parse_service_range("10.0.0.0/25"), Err(Invalid::PrefixLength(_))));
        let with = |range| Settings { pod_cidr: parse_pod_range(range).unwrap(), ..Settings::default() }.validate();
        assert!(matches!(with("10.0.0.0/8"), Err(Invalid::Overlap(..))));
        assert!(matches!(with("10.0.0.0/25"), Err(Invalid::Subnets(..))));
        assert_eq!(with("10.0.0.0/24"), Ok(()));
    }
}
