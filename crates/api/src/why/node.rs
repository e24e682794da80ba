//! The conditions for which a node is tainted. The scheduler reports only "untolerated taint(s)", and tolerating these is no remedy.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::batch_v1::Job;
use proto::core_v1::Node;
use proto::raftsman_v1::JobExplanation;

use crate::cause::{CauseType, Diagnosis};
use crate::meta::Object;
use crate::selector::node::{any_term_matches, selector_matches};
use crate::{condition, maintenance, network, text};

/// Bytes of a node's name and message. With the scheduler's message and all counts, it must fit into `status.waiting`.
const QUOTE_MAX: usize = 270;
/// The cordons that an explanation lists.
const CORDONS_MAX: usize = 3;

/// A condition that keeps Pods off a node.
pub(super) struct Trouble {
    /// The type and the status of the condition.
    condition: (&'static str, &'static str),
    /// Follows a count in `status.waiting.message`.
    words: &'static str,
    pub cause: CauseType,
    pub next_step: &'static str,
}

pub(super) const TROUBLES: [Trouble; 7] = [
    Trouble {
        condition: ("Ready", "Unknown"),
        words: "node(s) are unreachable",
        cause: CauseType::NodeUnreachable,
        next_step: "Start the agents of the nodes that `raftsman node list` shows as NotReady.",
    },
    Trouble {
        condition: ("Ready", "False"),
        words: "node(s) are not ready",
        cause: CauseType::NodeNotReady,
        next_step: "Fix what the Ready condition in `kubectl describe nodes` reports.",
    },
    Trouble {
        condition: (crate::node_health::UNHEALTHY, "True"),
        words: "node(s) are unhealthy",
        cause: CauseType::NodeUnhealthy,
        next_step: "Fix what the agent or its health check reports; `raftsman node list` shows it for each node. The node \
                    then takes Pods again by itself.",
    },
    Trouble {
        condition: (network::UNAVAILABLE, "True"),
        words: "node(s) have no working Pod network",
        cause: CauseType::NetworkUnavailable,
        next_step: "Fix what the NetworkUnavailable condition reports; `raftsman node list` shows it for each node. The \
                    node then takes Pods again by itself. The agent of a node behind NAT needs --pod-network=false.",
    },
    Trouble {
        condition: ("DiskPressure", "True"),
        words: "node(s) have disk pressure",
        cause: CauseType::DiskPressure,
        next_step: "Free disk space on the nodes with DiskPressure (`kubectl describe nodes`), or lower their agents' \
                    --eviction-hard thresholds.",
    },
    Trouble {
        condition: ("MemoryPressure", "True"),
        words: "node(s) have memory pressure",
        cause: CauseType::MemoryPressure,
        next_step: "Free memory on the nodes with MemoryPressure (`kubectl describe nodes`), or give the Pod a memory \
                    request.",
    },
    Trouble {
        condition: ("PIDPressure", "True"),
        words: "node(s) have PID pressure",
        cause: CauseType::PIDPressure,
        next_step: "Stop processes on the nodes with PIDPressure (`kubectl describe nodes`).",
    },
];

/// For each trouble, the names of its nodes with their conditions' messages. A node counts only for its first. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct TroubledNodes(Arc<[BTreeMap<String, String>; TROUBLES.len()]>);

impl TroubledNodes {
    /// Records the change of a node from `old` to `new`. Returns whether that changes the quoted message.
    pub fn update(&mut self, old: Option<&Node>, new: Option<&Node>) -> bool {
        let (old, new) = (old.and_then(trouble), new.and_then(trouble));
        if old == new {
            return false;
        }
        let before = self.quote();
        let nodes = Arc::make_mut(&mut self.0);
        if let Some((at, name, _)) = old {
            nodes[at].remove(name);
        }
        if let Some((at, name, message)) = new {
            nodes[at].insert(name.to_owned(), message.to_owned());
        }
        self.quote() != before
    }

    /// Forgets the nodes whose names fail the test.
    pub fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        if !self.0.iter().flat_map(BTreeMap::keys).all(|name| keeps(name)) {
            Arc::make_mut(&mut self.0).iter_mut().for_each(|nodes| nodes.retain(|name, _| keeps(name)));
        }
    }

    /// Sentences to append to a scheduler's message, each with a leading space.
    pub fn describe(&self) -> String {
        let present = self.0.iter().zip(&TROUBLES).filter(|(nodes, _)| !nodes.is_empty());
        present.map(|(nodes, trouble)| format!(" {} {}.", nodes.len(), trouble.words)).chain(self.quote()).collect()
    }

    /// Adds what is wrong with the nodes, if the scheduler blames taints. It sees nothing else of their conditions.
    pub fn explain(&self, mut why: Diagnosis) -> Diagnosis {
        if why.has(CauseType::UntoleratedTaint) {
            let present = self.0.iter().zip(&TROUBLES).filter(|(nodes, _)| !nodes.is_empty());
            why.causes.extend(present.map(|(nodes, trouble)| trouble.cause.counted(nodes.len())));
            why.message += &self.describe();
        }
        why
    }

    /// What one of the nodes reports. An unreachable node reports nothing.
    fn quote(&self) -> Option<String> {
        let mut reporting = self.0.iter().zip(&TROUBLES).filter(|(_, trouble)| trouble.condition.1 != "Unknown");
        let (name, message) = reporting.find_map(|(nodes, _)| nodes.iter().find(|(_, message)| !message.is_empty()))?;
        Some(format!(" Node {}.", quote(name, message)))
    }
}

/// Whether the Job's node selector and affinity allow the node. The state of other nodes does not explain its wait.
pub fn selects(job: &Job, node: &Node) -> bool {
    let Some(pod) = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref()) else { return true };
    let affinity = pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    selector_matches(&pod.node_selector, &node.meta().labels)
        && required.is_none_or(|it| any_term_matches(&it.node_selector_terms, node.name(), &node.meta().labels))
}

fn quote(node: &str, message: &str) -> String {
    text::line(&format!("{node} reports: {}", message.trim_end_matches('.')), QUOTE_MAX)
}

/// The position in [`TROUBLES`], the node's name and the condition's message.
fn trouble(node: &Node) -> Option<(usize, &str, &str)> {
    let conditions = &node.status.as_ref()?.conditions;
    TROUBLES.iter().enumerate().find_map(|(at, Trouble { condition: (kind, status), .. })| {
        let found = condition::find(conditions, kind).filter(|found| found.status == *status)?;
        Some((at, node.name(), found.message.as_str()))
    })
}

/// Mentions the first network problem of these nodes, on which Pods of the Job run or have failed.
pub fn add_network_problem(explained: &mut JobExplanation, mut nodes: impl Iterator<Item = Node>) {
    let Some(quote) = nodes.find_map(|node| Some(quote(node.name(), &network::problem(&node)?.message))) else {
        return;
    };
    let step = format!("{} If the Job uses the network, note that its node {quote}.", explained.next_step);
    explained.next_step = step.trim_start().to_owned();
}

/// Reports that Pods of the Job are not being replaced, if eviction is paused on one of their nodes.
pub fn add_eviction_pause(explained: &mut JobExplanation, mut nodes: impl Iterator<Item = Node>) {
    let describe = |node: Node| Some(format!("node {}: {}", node.name(), maintenance::eviction_pause(&node)?));
    let Some(pause) = nodes.find_map(describe) else { return };
    let pause = text::line(&pause, 2 * QUOTE_MAX);
    if explained.reason == super::reason::NODE_UNREACHABLE {
        explained.next_step = format!("Its Pods stay on {pause}.");
    } else {
        explained.notes.push(pause);
    }
}

/// Names the cordoned nodes, with reasons and start times, if cordons keep the Job waiting.
pub fn add_cordons<I: Iterator<Item = Node>>(explained: &mut JobExplanation, nodes: impl FnOnce() -> I) {
    if !explained.causes.iter().any(|cause| cause.r#type == CauseType::Cordoned.word()) {
        return;
    }
    let note = |node: Node| {
        let rule = maintenance::cordon_start(&node)
            .map_or("", |_| "; a Job starts there only if its --timeout and grace period end before then");
        Some(format!("node {} is {}{rule}", node.name(), maintenance::describe_cordon(&node)?))
    };
    explained.notes.extend(nodes().filter_map(note).take(CORDONS_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, (kind, status): (&str, &str), message: &str) -> Node {
        let conditions = serde_json::json!([{"type": kind, "status": status, "message": message}]);
        let node = serde_json::json!({"metadata": {"name": name}, "status": {"conditions": conditions}});
        proto::json::decode::<Node>(node.to_string().as_bytes()).unwrap().value
    }

    #[test]
    fn every_condition_that_an_agent_reports_is_quoted_while_it_holds() {
        for Trouble { condition, words, .. } in &TROUBLES[1..] {
            let (mut nodes, troubled) = (TroubledNodes::default(), node("n1", *condition, "it is\nbroken"));
            assert!(nodes.update(None, Some(&troubled)));
            assert_eq!(nodes.describe(), format!(" 1 {words}. Node n1 reports: it is broken."));
            assert!(nodes.update(Some(&troubled), None));
            assert_eq!(nodes.describe(), "");
        }
    }

    #[test]
    fn the_longest_description_fits_into_the_status() {
        let mut nodes = TroubledNodes::default();
        for trouble in &TROUBLES {
            nodes.update(None, Some(&node(&"n".repeat(253), trouble.condition, &"x".repeat(5000))));
        }
        let more_digits = 4 * TROUBLES.len();
        assert!(super::super::pod::WAIT_MESSAGE_MAX + nodes.describe().len() + more_digits <= 1024);
    }

    #[test]
    fn only_nodes_that_the_job_selects_are_quoted() {
        let job = br#"{"spec": {"template": {"spec": {"nodeSelector": {"rack": "b"}}}}}"#;
        let job = proto::json::decode::<Job>(job).unwrap().value;
        let mut all = ["a", "b"].map(|name| node(name, (crate::node_health::UNHEALTHY, "True"), "no mount"));
        all[1].metadata.get_or_insert_default().labels.insert("rack".into(), "b".into());
        let mut nodes = TroubledNodes::default();
        for node in &all {
            nodes.update(None, Some(node));
        }
        nodes.retain(|name| all.iter().any(|node| node.name() == name && selects(&job, node)));
        assert_eq!(nodes.describe(), " 1 node(s) are unhealthy. Node b reports: no mount.");
    }
}
