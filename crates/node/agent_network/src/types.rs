//! The values that the sandbox passes from the network to the firewall, which do not know each other.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use ipnet::Ipv4Net;

/// The VXLAN network identifier of the Pod network.
pub const VNI: u32 = 0x726d;
/// The reason of the Node's event when the agent has undone another program's change to the Pod network.
pub const REPAIRED: &str = "NetworkRepaired";

/// A node's part of the Pod network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeNetwork {
    pub settings: api::network::Settings,
    /// The node's `spec.podCIDR`.
    pub subnet: Ipv4Net,
    /// The local address of the node that its Pods use as their gateway.
    pub gateway: Ipv4Addr,
}

/// One Pod's connection to the Pod network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    pub address: Ipv4Addr,
    /// The bind mount that pins the Pod's network namespace.
    pub namespace: PathBuf,
    /// The host end of the Pod's veth pair.
    pub interface: String,
}
