//! How evenly Pods are spread over domains, and what that leaves to one more.
//!
//! ```text
//!   maxSkew 1     zone a: 2 Pods    zone b: 1 Pod    zone c: no node that the Pod wants
//!                 -> a domain with at most 1 + 1 - 1 Pods takes the next one: b
//! ```

use crate::model::class::Class;
use crate::model::node::{NodeState, Offer};
use crate::model::rule::{Demand, Spread};
use crate::placement::domains::{Tally, Topology};
use crate::placement::filter;
use crate::state::census::Concerns;
use crate::state::cluster::{Cluster, NodeIndex};

#[derive(Debug)]
pub struct Evenness {
    pub pods: Tally,
    pub max_skew: i64,
    /// A domain with more Pods than this doesn't take the next one.
    pub limit: i64,
}

/// What the class asks for: with `required` as a condition, otherwise as a wish.
pub fn evenness(
    class: &Class,
    concerns: &Concerns,
    cluster: &Cluster,
    topology: &mut Topology,
    required: bool,
) -> Vec<Evenness> {
    let mut asked = Vec::new();
    for rule in &class.rules {
        if let Demand::Spread(spread) = rule.demand
            && spread.required == required
        {
            asked.extend(rule.topology_keys.iter().map(|key| (rule, spread, topology.domains(key, cluster))));
        }
    }
    // A node that lacks one of the labels counts for none.
    let has_all = |node: NodeIndex| asked.iter().all(|(_, _, domains)| domains.of(node).is_some());
    let mut evenness = Vec::new();
    for (rule, spread, domains) in &asked {
        let about = cluster.census().entry(rule).map(|entry| &entry.about);
        let mut counted: Vec<Option<i64>> = vec![None; domains.len];
        for (index, node, offer) in cluster.offers().filter(|(index, ..)| has_all(*index)) {
            if let Some(domain) = domains.of(index).filter(|_| takes_part(class, *spread, node, offer)) {
                let here = about.and_then(|about| about.get(&index)).copied().unwrap_or_default();
                counted[domain] = Some(counted[domain].unwrap_or_default() + here);
            }
        }
        let has_enough = counted.iter().flatten().count() >= spread.min_domains;
        let least = counted.iter().flatten().min().copied().filter(|_| has_enough).unwrap_or_default();
        let itself = i64::from(concerns.contains(&rule.id));
        let pods = counted.into_iter().map(Option::unwrap_or_default).collect();
        evenness.push(Evenness {
            pods: Tally { domains: domains.clone(), pods },
            max_skew: spread.max_skew,
            limit: spread.max_skew + least - itself,
        });
    }
    evenness
}

fn takes_part(class: &Class, spread: Spread, node: &NodeState, offer: &Offer) -> bool {
    (!spread.honours_affinity || filter::is_wanted(class, &node.name, offer))
        && (!spread.honours_taints || filter::repels(class, offer).is_none())
}
