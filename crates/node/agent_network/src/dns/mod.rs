//! Cluster DNS: the node's DNS process, and each Pod's `/etc/resolv.conf` and `/etc/hosts`.
//!
//! ```text
//!  cluster view --> supervisor --- dns/zone.json, dns/config.json ---> server <-- queries of Pods
//!                       ^       \- dns/control: sockets, commands -/     |--> the node's resolvers
//!                       |                                                \--> API servers (proxy)
//!  sandbox --> pod: resolv.conf, hosts
//! ```
//!
//! The server is a process of its own, so Pods keep resolving names while the agent is down. Agent and server both hold the
//! listening sockets and pass them on, so queries queue in the kernel while a server is replaced.

mod containers;
mod control;
mod error;
mod hedge;
mod hosts;
mod hosts_table;
mod lookup;
mod message;
mod node;
mod peers;
mod pod;
mod port_warning;
mod resolv_conf;
pub mod server;
mod sockets;
mod state;
mod supervisor;
mod upstream;
mod zone;

pub use error::Error;
pub use hosts::HOSTS;
pub use node::Dns;
pub use pod::{Attachment, Files, PodDns};
pub use resolv_conf::check as check_resolv_conf;
pub use state::PodNetwork;
pub use supervisor::Settings;
