//! The values that the sandbox passes from the network to the firewall, which do not know each other.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use ipnet::Ipv4Net;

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
