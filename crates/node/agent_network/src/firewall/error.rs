//! Why the table does not cover a Pod.

/// A failure of the firewall. Its text is for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "the Pod network needs `nft`, which is not in the agent's PATH; install the package nftables, or start the agent \
         with --pod-network=false"
    )]
    NftMissing,
    #[error(
        "cannot load the nftables table: {0}; the Pod network needs nftables 1.0 or later, and a kernel with nf_tables, \
         NAT and connection tracking"
    )]
    Load(String),
    #[error("cannot remove the nftables table: {0}")]
    Remove(String),
    #[error("cannot set {assignment}: {cause}; set it on the host, or for a container with --sysctl")]
    Sysctl { assignment: String, cause: String },
    #[error("cannot list the host's links: {0}")]
    Links(String),
    #[error("waiting for the API server to send the Services and NetworkPolicies that apply to this Pod")]
    ViewBehind,
    #[error("waiting for the node's nftables table to load")]
    TableBehind,
    #[error("hostPort {0}/UDP carries the Pod network between nodes; choose another port")]
    ReservedHostPort(u16),
    #[error("a Pod may have at most {0} hostPorts")]
    TooManyHostPorts(usize),
}
