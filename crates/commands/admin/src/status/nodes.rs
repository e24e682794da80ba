//! The nodes in the report.

use api::{findings, node_health};
use proto::raftsman_v1::NodeHealth;
use serde::Serialize;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    pub name: String,
    pub ready: bool,
    pub unschedulable: bool,
    pub conditions: Vec<String>,
    pub version: String,
    health_problem: String,
    cordon_reason: String,
    cordon_start: String,
    temporary: bool,
    eviction_paused: bool,
    active_pods: Option<i64>,
    gpus: i64,
    used_gpus: Option<i64>,
    disabled_devices: Vec<String>,
    missing_devices: Vec<String>,
    recently_finished: i32,
    pub recently_failed: i32,
    #[serde(skip)]
    pub status: String,
    #[serde(skip)]
    pub cells: [String; 4],
}

impl From<NodeHealth> for Node {
    fn from(node: NodeHealth) -> Node {
        Node {
            status: findings::nodes::status(&node),
            cells: node_health::cells(&node),
            name: node.name,
            ready: node.ready == "True",
            unschedulable: node.unschedulable,
            conditions: node.conditions,
            version: node.version,
            health_problem: node.health_problem,
            cordon_reason: node.cordon_reason,
            cordon_start: node.cordon_start,
            temporary: node.temporary,
            eviction_paused: node.eviction_paused,
            active_pods: node.usage.map(|usage| usage.pods),
            gpus: node.gpus,
            used_gpus: node.usage.map(|usage| usage.gpus),
            disabled_devices: node.disabled_devices,
            missing_devices: node.missing_devices,
            recently_finished: node.recently_finished,
            recently_failed: node.recently_failed,
        }
    }
}

impl Node {
    pub fn needs_attention(&self) -> bool {
        let lists = [&self.conditions, &self.disabled_devices, &self.missing_devices];
        self.unschedulable || !self.cordon_start.is_empty() || lists.iter().any(|list| !list.is_empty())
    }
}
