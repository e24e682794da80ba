//! What a daemon with given settings needs from its machine. `raftsman doctor` checks it.

use std::io::ErrorKind;
use std::path::PathBuf;

use agent::node::shortage::Threshold;
use exit_code::Failure;
use pki::join_token::{Kind, ParseError, Token};

/// Ends the message of a daemon that cannot start because of its machine.
pub(crate) const DOCTOR: &str = "run `raftsman doctor` to check this machine";

#[derive(Clone, Debug, PartialEq)]
pub struct Needs {
    pub data_dir: PathBuf,
    pub listeners: Vec<Listener>,
    /// The value of `--quota-backend-bytes`. `None`: the daemon runs no store.
    pub store_quota: Option<i64>,
    pub blob_directories: Vec<BlobDirectory>,
    /// `None`: the daemon runs no containers.
    pub node: Option<NodeNeeds>,
    /// `None`: the daemon does not join a cluster, or already has.
    pub join: Option<JoinNeeds>,
    pub lost_address: Option<LostAddress>,
}

/// A local directory for the files or the logs of Jobs.
#[derive(Clone, Debug, PartialEq)]
pub struct BlobDirectory {
    pub content: BlobContent,
    pub path: PathBuf,
    pub min_free_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum BlobContent {
    Files,
    Logs,
}

/// A server's advertised address that its machine does not have.
#[derive(Clone, Debug, PartialEq)]
pub struct LostAddress {
    pub problem: String,
    pub fix: String,
    /// False if the machine may never have had it, as behind NAT.
    pub is_certain: bool,
}

/// An address that the daemon listens on.
#[derive(Clone, Debug, PartialEq)]
pub struct Listener {
    /// The flag that sets it.
    pub flag: &'static str,
    pub address: String,
}

impl Listener {
    /// The listeners of those flags that have an address.
    pub fn all<const N: usize>(flags: [(&'static str, Option<String>); N]) -> Vec<Listener> {
        flags.into_iter().filter_map(|(flag, address)| Some(Listener { flag, address: address? })).collect()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct NodeNeeds {
    pub thresholds: Vec<Threshold>,
    /// False with `--image-root '*=/'`.
    pub mounts_overlays: bool,
    /// False when `--image-root '*=DIR'` stands in for every image.
    pub pulls_images: bool,
    pub has_registry_ca: bool,
    /// The cluster's settings as far as the flags give them. `None`: the Pod network is off.
    pub pod_network: Option<api::network::Settings>,
    pub resolv_conf: PathBuf,
}

/// How a machine would join.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinNeeds {
    pub urls: Vec<String>,
    pub token: Result<Token, TokenError>,
}

/// Why there is no usable token.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum TokenError {
    #[error("no join token is set")]
    Unset(Kind),
    #[error("--token cannot be used with --token-file")]
    Both,
    #[error("cannot read the join token from {}: {reason} (--token-file)", path.display())]
    Read { path: PathBuf, kind: ErrorKind, reason: String },
    #[error("invalid join token in {place}: {problem}")]
    Invalid { place: String, problem: ParseError },
    #[error("join token {id} is for {found}s and cannot join {wanted}s")]
    WrongKind { id: String, found: Kind, wanted: Kind },
}

impl TokenError {
    /// What to do about it.
    pub fn fix(&self) -> Option<String> {
        Some(match self {
            TokenError::Unset(kind) => {
                format!("pass --token or --token-file with a token from `{}`", create_command(*kind))
            }
            TokenError::Both => "remove one of them".to_owned(),
            TokenError::Read { .. } => return None,
            TokenError::Invalid { .. } => "copy the whole token again".to_owned(),
            TokenError::WrongKind { wanted, .. } => format!("use a token from `{}`", create_command(*wanted)),
        })
    }
}

impl From<TokenError> for Failure {
    fn from(error: TokenError) -> Failure {
        match error.fix() {
            Some(fix) => Failure::Usage(error.to_string()).and(&fix),
            None => Failure::failed(error),
        }
    }
}

fn create_command(kind: Kind) -> &'static str {
    match kind {
        Kind::Agent => "raftsman join-token create",
        Kind::Server => "raftsman join-token create --type server",
    }
}
