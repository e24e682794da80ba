//! Why a node or a Pod has no network. Each message reaches the user, in a condition or an event.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::Ipv4Net;

const OR_OFF: &str = "or start the agent with --pod-network=false";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action}: {source}{}", hint(source))]
    System { action: String, source: io::Error },
    #[error("{0}")]
    Prerequisite(String),
    #[error("the Pod network needs an IPv4 node address, not {0}; set --node-ip, {OR_OFF}")]
    NotIpv4(IpAddr),
    #[error("the {name} range {range} overlaps {other} on this node; restart a server with another {flag}, {OR_OFF}")]
    Overlap { name: &'static str, flag: &'static str, range: Ipv4Net, other: String },
    #[error(
        "the routing rule {priority} on this node diverts traffic to the {name} range {range} from the main table; run `ip \
         rule add to {range} lookup main priority {}`, {OR_OFF}",
        priority.saturating_sub(1)
    )]
    Diverted { name: &'static str, range: Ipv4Net, priority: u32 },
    #[error(
        "UDP port {0} on this node belongs to another program, or to a tunnel that cannot share it; free the port, restart a \
         server with another --vxlan-port, {OR_OFF}"
    )]
    VxlanPort(u16),
    #[error(
        "another program listens on port {0} of all addresses of this node, which Pods need for cluster DNS and the API \
         proxy; give it another port, or bind it to one address"
    )]
    DnsPort(u16),
    #[error(
        "the agent with the data directory {} has its Pod network in this network namespace, which can hold only one; stop \
         that agent and run `raftsman node reset-network`, or start this one with --pod-network=false",
        .0.display()
    )]
    OtherAgent(PathBuf),
    #[error("the agent with the data directory {} is running; stop it first", .0.display())]
    AgentRuns(PathBuf),
    #[error("{0} Pods still use the Pod network; drain the node first, or pass --force to disconnect them")]
    InUse(usize),
    #[error(
        "this node has no spec.podCIDR; the Pod range {0} is probably exhausted. Delete unused nodes, or restart a server \
         with a wider --pod-cidr"
    )]
    NoSubnet(Ipv4Net),
    #[error(
        "the node's Pod subnet {0} is exhausted, so the Pod waits until another one ends; lower --max-pods to {1} to have \
         such Pods scheduled elsewhere"
    )]
    Exhausted(Ipv4Net, usize),
    #[error("the node's Pod network is not ready{}", .0.as_ref().map(|why| format!(": {why}")).unwrap_or_default())]
    NotReady(Option<String>),
}

fn hint(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(libc::EOPNOTSUPP) => {
            format!("; the Pod network needs the kernel modules veth and vxlan. Load them, {OR_OFF}")
        }
        Some(libc::EPERM) => format!("; the Pod network needs CAP_NET_ADMIN and CAP_SYS_ADMIN. Grant them, {OR_OFF}"),
        Some(libc::EADDRINUSE) => "; free the UDP port, or restart a server with another --vxlan-port".to_owned(),
        _ => String::new(),
    }
}

pub trait Context<T> {
    /// `action` completes "cannot ...".
    fn context(self, action: impl ToString) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: impl ToString) -> Result<T, Error> {
        self.map_err(|source| Error::System { action: action.to_string(), source: source.into() })
    }
}
