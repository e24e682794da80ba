//! The flags of the Pod network: those of the cluster, which servers store, and those of one node.

use api::network::{NODE_PREFIX, parse_pod_range, parse_service_range};
use apiserver::network::Requested;
use clap::{Args, value_parser};
use exit_code::Failure;
use ipnet::Ipv4Net;

/// Shared by `dev`, `server` and `apiserver`.
#[derive(Clone, Copy, Debug, Args)]
pub struct RangeFlags {
    /// IPv4 range of all Pod addresses, from /8 to /29. It can be widened at any time, and moved while no Pod uses it
    /// [default: the cluster's; at first 10.48.0.0/12]
    #[arg(long, value_name = "CIDR", env = "RAFTSMAN_POD_CIDR", value_parser = parse_pod_range)]
    pod_cidr: Option<Ipv4Net>,
    /// Prefix length of the subnet that each new node gets from --pod-cidr, from 16 to 29 [default: the cluster's; at first 24]
    #[arg(long, value_name = "BITS", env = "RAFTSMAN_NODE_PREFIX_LENGTH", value_parser = value_parser!(u8).range(i64::from(*NODE_PREFIX.start())..=i64::from(*NODE_PREFIX.end())))]
    node_prefix_length: Option<u8>,
    /// IPv4 range of the cluster IPs of Services, from /12 to /24. It can be moved while no Service or Pod uses it [default: the
    /// cluster's; at first 10.47.0.0/16]
    #[arg(long, value_name = "CIDR", env = "RAFTSMAN_SERVICE_CIDR", value_parser = parse_service_range)]
    service_cidr: Option<Ipv4Net>,
    /// UDP port of Pod traffic between nodes [default: the cluster's; at first 4789]
    #[arg(long, value_name = "PORT", env = "RAFTSMAN_VXLAN_PORT", value_parser = value_parser!(u16).range(1..))]
    vxlan_port: Option<u16>,
}

/// Shared by `server` and `apiserver`.
#[derive(Clone, Copy, Debug, Args)]
pub struct ClusterNetworkFlags {
    /// Whether agents give each Pod its own network, unless their own --pod-network says otherwise [default: the cluster's; at
    /// first true with --init, else false]
    #[arg(long, value_name = "BOOL", env = "RAFTSMAN_POD_NETWORK", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pod_network: Option<bool>,
    #[command(flatten)]
    ranges: RangeFlags,
}

/// Shared by `dev` and `agent`.
#[derive(Clone, Copy, Debug, Args)]
pub struct NodeNetworkFlags {
    /// Give each new Pod its own network namespace and IP address; needs root and nftables [default: as the cluster's servers
    /// say; false for `dev` and without root]
    #[arg(long, value_name = "BOOL", env = "RAFTSMAN_POD_NETWORK", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub pod_network: Option<bool>,
    /// MTU of the Pod network on this node, from 576 to 65000 [default: 50 less than that of the link with the node's address]
    #[arg(long, value_name = "BYTES", env = "RAFTSMAN_POD_MTU", value_parser = value_parser!(u32).range(576..=65_000))]
    pod_mtu: Option<u32>,
}

impl RangeFlags {
    pub fn requested(self, pod_network: Option<bool>) -> Requested {
        let RangeFlags { pod_cidr, node_prefix_length, service_cidr, vxlan_port } = self;
        Requested { is_init: false, pod_network, pod_cidr, node_prefix_length, service_cidr, vxlan_port }
    }
}

impl ClusterNetworkFlags {
    /// `is_init`: this start creates the cluster with `--init`.
    pub fn requested(self, is_init: bool) -> Requested {
        Requested { is_init, ..self.ranges.requested(self.pod_network) }
    }
}

impl NodeNetworkFlags {
    pub fn options(self, is_simulated: bool) -> Result<agent::network::Options, Failure> {
        let enabled = match self.pod_network {
            _ if is_simulated => Some(false),
            enabled if nix::unistd::geteuid().is_root() => enabled,
            Some(true) => return Err(Failure::Usage("--pod-network needs root; run as root, or remove it".to_owned())),
            _ => Some(false),
        };
        Ok(agent::network::Options { enabled, mtu: self.pod_mtu })
    }
}
