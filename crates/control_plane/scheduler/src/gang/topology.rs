//! The sets of nodes of which a gang must stay within one.

use std::collections::BTreeMap;

use api::volumes::{self, Sharing};

use super::quorum::Quorum;
use crate::model::rule::Demand;
use crate::placement::filter;
use crate::state::cluster::{Cluster, NodeIndex};
use crate::state::pending::WaitingPod;

/// `None` if the gang may use any nodes. The domain in which it holds room comes first, and then those with the fewest nodes
/// that have room, so that large domains stay free for large gangs.
///
/// Besides the gang's topology key, this covers what would tie all Pods to the place of the first: their affinity to each
/// other, and a shared ReadWriteOnce claim. Otherwise, the first Pod could choose a place without room for the rest.
pub fn domains(cluster: &Cluster, quorum: &Quorum) -> Option<Vec<Vec<NodeIndex>>> {
    let head = quorum.pods.first()?;
    let mut keys: Vec<&str> = Vec::from_iter((!quorum.topology_key.is_empty()).then_some(&*quorum.topology_key));
    let is_tied = quorum.count > 1 && quorum.bound == 0;
    if is_tied {
        keys.extend(affinity_keys(cluster, head, &quorum.pods));
    }
    let is_one_node = is_tied && shares_exclusive_claim(cluster, head, &quorum.pods);
    if keys.is_empty() && !is_one_node {
        return None;
    }
    let pinned = pinned_value(cluster, quorum);
    let mut domains: BTreeMap<Vec<&str>, Vec<NodeIndex>> = BTreeMap::new();
    for (index, node, offer) in cluster.offers() {
        let values = keys.iter().map(|key| offer.labels.get(*key).map(String::as_str));
        let Some(mut values) = values.collect::<Option<Vec<&str>>>() else { continue };
        if pinned.is_none() || pinned == values.first().copied() {
            values.extend(is_one_node.then_some(node.name.as_str()));
            domains.entry(values).or_default().push(index);
        }
    }
    let held = cluster.nomination(&head.uid).map(|(node, _)| node);
    let mut domains: Vec<Vec<NodeIndex>> = domains.into_values().collect();
    domains.sort_by_cached_key(|nodes| {
        let open = nodes.iter().filter(|node| filter::with_room(&head.class, cluster.node(**node)).is_some());
        (!held.is_some_and(|held| nodes.contains(&held)), open.count())
    });
    Some(domains)
}

/// The value of the topology key on the nodes of the gang's running Pods.
fn pinned_value<'c>(cluster: &'c Cluster, quorum: &Quorum) -> Option<&'c str> {
    let mut running = cluster.gang_members(&quorum.key).filter(|member| !member.pod.marks.leaving);
    running
        .find_map(|member| cluster.node(member.node).offer.as_ref()?.labels.get(&quorum.topology_key))
        .map(String::as_str)
}

/// The topology keys of the required affinity that all Pods have, if no placed Pod satisfies it yet.
fn affinity_keys<'p>(cluster: &Cluster, head: &'p WaitingPod, pods: &[WaitingPod]) -> Vec<&'p str> {
    let mutual = head.class.rules.iter().filter(|rule| {
        rule.demand == Demand::Near
            && head.concerns.contains(&rule.id)
            && cluster.census().entry(rule).is_some_and(|entry| entry.about.is_empty())
            && pods.iter().all(|pod| {
                pod.class.rules.iter().any(|own| own.demand == Demand::Near && own.topology_keys == rule.topology_keys)
            })
    });
    mutual.flat_map(|rule| &rule.topology_keys).map(String::as_str).collect()
}

fn shares_exclusive_claim(cluster: &Cluster, head: &WaitingPod, pods: &[WaitingPod]) -> bool {
    head.class.claims.iter().any(|used| {
        cluster.storage().claim(&used.key).is_some_and(|claim| volumes::sharing(claim) != Sharing::ManyNodes)
            && pods.iter().all(|pod| pod.class.claims.contains(used))
    })
}
