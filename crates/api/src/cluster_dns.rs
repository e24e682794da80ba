//! What the node's DNS process and its firewall agree on.

/// The cluster domain.
pub const DOMAIN: &str = "cluster.local";

/// The node's port for DNS on the Pod network. It is not 53, so that a resolver on the node can bind that port on every address.
pub const DNS_PORT: u16 = 20053;

/// The node's port for connections to the `kubernetes` Service on the Pod network.
pub const API_PROXY_PORT: u16 = 20443;
