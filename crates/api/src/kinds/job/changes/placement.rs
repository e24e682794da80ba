//! The changes to where a Job runs.

use proto::batch_v1::Job;
use proto::core_v1::{NodeSelectorRequirement, NodeSelectorTerm, PodSpec};
use proto::raftsman_v1::JobChanges;

use crate::queue::QUEUE_LABEL;

/// Returns the entries for `status.changes`.
pub(super) fn apply(job: &mut Job, changes: &JobChanges) -> Vec<String> {
    let mut entries = Vec::new();
    if !changes.queue.is_empty() {
        job.metadata.get_or_insert_default().labels.insert(QUEUE_LABEL.to_owned(), changes.queue.clone());
        entries.push(format!("queue={}", changes.queue));
    }
    for node in &changes.avoid_nodes {
        exclude(job.spec.get_or_insert_default().template.get_or_insert_default().spec.get_or_insert_default(), node);
        entries.push(format!("avoid-node={node}"));
    }
    entries
}

fn exclude(pod: &mut PodSpec, node: &str) {
    let affinity = pod.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    let required = affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default();
    let terms = &mut required.node_selector_terms;
    let other =
        NodeSelectorRequirement { key: "metadata.name".into(), operator: "NotIn".into(), values: vec![node.into()] };
    if terms.is_empty() {
        terms.push(NodeSelectorTerm { match_fields: vec![other.clone()], ..Default::default() });
    }
    // An empty term matches no node, and must not begin to.
    for term in
        terms.iter_mut().filter(|term| **term != NodeSelectorTerm::default() && !term.match_fields.contains(&other))
    {
        term.match_fields.push(other.clone());
    }
}
