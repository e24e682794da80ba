//! What the rules of a Pod and of all others mean for its place right now: which nodes they close, and which are better.

use api::cause::CauseType;

use crate::model::class::Class;
use crate::model::rule::Demand;
use crate::placement::domains::{Tally, Topology};
use crate::placement::filter::Reason;
use crate::placement::score::{MOST, WEIGHT_COMPANY, WEIGHT_SPREAD};
use crate::placement::spread::{Evenness, evenness};
use crate::state::census::Concerns;
use crate::state::cluster::{Cluster, NodeIndex};

const NOT_NEAR: Reason = Reason::new(CauseType::PodAffinity, "node(s) didn't match pod affinity rules");
const NOT_FAR: Reason = Reason::new(CauseType::PodAffinity, "node(s) didn't match pod anti-affinity rules");
const UNWELCOME: Reason =
    Reason::new(CauseType::PodAffinity, "node(s) didn't satisfy existing pods anti-affinity rules");
const UNEVEN: Reason = Reason::new(CauseType::PodAffinity, "node(s) didn't match pod topology spread constraints");
const UNLABELLED: Reason = Reason::new(
    CauseType::PodAffinity,
    "node(s) didn't match pod topology spread constraints (missing required label)",
);

#[derive(Debug, Default)]
pub struct Surroundings {
    /// The Pods that it must have near.
    near: Vec<Tally>,
    /// There are none yet, and it is one of them itself. Somebody has to be the first.
    is_first: bool,
    /// The Pods that it wants far away.
    far: Vec<Tally>,
    /// The Pods that want it far away.
    hostile: Vec<Tally>,
    /// Pods near which it is better, by weight.
    wishes: Vec<(i64, Tally)>,
    must_be_even: Vec<Evenness>,
    better_even: Vec<Evenness>,
}

impl Surroundings {
    pub fn of(class: &Class, concerns: &Concerns, cluster: &Cluster, topology: &mut Topology) -> Self {
        let mut around = Self {
            must_be_even: evenness(class, concerns, cluster, topology, true),
            better_even: evenness(class, concerns, cluster, topology, false),
            ..Default::default()
        };
        let census = cluster.census();
        for entry in class.rules.iter().filter_map(|rule| census.entry(rule)) {
            let keys = entry.rule.topology_keys.iter();
            let tallies = keys.map(|key| Tally::new(topology.domains(key, cluster), &entry.about));
            match entry.rule.demand {
                Demand::Near => {
                    around.near.extend(tallies);
                    around.is_first = concerns.contains(&entry.rule.id);
                }
                Demand::Far => around.far.extend(tallies),
                Demand::Wish(weight) => around.wishes.extend(tallies.map(|tally| (weight, tally))),
                Demand::Draw | Demand::Spread(_) => {}
            }
        }
        around.is_first &= around.near.iter().all(|tally| tally.pods.iter().all(|pods| *pods == 0));
        for entry in census.entries(concerns).filter(|entry| !entry.of.is_empty()) {
            let keys = entry.rule.topology_keys.iter();
            let tallies = keys.map(|key| Tally::new(topology.domains(key, cluster), &entry.of));
            match entry.rule.demand {
                Demand::Far => around.hostile.extend(tallies),
                Demand::Wish(weight) => around.wishes.extend(tallies.map(|tally| (weight, tally))),
                Demand::Draw => around.wishes.extend(tallies.map(|tally| (1, tally))),
                Demand::Near | Demand::Spread(_) => {}
            }
        }
        around
    }

    /// Why the Pod may not be on this node. The checks stand in Kubernetes' order.
    pub fn objection(&self, node: NodeIndex) -> Option<Reason> {
        for even in &self.must_be_even {
            match even.pods.at(node) {
                None => return Some(UNLABELLED),
                Some(pods) if pods > even.limit => return Some(UNEVEN),
                Some(_) => {}
            }
        }
        let is_near = |tally: &Tally| tally.at(node).is_some_and(|pods| pods > 0 || self.is_first);
        let is_there = |tally: &Tally| tally.at(node).is_some_and(|pods| pods > 0);
        if !self.near.iter().all(is_near) {
            Some(NOT_NEAR)
        } else if self.far.iter().any(is_there) {
            Some(NOT_FAR)
        } else {
            self.hostile.iter().any(is_there).then_some(UNWELCOME)
        }
    }

    /// What wishes add to the score of each of these nodes, which all take the Pod.
    pub fn points(&self, nodes: &[NodeIndex]) -> Vec<i64> {
        let company = self.company(nodes);
        let even = self.even(nodes);
        company.iter().zip(even).map(|(company, even)| WEIGHT_COMPANY * company + WEIGHT_SPREAD * even).collect()
    }

    fn company(&self, nodes: &[NodeIndex]) -> Vec<i64> {
        let weigh = |node: &NodeIndex| {
            self.wishes.iter().map(|(weight, tally)| weight * tally.at(*node).unwrap_or_default()).sum::<i64>()
        };
        let weights: Vec<i64> = nodes.iter().map(weigh).collect();
        let least = weights.iter().min().copied().unwrap_or_default();
        let range = weights.iter().max().copied().unwrap_or_default() - least;
        weights.iter().map(|weight| if range == 0 { 0 } else { MOST * (weight - least) / range }).collect()
    }

    /// The fewer Pods in a node's domains the better. Where there are many domains, a Pod more or less counts for more.
    fn even(&self, nodes: &[NodeIndex]) -> Vec<i64> {
        if self.better_even.is_empty() {
            return vec![0; nodes.len()];
        }
        let has_all = |node: &&NodeIndex| self.better_even.iter().all(|even| even.pods.at(**node).is_some());
        let mut weights = Vec::new();
        for even in &self.better_even {
            let mut domains: Vec<_> = nodes.iter().filter(has_all).map(|node| even.pods.domains.of(*node)).collect();
            domains.sort_unstable();
            domains.dedup();
            weights.push((domains.len() as f64 + 2.0).ln());
        }
        let crowd = |node: &NodeIndex| {
            let mut sum = 0.0;
            for (even, weight) in self.better_even.iter().zip(&weights) {
                sum += even.pods.at(*node)? as f64 * weight + (even.max_skew - 1) as f64;
            }
            Some(sum.round() as i64)
        };
        let crowds: Vec<Option<i64>> = nodes.iter().map(crowd).collect();
        let least = crowds.iter().flatten().min().copied().unwrap_or_default();
        let most = crowds.iter().flatten().max().copied().unwrap_or_default();
        let points = |crowd: &Option<i64>| match crowd {
            None => 0,
            Some(_) if most == 0 => MOST,
            Some(crowd) => MOST * (most + least - crowd) / most,
        };
        crowds.iter().map(points).collect()
    }
}
