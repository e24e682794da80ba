//! The Pod network's part of the report.

use api::network::Settings;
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
    all_nodes: usize,
}

impl Network {
    /// `None` if the server did not send its settings.
    pub fn new(settings: &[u8], nodes: &[NodeHealth]) -> Option<Network> {
        Some(Network {
            settings: serde_json::from_slice(settings).ok()?,
            nodes: nodes.iter().filter(|node| node.pod_network).count(),
            all_nodes: nodes.len(),
        })
    }

    pub fn describe(&self) -> String {
        let Settings { pod_network, pod_cidr, service_cidr, .. } = self.settings;
        if !pod_network && self.nodes == 0 {
            return "off".to_owned();
        }
        let default = if pod_network { "on" } else { "off" };
        let all = self.all_nodes;
        format!("{default} by default, used by {} of {all} nodes; Pods {pod_cidr}, Services {service_cidr}", self.nodes)
    }
}
