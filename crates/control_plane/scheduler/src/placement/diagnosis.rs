//! Why a Pod fits no node, in Kubernetes' words:
//! `0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint(s).`

use std::collections::{BTreeMap, HashSet};

use api::cause::{CauseType, Diagnosis};
use api::{devices, node_health, text};

use crate::model::class::Class;
use crate::model::node::{NodeState, Offer};
use crate::model::pod::SeenPod;
use crate::model::resources::Resources;
use crate::placement::{backfill, filter};
use crate::state::cluster::{Cluster, NodeIndex};

/// Counts each reason over all nodes. A node that is short of several resources counts for each of them. `objection`
/// gives the reason for a node that has room. Returns `None` if some node fits.
pub fn explain(
    class: &Class,
    cluster: &Cluster,
    objection: impl Fn(NodeIndex) -> Option<filter::Reason>,
) -> Option<Diagnosis> {
    let nodes = cluster.offers().count();
    if nodes == 0 {
        return Some(Diagnosis::new("no nodes available to schedule pods", CauseType::NoNodes));
    }
    let mut counts: BTreeMap<filter::Reason, usize> = BTreeMap::new();
    for (index, node, offer) in cluster.offers() {
        let mut reasons = filter::reasons(class, node, offer);
        if reasons.is_empty() {
            reasons.push(objection(index)?);
        }
        for reason in reasons {
            *counts.entry(reason).or_default() += 1;
        }
    }
    let mut lines: Vec<_> =
        counts.iter().map(|(reason, count)| (format!("{count} {reason}"), reason.cause(*count))).collect();
    // Kubernetes sorts the finished texts, including their counts.
    lines.sort_by(|a, b| a.0.cmp(&b.0));
    let (texts, causes): (Vec<_>, Vec<_>) = lines.into_iter().unzip();
    let message = format!("0/{nodes} nodes are available: {}.", texts.join(", "));
    let why = causes.into_iter().fold(Diagnosis::from(message), Diagnosis::with);
    let unusable = cluster.offers().find_map(|(_, node, offer)| unusable_device(class, node, offer));
    Some(why.and(unusable.unwrap_or_default()))
}

/// Names an unusable device, if the node is short of that kind and would be large enough with its unusable devices.
fn unusable_device(class: &Class, node: &NodeState, offer: &Offer) -> Option<Diagnosis> {
    if offer.unusable_devices.is_empty() || filter::admits(class, &node.name, offer).is_err() {
        return None;
    }
    let mut blamed = None;
    for (resource, wanted, [allocatable, taken]) in class.requested.compared([&offer.allocatable, &node.load.requested])
    {
        let unusable: Vec<_> =
            offer.unusable_devices.iter().filter(|device| devices::kind(&device.name) == resource).collect();
        if wanted > allocatable + i128::try_from(unusable.len()).ok()? {
            return None;
        }
        if wanted > allocatable - taken {
            blamed = blamed.or(unusable.first().copied());
        }
    }
    let device = blamed?;
    let problem = text::line(&format!("{}: {}", device.name, device.message), node_health::MESSAGE_MAX);
    let cause = CauseType::DeviceUnusable.named(devices::kind(&device.name));
    Some(Diagnosis::new(format!("Node {} cannot use the device {problem}.", node.name), cause))
}

/// For a problem that is the same on all nodes.
pub fn everywhere(problem: impl Into<Diagnosis>, cluster: &Cluster) -> Diagnosis {
    problem.into().reworded(|problem| format!("0/{} nodes are available: {problem}.", cluster.offers().count()))
}

/// Whether the sizes of all nodes are known, and there is at least one.
pub fn is_known(cluster: &Cluster) -> bool {
    cluster.offers().next().is_some() && cluster.offers().all(|(_, _, offer)| offer.has_reported)
}

/// Whether the Pod would fit no node even if all were empty and healthy.
pub fn never_fits(class: &Class, cluster: &Cluster) -> bool {
    cluster.offers().all(|(_, node, offer)| copies(class, &node.name, offer) == 0) && is_known(cluster)
}

/// An upper bound on how many Pods like this one the nodes would take if they were empty and healthy.
pub fn capacity(pod: &SeenPod, nodes: &[NodeIndex], cluster: &Cluster) -> usize {
    // Pods that are anti-affine to each other need a domain each.
    let key = backfill::separating_keys(pod, pod, cluster.census()).next();
    let mut domains = HashSet::new();
    let mut total: usize = 0;
    for node in nodes.iter().map(|index| cluster.node(*index)) {
        let Some(offer) = &node.offer else { continue };
        let copies = copies(&pod.class, &node.name, offer);
        match key.and_then(|key| offer.labels.get(key)) {
            Some(domain) if copies > 0 => drop(domains.insert(domain)),
            _ => total = total.saturating_add(copies),
        }
    }
    total.saturating_add(domains.len())
}

/// How many Pods of the class fit on the node when it is empty and healthy.
fn copies(class: &Class, name: &str, offer: &Offer) -> usize {
    if !class.requested.fits(&offer.allocatable, &Resources::default())
        || !filter::admits_when_healthy(class, name, offer)
    {
        return 0;
    }
    if filter::ports_conflict(class, class, offer) {
        return 1;
    }
    let amounts = class.requested.compared([&offer.allocatable]);
    let copies = amounts.map(|(_, wanted, [allocatable])| allocatable / wanted).min();
    copies.and_then(|copies| usize::try_from(copies).ok()).unwrap_or(usize::MAX)
}
