//! What a daemon with given settings needs from its machine. `raftsman doctor` checks it.

use std::path::PathBuf;

use agent::node::shortage::Threshold;

use super::join::flags::JoinNeeds;

/// Ends the message of a daemon that cannot start because of its machine.
pub const DOCTOR: &str = "run `raftsman doctor` to check this machine";

#[derive(Clone, Debug, PartialEq)]
pub struct Needs {
    pub data_dir: PathBuf,
    pub listeners: Vec<Listener>,
    /// The value of `--quota-backend-bytes`. `None`: the daemon runs no store.
    pub store_quota: Option<i64>,
    /// `None`: the daemon runs no containers.
    pub node: Option<NodeNeeds>,
    /// `None`: the daemon does not join a cluster, or already has.
    pub join: Option<JoinNeeds>,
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
}
