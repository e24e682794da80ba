//! Keeps a Pod off the nodes and devices that its Job avoids, as long as waiting for others can succeed.

use std::collections::BTreeMap;

use api::cause::CauseType;
use api::time::Instant;

use crate::model::node::NodeState;
use crate::model::pod::SeenPod;
use crate::model::resources::Resources;
use crate::placement::diagnosis;
use crate::placement::filter::{self, Reason};
use crate::placement::volume_needs::VolumeNeeds;
use crate::state::cluster::{Cluster, NodeIndex};

pub const REASON: Reason = Reason::new(CauseType::AvoidedNode, "node(s) were avoided after failures of this job");

/// What a Pod must not use now.
#[derive(Debug, Default)]
pub struct Exclusions {
    nodes: Vec<NodeIndex>,
    has_devices: bool,
    /// How many of its exclusions do not apply, because nothing else could fit it. Its devices count as one.
    pub dropped: usize,
}

impl Exclusions {
    /// All that the Pod excludes. If it cannot do without them, it gets back its suspect nodes, then its devices, then the rest.
    pub fn of(pod: &SeenPod, volumes: &VolumeNeeds<'_>, cluster: &Cluster, start: Instant) -> Exclusions {
        let Some(avoided) = pod.class.avoided.as_ref().filter(|_| pod.class.excludes_nodes()) else {
            return Exclusions::default();
        };
        let empty = EmptyCluster { pod, volumes, cluster, start };
        // Pods that never fit together run in waves.
        let together = usize::try_from(avoided.together).unwrap_or(1);
        let count = if together > 1 && empty.fits(together, &Exclusions::default()) { together } else { 1 };

        let all = Vec::from_iter(api::avoidance::excluded(avoided).filter_map(|name| cluster.index_of(name)));
        let broken = Vec::from_iter(avoided.broken.iter().filter_map(|name| cluster.index_of(name)));
        let has_devices = !avoided.devices.is_empty();
        let wanted = all.len() + usize::from(has_devices);
        let only = |nodes: &[NodeIndex], has_devices: bool| {
            let dropped = wanted - nodes.len() - usize::from(has_devices);
            Exclusions { nodes: nodes.to_vec(), has_devices, dropped }
        };
        let without_devices = has_devices.then(|| only(&broken, false));
        let mut choices = [only(&all, has_devices), only(&broken, has_devices)].into_iter().chain(without_devices);
        choices.find(|choice| empty.fits(count, choice)).unwrap_or_else(|| only(&[], false))
    }

    /// Whether they keep the Pod off the node even when that is empty.
    pub fn closes(&self, pod: &SeenPod, index: NodeIndex, cluster: &Cluster) -> bool {
        self.nodes.contains(&index) || self.device_room(pod, cluster.node(index), &Resources::default()) == 0
    }

    /// Whether they keep the Pod off the node beside the Pods that it has.
    pub fn refuses(&self, pod: &SeenPod, index: NodeIndex, cluster: &Cluster) -> bool {
        let node = cluster.node(index);
        self.nodes.contains(&index) || self.device_room(pod, node, &node.load.requested) == 0
    }

    /// How many such Pods the node's other devices take beside `taken`. Only the agent knows which devices are free, so the
    /// excluded ones are assumed to be: a broken device is rarely in use for long.
    fn device_room(&self, pod: &SeenPod, node: &NodeState, taken: &Resources) -> usize {
        let avoided = pod.class.avoided.as_ref().filter(|_| self.has_devices);
        let Some((avoided, offer)) = avoided.zip(node.offer.as_ref()) else { return usize::MAX };
        let mut kinds: BTreeMap<&str, i128> = BTreeMap::new();
        for device in &avoided.devices {
            if device.node == node.name && !offer.withdrawn_devices.contains(&device.name) {
                *kinds.entry(api::devices::kind(&device.name)).or_default() += 1;
            }
        }
        let copies = kinds.into_iter().filter_map(|(kind, excluded)| {
            let free = offer.allocatable.named(kind) - taken.named(kind) - excluded;
            free.checked_div(pod.class.requested.named(kind))
        });
        copies.min().map_or(usize::MAX, |copies| usize::try_from(copies).unwrap_or(0))
    }
}

/// The nodes as a Pod would find them at `start` if they had no Pods.
struct EmptyCluster<'a> {
    pod: &'a SeenPod,
    volumes: &'a VolumeNeeds<'a>,
    cluster: &'a Cluster,
    start: Instant,
}

#[derive(Default)]
struct Domain {
    nodes: Vec<NodeIndex>,
    /// The sum of what each takes alone, without its excluded devices.
    room: usize,
}

impl EmptyCluster<'_> {
    /// Whether one topology domain takes `count` such Pods.
    fn fits(&self, count: usize, without: &Exclusions) -> bool {
        let EmptyCluster { pod, volumes, cluster, start } = *self;
        let key = pod.gang.as_ref().map(|gang| &gang.topology_key).filter(|key| !key.is_empty());
        let mut domains: BTreeMap<Option<&String>, Domain> = BTreeMap::new();
        for (index, node, offer) in cluster.offers() {
            let label = key.and_then(|key| offer.labels.get(key));
            if label.is_some() != key.is_some()
                || without.closes(pod, index, cluster)
                || filter::outlasts(pod, node, start)
                || filter::admits(&pod.class, &node.name, offer).is_err()
                || volumes.objection(index, &node.name, offer).is_some()
            {
                continue;
            }
            let device_room = without.device_room(pod, node, &Resources::default());
            let room = diagnosis::capacity(pod, &[index], cluster).min(device_room);
            if room >= count {
                return true;
            }
            let domain = domains.entry(label).or_default();
            domain.nodes.push(index);
            domain.room += room;
        }
        domains.values().any(|domain| domain.room >= count && diagnosis::capacity(pod, &domain.nodes, cluster) >= count)
    }
}
