//! Whether a Pod may use a node on which others hold room.
//!
//! It may if it cannot delay them: it ends before their expected start, or it takes only what they leave over.

use std::collections::{HashMap, HashSet};

use chrono::{DateTime, Utc};
use queueing::Phase;

use crate::model::class::Class;
use crate::model::node::Offer;
use crate::model::pod::SeenPod;
use crate::model::resources::Resources;
use crate::model::rule::Demand;
use crate::placement::filter;
use crate::state::census::Census;
use crate::state::cluster::{Cluster, NodeIndex};
use crate::state::fit_index::{Rank, Summary};
use crate::state::holds::Hold;
use crate::state::pending::WaitingPod;

/// A pending Pod, or a lower bound for several, as holds see it.
#[derive(Debug, Clone, Copy)]
pub struct Applicant<'a> {
    pub owner: Option<&'a str>,
    /// Set while a queued workload is tried for admission.
    pub workload: Option<&'a str>,
    pub creator: Option<&'a str>,
    pub rank: Rank,
    pub preemption_priority: i32,
    /// Its latest end if it starts now.
    pub end: Option<DateTime<Utc>>,
    pub requested: &'a Resources,
    /// `None` if its ports are not known.
    pub class: Option<&'a Class>,
}

impl<'a> Applicant<'a> {
    pub fn of(pod: &'a WaitingPod, now: DateTime<Utc>) -> Self {
        Self {
            owner: Some(pod.owner()),
            workload: pod.workload.as_deref().filter(|_| pod.role() == Some(Phase::Reserved)),
            creator: pod.creator.as_deref(),
            rank: pod.rank,
            preemption_priority: pod.preemption_priority,
            end: pod.lifetime.end(now),
            requested: &pod.class.requested,
            class: Some(&pod.class),
        }
    }

    pub fn of_summary(summary: &'a Summary, now: DateTime<Utc>) -> Self {
        Self {
            owner: None,
            workload: None,
            creator: None,
            rank: summary.rank,
            preemption_priority: summary.preemption_priority,
            end: summary.lifetime.end(now),
            requested: &summary.requested,
            class: None,
        }
    }

    /// Whether the holds on this node leave room for it. The caller checks that it fits beside the placed Pods.
    pub fn is_permitted(&self, node: NodeIndex, cluster: &Cluster) -> bool {
        let (state, holds) = (cluster.node(node), cluster.holds().on_node(node));
        let Some(offer) = state.offer.as_ref().filter(|_| !holds.is_empty()) else { return true };
        let (mut held, mut start) = (Resources::default(), Some(DateTime::<Utc>::MAX_UTC));
        for hold in holds.iter().filter(|hold| self.must_respect(hold, cluster)) {
            if self.class.is_some_and(|class| filter::ports_conflict(class, &hold.pod.class, offer)) {
                return false;
            }
            held.add(&hold.pod.class.requested);
            // `None` is the minimum.
            start = start.min(hold.awaited.deadline(self.workload, hold.start));
        }
        let fits_beside = |taken: &Resources| {
            let mut amounts = self.requested.compared([&held, taken, &offer.allocatable]);
            amounts.all(|(_, wanted, [held, taken, allocatable])| held == 0 || wanted + held + taken <= allocatable)
        };
        if fits_beside(&state.load.requested) {
            return true;
        }
        // Some Pods are certain to be gone when the holders start: by their deadline, or because the holders cannot fit
        // beside them. Any other Pod may still be running.
        let mut remaining = Resources::default();
        for placed in &state.pods {
            let has_ended = placed.end.zip(start).is_some_and(|(end, start)| end <= start);
            if !has_ended && held.fits(&offer.allocatable, &placed.pod.class.requested) {
                remaining.add(&placed.pod.class.requested);
            }
        }
        fits_beside(&remaining)
    }

    /// Which queued workload keeps it off this node, and until when. Only one of its own namespace is named.
    pub fn describe_reserver(&self, namespace: &str, node: NodeIndex, cluster: &Cluster) -> Option<String> {
        let mut holds = cluster.holds().on_node(node).iter().filter(|it| self.must_respect(it, cluster));
        let Hold { pod, awaited, .. } = holds.find(|it| it.kind == Phase::Reserved && it.pod.role().is_some())?;
        let named = (pod.namespace() == namespace).then(|| format!("the queued workload {}", pod.name));
        let who = named.as_deref().unwrap_or("a queued workload of another namespace");
        let when = awaited.end.map_or("when running Pods end".into(), |at| format!("by {}", api::time::rfc3339(at)));
        Some(format!("Node {} is reserved for {who}, which is expected to start {when}.", cluster.node(node).name))
    }

    fn must_respect(&self, hold: &Hold, cluster: &Cluster) -> bool {
        // Anyone can get an early rank by writing a number, so rank alone must not keep a preemptor out.
        let is_ahead = hold.pod.preemption_priority >= self.preemption_priority
            && (hold.kind != Phase::Reserved || hold.rank < self.rank);
        let overridden = cluster.holds().overrides.iter().find(|(owner, _)| owner == hold.pod.owner());
        overridden.map_or(is_ahead, |(_, binds)| *binds)
            && self.owner != Some(&**hold.pod.owner())
            && !hold.awaited.exempts(self.creator)
            && self.end.zip(hold.awaited.deadline(self.workload, hold.start)).is_none_or(|(end, start)| end > start)
            // A trial may have placed the holder.
            && !cluster.is_placed(&hold.pod.uid)
    }
}

/// The topology domains in which a Pod would keep a holder out through anti-affinity: label values by key.
#[derive(Debug, Default)]
pub struct ClosedDomains<'a>(HashMap<&'a str, HashSet<&'a str>>);

impl<'a> ClosedDomains<'a> {
    pub fn of(pod: &'a SeenPod, applicant: &Applicant, cluster: &'a Cluster) -> Self {
        let mut closed = Self::default();
        for hold in cluster.holds().iter().filter(|hold| applicant.must_respect(hold, cluster)) {
            let Some(offer) = &cluster.node(hold.node).offer else { continue };
            for key in separating_keys(pod, &hold.pod, cluster.census()) {
                closed.0.entry(key).or_default().extend(offer.labels.get(key).map(String::as_str));
            }
        }
        closed
    }

    pub fn contains(&self, offer: &Offer) -> bool {
        self.0.iter().any(|(key, values)| offer.labels.get(*key).is_some_and(|value| values.contains(value.as_str())))
    }
}

/// The topology keys whose domains two Pods cannot share, because of the required anti-affinity of either.
pub fn separating_keys<'a>(a: &'a SeenPod, b: &'a SeenPod, census: &Census) -> impl Iterator<Item = &'a str> {
    let rules =
        census.selecting(&a.class, Demand::Far, &b.marks).chain(census.selecting(&b.class, Demand::Far, &a.marks));
    rules.flat_map(|rule| &rule.topology_keys).map(String::as_str)
}
