//! Why a Pod can be placed nowhere, as one line in Kubernetes' words:
//! `0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint(s).`

use std::collections::BTreeMap;

use crate::class::Class;
use crate::cluster::{Cluster, NodeIndex};
use crate::filter;

/// Counts each reason over all nodes. A node short of several resources counts for each of them, so the figures may
/// add up to more than there are nodes. `objection` gives the reason for a node that has room.
pub fn explain(class: &Class, cluster: &Cluster, objection: impl Fn(NodeIndex) -> Option<filter::Reason>) -> String {
    let nodes = cluster.offers().count();
    if nodes == 0 {
        return "no nodes available to schedule pods".to_owned();
    }
    let mut counts: BTreeMap<filter::Reason, usize> = BTreeMap::new();
    for (index, node, offer) in cluster.offers() {
        let mut reasons = filter::reasons(class, node, offer);
        if reasons.is_empty() {
            reasons.extend(objection(index));
        }
        for reason in reasons {
            *counts.entry(reason).or_default() += 1;
        }
    }
    let mut lines: Vec<String> = counts.into_iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    // Kubernetes sorts the finished texts, counts and all.
    lines.sort();
    format!("0/{nodes} nodes are available: {}.", lines.join(", "))
}

/// The message for a problem that has nothing to do with any one node.
pub fn everywhere(problem: &str, cluster: &Cluster) -> String {
    format!("0/{} nodes are available: {problem}.", cluster.offers().count())
}
