//! How the Pod network is configured, and what it tells the rest of the agent.

use std::net::IpAddr;
use std::path::PathBuf;

use api::network::{POD_NETWORK, UNAVAILABLE};
use api::time::to_time;
use chrono::{DateTime, Utc};
use proto::core_v1::NodeCondition;

use crate::types::NodeNetwork;

/// The agent's network flags.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// `None` follows the cluster's default.
    pub enabled: Option<bool>,
    /// The MTU of Pods. `None` derives it from the link that has the node's address.
    pub mtu: Option<u32>,
}

#[derive(Clone, Debug)]
pub struct Config {
    pub options: Options,
    /// The agent's data directory, as an absolute path.
    pub data_dir: PathBuf,
    pub node_name: String,
    pub node_ip: IpAddr,
    pub max_pods: u32,
    /// The file with the nameservers that cluster DNS forwards to.
    pub resolv_conf: PathBuf,
    /// Whether the firewall can work. The host is not changed until it can.
    pub prerequisite: fn() -> Result<(), String>,
}

/// The network that new Pods without `hostNetwork` get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Host,
    Pod,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// `None` until a node that follows the cluster's default has received it.
    pub mode: Option<Mode>,
    /// Set while the node has links and routes. In [`Mode::Host`], that is until the last attached Pod has ended.
    pub node: Option<NodeNetwork>,
    /// Why new Pods cannot get a network, and what to do about it.
    pub problem: Option<String>,
}

impl Mode {
    pub(super) fn of(is_enabled: bool) -> Mode {
        if is_enabled { Mode::Pod } else { Mode::Host }
    }
}

impl State {
    /// The entry for the Node's `status.declaredFeatures`.
    pub fn feature(&self) -> Option<&'static str> {
        self.mode.map_or(self.node.is_some(), |mode| mode == Mode::Pod).then_some(POD_NETWORK)
    }

    /// The Node's `NetworkUnavailable` condition.
    pub fn condition(&self, now: DateTime<Utc>) -> Option<NodeCondition> {
        self.feature()?;
        let (status, reason, message) = match &self.problem {
            Some(problem) => ("True", "PodNetworkFailed", problem.as_str()),
            None => ("False", "PodNetworkEnabled", "agent runs the Pod network"),
        };
        Some(NodeCondition {
            r#type: UNAVAILABLE.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_heartbeat_time: Some(to_time(now)),
            last_transition_time: Some(to_time(now)),
        })
    }
}
