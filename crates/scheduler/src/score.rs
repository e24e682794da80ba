//! Which of the nodes that take a Pod takes it best.
//!
//! A node's score falls as Pods are placed on it, and never rises: `decide` relies on that. So Kubernetes' score for balanced
//! allocation can't be used here. What other Pods add to it is worked out for each Pod anew, in `surroundings`.

use std::cmp::Reverse;

use crate::class::Class;
use crate::node::{Load, Offer};
use crate::resources::{CPU, MEMORY};
use api::selector::node as affinity;
use api::taint;

/// Ordered by what counts first. Larger is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score {
    /// Nobody else on the node listens where the Pod does. Among Pods with one container this is only a preference:
    /// programs may declare a port and not open it, and all Pods of a Job declare the same.
    has_ports: bool,
    /// Weighed sum of preferences and free share, as Kubernetes weighs its plugins, in thousandths of a point.
    points: i64,
    /// Among equals the node with the fewest Pods, so that Pods spread.
    fewest_pods: Reverse<i64>,
}

/// Kubernetes' weights of the plugins that we have.
const WEIGHT_TAINTS: i64 = 3;
const WEIGHT_AFFINITY: i64 = 2;
const WEIGHT_FREE: i64 = 1;
pub const WEIGHT_COMPANY: i64 = 2;
pub const WEIGHT_SPREAD: i64 = 2;

/// A plugin gives at most 100 points.
pub const MOST: i64 = 100_000;

impl Score {
    pub fn plus(self, points: i64) -> Self {
        Self { points: self.points + points, ..self }
    }
}

/// The part of a score that depends on class and node only, not on the Pods there: preferred affinity and
/// discouraging taints. Kubernetes scales both to the best and worst of the candidates; these are the raw figures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leaning {
    preference: i64,
    discouraging: i64,
}

pub fn leaning(class: &Class, name: &str, offer: &Offer) -> Leaning {
    Leaning {
        preference: affinity::preference(&class.preferred_terms, name, &offer.labels),
        discouraging: taint::discouraging(&offer.taints, &class.tolerations) as i64,
    }
}

/// The largest raw figures among the candidates, to scale by.
#[derive(Debug, Clone, Copy, Default)]
pub struct Scale {
    preference: i64,
    discouraging: i64,
}

impl Scale {
    pub fn include(&mut self, leaning: Leaning) {
        self.preference = self.preference.max(leaning.preference);
        self.discouraging = self.discouraging.max(leaning.discouraging);
    }
}

pub fn score(class: &Class, offer: &Offer, load: &Load, leaning: Leaning, scale: Scale) -> Score {
    let preferred = share(leaning.preference, scale.preference);
    let encouraged = MOST - share(leaning.discouraging, scale.discouraging);
    let free = |name| free_share(offer.allocatable.get(name), load.expected.get(name), class.expected.get(name));
    Score {
        has_ports: offer.has_pod_network || !class.declared.ports.iter().any(|port| load.listeners.contains_key(port)),
        points: WEIGHT_AFFINITY * preferred + WEIGHT_TAINTS * encouraged + WEIGHT_FREE * (free(CPU) + free(MEMORY)) / 2,
        fewest_pods: Reverse(load.pods),
    }
}

/// What would be left with the Pod on it, as a share of what the node has.
fn free_share(allocatable: i128, used: i128, wanted: i128) -> i64 {
    if allocatable <= 0 {
        return 0;
    }
    let left = allocatable - used - wanted;
    (left.max(0) * i128::from(MOST) / allocatable) as i64
}

fn share(part: i64, whole: i64) -> i64 {
    if whole <= 0 { 0 } else { part * MOST / whole }
}
