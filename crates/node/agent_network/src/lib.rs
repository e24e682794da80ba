//! A node's networking: the Pod network, its firewall and cluster DNS. `docs/internals/network.md` has the design.
//!
//! [`network`], [`firewall`] and [`dns`] do not import each other. All three follow the [`cluster_view`], and the agent's
//! sandbox passes [`types`] between them.

pub mod cluster_view;
mod conntrack;
pub mod dns;
pub mod firewall;
pub mod hostname;
pub mod netlink;
pub mod network;
pub mod types;
