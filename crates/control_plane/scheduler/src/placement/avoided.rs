//! Keeps a Pod off the nodes on which its Job has failed, as long as waiting for another node can succeed.

use std::collections::BTreeMap;

use api::cause::CauseType;
use api::time::Instant;

use crate::model::pod::SeenPod;
use crate::placement::diagnosis;
use crate::placement::filter::{self, Reason};
use crate::placement::volume_needs::VolumeNeeds;
use crate::state::cluster::{Cluster, NodeIndex};

pub const REASON: Reason = Reason::new(CauseType::AvoidedNode, "node(s) were avoided after failures of this job");

/// The nodes that the Pod must not use now: all that it excludes, or else the broken ones, or else none.
pub fn nodes(pod: &SeenPod, volumes: &VolumeNeeds<'_>, cluster: &Cluster, start: Instant) -> Vec<NodeIndex> {
    let Some(avoided) = pod.class.avoided.as_ref().filter(|_| pod.class.excludes_nodes()) else { return Vec::new() };
    let closing = Vec::from_iter(cluster.offers().filter(|it| filter::outlasts(pod, it.1, start)).map(|it| it.0));
    let fits = |count, without: &[NodeIndex]| could_fit(pod, count, &[without, &closing].concat(), volumes, cluster);
    // Pods that never fit together run in waves.
    let count = usize::try_from(avoided.together).ok().filter(|count| *count > 1 && fits(*count, &[])).unwrap_or(1);
    let all = Vec::from_iter(api::avoidance::excluded(avoided).filter_map(|name| cluster.index_of(name)));
    let broken = Vec::from_iter(avoided.broken.iter().filter_map(|name| cluster.index_of(name)));
    [all, broken].into_iter().find(|nodes| fits(count, nodes)).unwrap_or_default()
}

/// Whether the other nodes of one topology domain would take `count` such Pods if they were empty.
fn could_fit(pod: &SeenPod, count: usize, without: &[NodeIndex], volumes: &VolumeNeeds<'_>, cluster: &Cluster) -> bool {
    let key = pod.gang.as_ref().map(|gang| &gang.topology_key).filter(|key| !key.is_empty());
    let mut domains: BTreeMap<Option<&String>, Vec<NodeIndex>> = BTreeMap::new();
    for (index, node, offer) in cluster.offers().filter(|(index, ..)| !without.contains(index)) {
        let domain = key.and_then(|key| offer.labels.get(key));
        if domain.is_some() != key.is_some()
            || filter::admits(&pod.class, &node.name, offer).is_err()
            || volumes.objection(index, &node.name, offer).is_some()
        {
            continue;
        }
        if diagnosis::capacity(pod, &[index], cluster) >= count {
            return true;
        }
        domains.entry(domain).or_default().push(index);
    }
    domains.values().any(|nodes| diagnosis::capacity(pod, nodes, cluster) >= count)
}
