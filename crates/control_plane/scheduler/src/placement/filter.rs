//! Whether a node takes a Pod of a class, and if not, why, in Kubernetes' words.
//!
//! The checks stand in the order of Kubernetes' default filters, and the first one that refuses speaks for the node;
//! only resources may give several reasons at once. What other Pods have to do with it comes last, in `surroundings`.

use std::borrow::Cow;
use std::fmt;

use crate::model::class::Class;
use crate::model::node::{Load, NodeState, Offer};
use crate::model::pod::SeenPod;
use crate::model::resources;
use api::cause::{Cause, CauseType};
use api::selector::node as affinity;
use api::time::Instant;
use api::{node_features, taint};

/// Why a node was refused; sorted and counted over all nodes it becomes the FailedScheduling message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reason {
    cause: CauseType,
    /// For `Insufficient`, only the resource.
    text: Cow<'static, str>,
}

impl Reason {
    pub const fn new(cause: CauseType, text: &'static str) -> Reason {
        Reason { cause, text: Cow::Borrowed(text) }
    }

    pub fn cause(&self, nodes: usize) -> Cause {
        let name = if self.cause == CauseType::Insufficient { self.text.to_string() } else { String::new() };
        Cause { name, ..self.cause.counted(nodes) }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", if self.cause == CauseType::Insufficient { "Insufficient " } else { "" }, self.text)
    }
}

const UNSCHEDULABLE: Reason = Reason::new(CauseType::Cordoned, "node(s) were unschedulable");
pub const PLANNED_CORDON: Reason =
    Reason::new(CauseType::Cordoned, "node(s) were unschedulable for Pods that may not end before a planned cordon");
const UNTOLERATED: Reason = Reason::new(CauseType::UntoleratedTaint, "node(s) had untolerated taint(s)");
const AFFINITY: Reason = Reason::new(CauseType::NodeSelector, "node(s) didn't match Pod's node affinity/selector");
const FEATURES: Reason = Reason::new(CauseType::NodeFeature, "node(s) didn't match Pod's required features");
const OUTDATED: Reason = Reason::new(CauseType::AgentOutdated, "node(s) need an agent upgrade to get new Pods");
const PORTS: Reason = Reason::new(CauseType::PortsInUse, "node(s) didn't have free ports for the requested pod ports");
const NO_CAPACITY: Reason = Reason::new(CauseType::NodeNotReported, "node(s) have not reported their capacity yet");
const PODS: Reason = Reason::new(CauseType::TooManyPods, "Too many pods");

/// What no Pod that comes or goes can change: schedulable at all, taints, labels. `Ok` or the one reason.
pub fn admits(class: &Class, name: &str, offer: &Offer) -> Result<(), Reason> {
    match repels(class, offer) {
        Some(reason) => Err(reason),
        None if !is_wanted(class, name, offer) => Err(AFFINITY),
        None if node_features::missing(&class.node_features, &offer.features).is_some() => Err(FEATURES),
        None => Ok(()),
    }
}

/// Why the node keeps the Pod away, if it does.
pub fn repels(class: &Class, offer: &Offer) -> Option<Reason> {
    if offer.is_outdated {
        return Some(OUTDATED);
    }
    if offer.unschedulable && !tolerates_cordon(class) {
        return Some(UNSCHEDULABLE);
    }
    taint::first_untolerated(&offer.taints, &class.tolerations).map(|_| UNTOLERATED)
}

fn tolerates_cordon(class: &Class) -> bool {
    class
        .tolerations
        .iter()
        .any(|toleration| taint::tolerates(toleration, taint::UNSCHEDULABLE, "", taint::NO_SCHEDULE))
}

/// Whether a planned cordon keeps the Pod off the node if it starts at `start`. Its end is the one that backfill assumes.
pub fn outlasts(pod: &SeenPod, node: &NodeState, start: Instant) -> bool {
    node.offer.as_ref().and_then(|offer| offer.cordon_start).is_some_and(|cordon| {
        let limit = pod.lifetime.end(start).map(|end| end.max(start));
        !api::maintenance::ends_in_time(limit, pod.grace, cordon) && !tolerates_cordon(&pod.class)
    })
}

/// Whether the Pod asks for such a node.
pub fn is_wanted(class: &Class, name: &str, offer: &Offer) -> bool {
    affinity::selector_matches(&class.node_selector, &offer.labels)
        && class.required_terms.as_ref().is_none_or(|terms| affinity::any_term_matches(terms, name, &offer.labels))
}

/// Whether there is room now: ports, number of Pods, resources.
pub fn fits(class: &Class, offer: &Offer, load: &Load) -> bool {
    class.requested.fits(&offer.allocatable, &load.requested)
        && ports_free(class, load)
        && declared_port_conflict(class, offer, load).is_none()
}

/// The node's offer, if the node admits the Pod and has room for it now.
pub fn with_room<'n>(class: &Class, node: &'n NodeState) -> Option<&'n Offer> {
    node.offer.as_ref().filter(|offer| fits(class, offer, &node.load) && admits(class, &node.name, offer).is_ok())
}

/// All reasons against this node; empty when it would take the Pod.
pub fn reasons(class: &Class, node: &NodeState, offer: &Offer) -> Vec<Reason> {
    if !offer.has_reported {
        return vec![NO_CAPACITY];
    }
    if let Err(reason) = admits(class, &node.name, offer) {
        return vec![reason];
    }
    if !ports_free(class, &node.load) {
        return vec![PORTS];
    }
    if let Some((protocol, port)) = declared_port_conflict(class, offer, &node.load) {
        let rule = "a Pod with more than one container cannot share a declared port";
        return vec![Reason {
            cause: CauseType::PortsInUse,
            text: format!("{PORTS} ({port}/{protocol} is in use, and {rule})").into(),
        }];
    }
    let amounts = class.requested.compared([&offer.allocatable, &node.load.requested]);
    let short = amounts.filter(|(_, wanted, [allocatable, taken])| *wanted > allocatable - taken);
    let reason = |name: &str| match name {
        resources::PODS => PODS,
        _ => Reason { cause: CauseType::Insufficient, text: name.to_owned().into() },
    };
    short.map(|(name, ..)| reason(name)).collect()
}

/// Whether the node admits the Pod once cordons and the taints for node conditions are gone, and its agent is upgraded.
pub fn admits_when_healthy(class: &Class, name: &str, offer: &Offer) -> bool {
    let mut lasting = offer
        .taints
        .iter()
        .filter(|taint| !taint.key.starts_with("node.kubernetes.io/") && taint.key != api::node_health::TAINT);
    lasting.all(|it| taint::first_untolerated(std::slice::from_ref(it), &class.tolerations).is_none())
        && is_wanted(class, name, offer)
        && node_features::missing(&class.node_features, &offer.features).is_none()
}

/// Whether the ports of two Pods keep them from sharing the node.
pub fn ports_conflict(a: &Class, b: &Class, offer: &Offer) -> bool {
    a.host_ports.iter().any(|port| b.host_ports.iter().any(|other| port.conflicts_with(other)))
        || (!offer.has_pod_network && a.declared.conflict(&b.declared).is_some())
}

/// With the Pod network, only host ports conflict. Those include all ports that a `hostNetwork` Pod declares.
fn declared_port_conflict<'c>(class: &'c Class, offer: &Offer, load: &Load) -> Option<&'c api::ports::Port> {
    if offer.has_pod_network { None } else { load.port_conflict(&class.declared) }
}

fn ports_free(class: &Class, load: &Load) -> bool {
    class.host_ports.iter().all(|port| !load.host_ports.iter().any(|taken| taken.conflicts_with(port)))
}
