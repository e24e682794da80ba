//! Scores the nodes that fit a Pod. Inter-Pod affinity and topology spread add their points in `surroundings`.

use crate::model::class::Class;
use crate::model::node::{Load, Offer};
use crate::settings::Strategy;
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
    /// The number of Pods on the node when packing, and its negative when spreading.
    tie_break: i64,
}

/// Kubernetes' weights of the plugins that we have.
const WEIGHT_TAINTS: i64 = 3;
const WEIGHT_AFFINITY: i64 = 2;
pub const WEIGHT_COMPANY: i64 = 2;
pub const WEIGHT_SPREAD: i64 = 2;

/// A plugin gives at most 100 points.
pub const MOST: i64 = 100_000;

/// When packing, an extended resource weighs this many times as much as CPU or memory, so that devices are packed first.
const WEIGHT_EXTENDED: i64 = 20;
/// For each extended resource that the Pod would not use. It outweighs any allocation, but not a preferred node affinity.
const UNUSED_EXTENDED_PENALTY: i64 = MOST * 3 / 2;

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
    // An avoided node counts as one more PreferNoSchedule taint.
    let is_avoided = class.avoided.iter().flat_map(|it| it.broken.iter().chain(&it.suspect)).any(|node| node == name);
    Leaning {
        preference: affinity::preference(&class.preferred_terms, name, &offer.labels),
        discouraging: taint::discouraging(&offer.taints, &class.tolerations) as i64 + i64::from(is_avoided),
    }
}

/// The largest raw figures among the candidates, to scale by.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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

pub fn score(class: &Class, offer: &Offer, load: &Load, leaning: Leaning, scale: Scale, strategy: Strategy) -> Score {
    let preferred = share(leaning.preference, scale.preference);
    let encouraged = MOST - share(leaning.discouraging, scale.discouraging);
    let free = free_share(offer.allocatable.cpu, load.expected.cpu, class.expected.cpu)
        + free_share(offer.allocatable.memory, load.expected.memory, class.expected.memory);
    let pods = load.requested.pods as i64;
    let (allocation, tie_break) = match strategy {
        Strategy::LeastAllocated => (free / 2, -pods),
        Strategy::MostAllocated => (packing(class, offer, load, 2 * MOST - free), pods),
    };
    Score {
        has_ports: offer.has_pod_network || !class.declared.ports.iter().any(|port| load.listeners.contains_key(port)),
        points: WEIGHT_AFFINITY * preferred + WEIGHT_TAINTS * encouraged + allocation,
        tie_break,
    }
}

/// The weighted mean of the node's allocated shares, less the penalties. `used` is the sum of the shares of CPU and memory.
fn packing(class: &Class, offer: &Offer, load: &Load, mut used: i64) -> i64 {
    let (mut weights, mut penalty) = (2, 0);
    for (name, allocatable) in offer.allocatable.extended() {
        match class.requested.get(name) {
            0 => penalty += UNUSED_EXTENDED_PENALTY,
            wanted => {
                used += WEIGHT_EXTENDED * (MOST - free_share(*allocatable, load.requested.get(name), wanted));
                weights += WEIGHT_EXTENDED;
            }
        }
    }
    used / weights - penalty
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
