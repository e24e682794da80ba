//! The Pod network's part of the report.

use api::network::{DEGRADED, Settings, UNAVAILABLE};
use proto::raftsman_v1::NodeHealth;
use serde::Serialize;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Network {
    #[serde(flatten)]
    settings: Settings,
    /// How many nodes run the Pod network.
    nodes: usize,
    #[serde(skip)]
    pub on_host_network: Vec<String>,
    /// The reason and the message of a warning for each node with a network problem.
    #[serde(skip)]
    pub problems: Vec<(&'static str, String)>,
}

impl Network {
    /// `None` if the server did not send its settings.
    pub fn new(settings: &[u8], nodes: &[NodeHealth]) -> Option<Network> {
        let (on, off): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.pod_network);
        let failed = nodes.iter().filter(|node| !node.network_problem.is_empty());
        Some(Network {
            settings: serde_json::from_slice(settings).ok()?,
            nodes: on.len(),
            on_host_network: off.iter().map(|node| node.name.clone()).collect(),
            problems: failed.map(warning).collect(),
        })
    }

    /// Whether some nodes use the host's network although others, or the cluster's default, do not.
    pub fn is_mixed(&self) -> bool {
        (self.nodes > 0 || self.settings.pod_network) && !self.on_host_network.is_empty()
    }

    pub fn describe(&self) -> String {
        let Settings { pod_network, pod_cidr, service_cidr, .. } = self.settings;
        if !pod_network && self.nodes == 0 {
            return "off".to_owned();
        }
        let (default, all) = (if pod_network { "on" } else { "off" }, self.nodes + self.on_host_network.len());
        format!("{default} by default, used by {} of {all} nodes; Pods {pod_cidr}, Services {service_cidr}", self.nodes)
    }
}

fn warning(NodeHealth { name, conditions, network_problem, .. }: &NodeHealth) -> (&'static str, String) {
    if conditions.iter().any(|condition| condition == UNAVAILABLE) {
        return (UNAVAILABLE, format!("the Pod network of node {name} does not work: {network_problem}"));
    }
    (DEGRADED, format!("the network of node {name} is degraded: {network_problem}"))
}
