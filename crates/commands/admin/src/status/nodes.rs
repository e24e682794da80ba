//! The nodes in the report, and the warnings about them.

use api::node_health::{self, UNHEALTHY};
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
    pub cells: [String; 4],
}

impl From<NodeHealth> for Node {
    fn from(node: NodeHealth) -> Node {
        Node {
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

    fn is_failing(&self) -> bool {
        node_health::is_failing(self.recently_failed, self.recently_finished)
    }
}

/// The reason, the text and the affected nodes of each warning.
pub fn warnings(nodes: &[Node]) -> impl Iterator<Item = (&'static str, &'static str, Vec<String>)> + use<> {
    let named =
        |wanted: fn(&Node) -> bool| nodes.iter().filter(|it| wanted(it)).map(|it| it.name.clone()).collect::<Vec<_>>();
    let ready = || nodes.iter().filter(|node| node.ready);
    let detailed = |detail: &dyn Fn(&Node) -> Option<String>| -> Vec<String> {
        ready().filter_map(|node| Some(format!("{} ({})", node.name, api::text::line(&detail(node)?, 300)))).collect()
    };
    let is_pressure =
        |it: &String| !it.starts_with("Network") && it != UNHEALTHY && it != api::maintenance::EVICTION_PAUSED;
    let pressed = detailed(&|it| it.conditions.iter().any(is_pressure).then(|| it.conditions.join(", ")));
    let unhealthy = detailed(&|it| it.conditions.iter().any(|one| one == UNHEALTHY).then(|| it.health_problem.clone()));
    let missing = detailed(&|it| (!it.missing_devices.is_empty()).then(|| it.missing_devices.join(", ")));
    // If Pods fail on every node, the Jobs are the likelier cause.
    let any_works = ready().any(|node| !node.is_failing());
    let failing = detailed(&|it| {
        (any_works && it.is_failing()).then(|| format!("{} of {}", it.recently_failed, it.recently_finished))
    });
    let paused = "Pods are not replaced, because most nodes were lost together; restore these nodes, or `kubectl delete node` \
                  those that are gone for good";
    let all = [
        ("NodeNotReady", "nodes that are not ready", named(|node| !node.ready)),
        ("EvictionPaused", paused, named(|node| node.eviction_paused)),
        ("NodePressure", "nodes that are short of resources", pressed),
        ("NodeUnhealthy", "unhealthy nodes", unhealthy),
        ("DeviceMissing", "nodes with missing devices", missing),
        ("NodeFailingPods", "nodes on which nearly all recent Pods failed", failing),
    ];
    all.into_iter().filter(|(.., nodes)| !nodes.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warned(counts: &[(i32, i32)]) -> Vec<String> {
        let node = |&(recently_failed, recently_finished): &(i32, i32)| {
            let (name, ready) = ("n".into(), "True".into());
            Node::from(NodeHealth { name, ready, recently_finished, recently_failed, ..NodeHealth::default() })
        };
        warnings(&counts.iter().map(node).collect::<Vec<_>>()).flat_map(|(.., nodes)| nodes).collect()
    }

    #[test]
    fn a_node_is_blamed_only_if_nearly_everything_fails_there_but_not_everywhere() {
        assert_eq!(warned(&[(19, 20), (0, 0)]), ["n (19 of 20)"]);
        assert!(warned(&[(4, 4), (10, 20), (0, 0)]).is_empty());
        assert!(warned(&[(20, 20), (20, 20)]).is_empty());
    }

    #[test]
    fn maintenance_is_shown_and_only_a_pause_is_a_warning() {
        let node = Node::from(NodeHealth {
            cordon_reason: "disks".into(),
            cordon_start: "2027-01-04T08:00:00Z".into(),
            temporary: true,
            eviction_paused: true,
            ..NodeHealth::default()
        });
        assert_eq!(
            node.cells,
            ["?", "-", "-", "cordoned from 2027-01-04T08:00:00Z: disks; eviction paused; temporary"]
        );
        assert_eq!(
            warnings(&[node]).map(|(reason, ..)| reason).collect::<Vec<_>>(),
            ["NodeNotReady", "EvictionPaused"]
        );
    }
}
