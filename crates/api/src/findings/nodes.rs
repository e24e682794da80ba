//! The findings about nodes.

use std::collections::BTreeMap;

use proto::BASELINE_RELEASE;
use proto::raftsman_v1::{ClusterStatus, NodeHealth};

use super::{Finding, Kind, NAMES_MAX, Subject, names};
use crate::node_health::{self, UNHEALTHY};
use crate::{maintenance, network, relocation, text};

/// Bytes of a node's own text in a message.
const DETAIL_MAX: usize = 512;

/// What is wrong with one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    /// Its word in a STATUS column, unless the node's readiness or its notes show it.
    pub label: Option<String>,
    detail: String,
}

/// The problems of one node. For a node that is not ready, they include what it last reported.
pub fn problems(node: &NodeHealth) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut add = |kind, label: Option<&str>, detail: &str| {
        let label = label.map(|label| text::line(label, DETAIL_MAX));
        problems.push(Problem { kind, label, detail: text::line(detail, DETAIL_MAX) });
    };
    if !is_ready(node) {
        add(Kind::NodeNotReady, None, "");
    }
    if node.eviction_paused {
        add(Kind::EvictionPaused, None, "");
    }
    if node.agent_outdated {
        add(Kind::AgentOutdated, Some("AgentOutdated"), &node.version);
    }
    let has_no_network = node.conditions.iter().any(|condition| condition == network::UNAVAILABLE);
    for condition in &node.conditions {
        let label = Some(condition.as_str());
        match condition.as_str() {
            maintenance::EVICTION_PAUSED => {}
            network::DEGRADED if has_no_network => {}
            network::DEGRADED => add(Kind::NetworkDegraded, label, &node.network_problem),
            network::UNAVAILABLE => add(Kind::NetworkUnavailable, label, &node.network_problem),
            UNHEALTHY => add(Kind::NodeUnhealthy, label, &node.health_problem),
            relocation::RATE_LIMITED => add(Kind::RegistryRateLimited, None, &node.registry_problem),
            "DiskPressure" | "MemoryPressure" | "PIDPressure" => add(Kind::NodePressure, label, condition),
            _ => add(Kind::NodeCondition, label, condition),
        }
    }
    if !node.missing_devices.is_empty() {
        add(Kind::DeviceMissing, None, &node.missing_devices.join(", "));
    }
    if node_health::is_failing(node.recently_failed, node.recently_finished) {
        add(Kind::NodeFailingPods, None, &format!("{} of {}", node.recently_failed, node.recently_finished));
    }
    problems
}

/// The STATUS column, such as `Ready,SchedulingDisabled,NetworkUnavailable`.
pub fn status(node: &NodeHealth) -> String {
    let mut words = vec![if is_ready(node) { "Ready" } else { "NotReady" }.to_owned()];
    words.extend(node.unschedulable.then(|| "SchedulingDisabled".to_owned()));
    words.extend(problems(node).into_iter().filter_map(|problem| problem.label));
    words.join(",")
}

fn is_ready(node: &NodeHealth) -> bool {
    node.ready == "True"
}

struct Affected<'a> {
    node: &'a str,
    detail: String,
}

impl Affected<'_> {
    fn subject(&self) -> Subject {
        Subject::Node(self.node.to_owned())
    }

    fn describe(&self) -> String {
        if self.detail.is_empty() { self.node.to_owned() } else { format!("{} ({})", self.node, self.detail) }
    }
}

pub(super) fn findings(nodes: &[NodeHealth]) -> Vec<Finding> {
    let mut by_kind: BTreeMap<Kind, Vec<Affected<'_>>> = BTreeMap::new();
    for node in nodes {
        for Problem { kind, detail, .. } in problems(node) {
            // A failed setup of the network can be why the node is not ready. Its other reports are out of date.
            if is_ready(node) || matches!(kind, Kind::NodeNotReady | Kind::EvictionPaused | Kind::NetworkUnavailable) {
                by_kind.entry(kind).or_default().push(Affected { node: &node.name, detail });
            }
        }
    }
    // If Pods fail on every node, the Jobs are the likelier cause.
    let ready = nodes.iter().filter(|node| is_ready(node)).count();
    by_kind.retain(|kind, affected| *kind != Kind::NodeFailingPods || affected.len() < ready);
    by_kind.into_iter().flat_map(|(kind, affected)| describe(kind, affected)).collect()
}

fn describe(kind: Kind, affected: Vec<Affected<'_>>) -> Vec<Finding> {
    let heading = match kind {
        Kind::NetworkUnavailable | Kind::NetworkDegraded => return describe_networks(kind, &affected),
        Kind::AgentOutdated => {
            &format!("nodes that get no new Pods until their agent is upgraded to {BASELINE_RELEASE} or later")
        }
        Kind::NodeNotReady => "nodes that are not ready",
        Kind::EvictionPaused => {
            "Pods are not replaced, because most nodes were lost together; restore these nodes, or `kubectl delete node` \
             those that are gone for good"
        }
        Kind::NodePressure => "nodes that are short of resources",
        Kind::NodeUnhealthy => "unhealthy nodes",
        Kind::DeviceMissing => "nodes with missing devices",
        Kind::NodeFailingPods => "nodes on which nearly all recent Pods failed",
        Kind::RegistryRateLimited => "nodes that cannot pull some images",
        _ => "nodes with other conditions",
    };
    let message = format!("{heading}: {}", names(affected.iter().map(Affected::describe).collect()));
    vec![Finding::new(kind, message).about(affected.iter().map(Affected::subject))]
}

/// These details contain long advice, so the first nodes get a finding each.
fn describe_networks(kind: Kind, affected: &[Affected<'_>]) -> Vec<Finding> {
    let (first, rest) = affected.split_at(affected.len().min(NAMES_MAX));
    let mut findings = Vec::new();
    for one in first {
        let Affected { node, detail } = one;
        let message = match kind {
            Kind::NetworkUnavailable => format!("the Pod network of node {node} does not work: {detail}"),
            _ => format!("the network of node {node} is degraded: {detail}"),
        };
        findings.push(Finding::new(kind, message).about([one.subject()]));
    }
    if !rest.is_empty() {
        let nodes = names(rest.iter().map(|one| one.node.to_owned()).collect());
        let message = format!("more nodes with {}: {nodes}; see `raftsman node list`", kind.name());
        findings.push(Finding::new(kind, message).about(rest.iter().map(Affected::subject)));
    }
    findings
}

/// The nodes that use the host's network although others, or the cluster's default, do not.
pub(super) fn mixed_network_modes(cluster: &ClusterStatus) -> Option<Finding> {
    let settings: network::Settings = serde_json::from_slice(&cluster.network_settings).ok()?;
    let on_host = Vec::from_iter(cluster.nodes.iter().filter(|node| !node.pod_network).map(|node| node.name.clone()));
    if on_host.is_empty() || (on_host.len() == cluster.nodes.len() && !settings.pod_network) {
        return None;
    }
    let message = format!(
        "nodes without the Pod network: {}; NetworkPolicy does not apply to their Pods, which cannot reach Pod addresses or \
         cluster IPs",
        names(on_host.clone())
    );
    Some(Finding::new(Kind::MixedNetworkModes, message).about(on_host.into_iter().map(Subject::Node)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, conditions: &[&str]) -> NodeHealth {
        let conditions = conditions.iter().map(ToString::to_string).collect();
        NodeHealth { name: name.into(), ready: "True".into(), conditions, ..NodeHealth::default() }
    }

    fn kinds(nodes: &[NodeHealth]) -> Vec<Kind> {
        findings(nodes).iter().map(|finding| finding.kind).collect()
    }

    #[test]
    fn the_status_column_and_the_findings_agree() {
        for (conditions, column, kind) in [
            (&[network::UNAVAILABLE, network::DEGRADED][..], "Ready,NetworkUnavailable", Kind::NetworkUnavailable),
            (&[network::DEGRADED], "Ready,NetworkDegraded", Kind::NetworkDegraded),
            (&[UNHEALTHY], "Ready,Unhealthy", Kind::NodeUnhealthy),
            (&["DiskPressure", "PIDPressure"], "Ready,DiskPressure,PIDPressure", Kind::NodePressure),
            (&[relocation::RATE_LIMITED], "Ready", Kind::RegistryRateLimited),
            (&["Odd\x1b"], "Ready,Odd\\x1b", Kind::NodeCondition),
        ] {
            let node = node("n", conditions);
            assert_eq!(status(&node), column);
            assert_eq!(kinds(&[node]), [kind]);
        }
    }

    #[test]
    fn an_outdated_agent_is_named_with_its_release_and_the_way_out() {
        let node = NodeHealth { agent_outdated: true, version: "v1.36.0+raftsman.0.4.0".into(), ..node("n", &[]) };
        assert_eq!(status(&node), "Ready,AgentOutdated");
        let message =
            "nodes that get no new Pods until their agent is upgraded to 0.5.0 or later: n (v1.36.0+raftsman.0.4.0)";
        assert_eq!(findings(&[node])[0].message, message);
    }

    #[test]
    fn thousands_of_nodes_make_a_few_findings_that_omit_none() {
        let nodes = Vec::from_iter((0..2000).map(|index| node(&format!("n{index}"), &[network::UNAVAILABLE])));
        let subjects = Vec::from_iter(findings(&nodes).iter().map(|finding| finding.subjects.len()));
        assert_eq!(subjects, [1, 1, 1, 1, 1, 1995]);
    }

    #[test]
    fn a_node_is_blamed_only_if_nearly_everything_fails_there_but_not_everywhere() {
        let failed =
            |recently_failed, recently_finished| NodeHealth { recently_failed, recently_finished, ..node("n", &[]) };
        assert!(findings(&[failed(19, 20), failed(0, 0)])[0].message.ends_with(": n (19 of 20)"));
        assert_eq!(kinds(&[failed(4, 4), failed(10, 20), failed(0, 0)]), []);
        assert_eq!(kinds(&[failed(20, 20), failed(20, 20)]), []);
    }

    #[test]
    fn maintenance_is_shown_and_only_a_pause_is_a_warning() {
        let node = NodeHealth {
            cordon_reason: "disks".into(),
            cordon_start: "2027-01-04T08:00:00Z".into(),
            temporary: true,
            eviction_paused: true,
            ..NodeHealth::default()
        };
        let notes = "cordoned from 2027-01-04T08:00:00Z: disks; eviction paused; temporary";
        assert_eq!(node_health::cells(&node), ["?", "-", "-", notes]);
        assert_eq!(kinds(&[node]), [Kind::EvictionPaused, Kind::NodeNotReady]);
    }
}
