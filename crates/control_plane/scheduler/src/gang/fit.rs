//! Places the Pods of a gang in a trial.
//!
//! For equal Pods, placing one after the other finds a fit whenever the resources allow one. Packing Pods of different sizes
//! is NP-hard, so a few greedy strategies are tried.

use std::collections::HashSet;
use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};

use super::quorum::Quorum;
use super::topology;
use crate::model::pod::Uid;
use crate::placement::diagnosis;
use crate::placement::trial::{Placement, Trial};
use crate::state::cluster::NodeIndex;
use crate::state::pending::WaitingPod;

/// Pods beyond the minimum are added to a gang's binds up to this total, which one group holds on any store.
const BATCH: usize = 96;
/// Placing a Pod costs about as much as examining this many nodes.
const PLACEMENT_WORK: usize = 32;

/// The gang does not fit.
#[derive(Debug)]
pub struct Misfit {
    /// The most Pods that do fit together, with their nodes.
    pub partial: Vec<(Uid, NodeIndex)>,
    /// `None` if it waits only for a volume binding that is being committed.
    pub why: Option<Arc<Diagnosis>>,
    /// About how many nodes were examined.
    pub work: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Strategy {
    /// Each Pod gets the node with the best score.
    BestScore,
    /// Each Pod gets the node with the least room left.
    BestFit,
    /// As `BestScore`, in reverse order: the minimum may be reachable without the large Pods.
    SmallestFirst,
}

/// Leaves the placements in the trial.
///
/// # Errors
/// If fewer than `quorum.count` Pods fit. The trial is then unchanged.
pub fn place(trial: &mut Trial, quorum: &Quorum) -> Result<Vec<Placement>, Misfit> {
    let domains = topology::domains(trial, quorum);
    let domains: Vec<Option<&[NodeIndex]>> = match &domains {
        Some(domains) => domains.iter().map(|nodes| Some(nodes.as_slice())).collect(),
        None => vec![None],
    };
    let strategies: &[Strategy] = if quorum.is_mixed() {
        &[Strategy::BestScore, Strategy::BestFit, Strategy::SmallestFirst]
    } else {
        &[Strategy::BestScore]
    };
    let batch = quorum.pods.len().min(quorum.count.max(BATCH));
    // The first Pods fix the domain, so it is chosen for all Pods.
    let wanted = if domains.len() > 1 { quorum.pods.len() } else { batch };
    let start = trial.savepoint();
    let mut filler = Filler { trial, pods: &quorum.pods, wanted, work: 0 };
    let (mut placements, mut best, mut is_last_best) = (Vec::new(), None, true);
    for (domain, strategy) in domains.iter().flat_map(|domain| strategies.iter().map(move |it| (*domain, *it))) {
        filler.trial.rollback(start);
        placements = filler.fill(domain, strategy);
        is_last_best = best.is_none_or(|(most, _, _)| placements.len() > most);
        if is_last_best {
            best = Some((placements.len(), domain, strategy));
        }
        if placements.len() == wanted {
            break;
        }
    }
    if let Some((_, domain, strategy)) = best.filter(|_| !is_last_best || placements.len() > batch) {
        filler.trial.rollback(start);
        filler.wanted = batch;
        placements = filler.fill(domain, strategy);
    }
    if placements.len() >= quorum.count {
        return Ok(placements);
    }
    let Filler { trial, work, .. } = filler;
    let why = explain(trial, quorum, placements.len()).map(Arc::new);
    let node = |placement: &Placement| Some((Arc::clone(&placement.pod.uid), trial.index_of(&placement.node)?));
    let partial = placements.iter().filter_map(node).collect();
    trial.rollback(start);
    Err(Misfit { partial, why, work })
}

struct Filler<'a, 't> {
    trial: &'a mut Trial<'t>,
    pods: &'a [WaitingPod],
    wanted: usize,
    work: usize,
}

impl Filler<'_, '_> {
    /// Places up to `wanted` Pods.
    fn fill(&mut self, domain: Option<&[NodeIndex]>, strategy: Strategy) -> Vec<Placement> {
        let mut placements = Vec::new();
        // Placing one Pod can satisfy the affinity of another that was tried before it.
        let sweeps = if self.pods.iter().any(WaitingPod::is_ruled) { 2 } else { 1 };
        for _ in 0..sweeps {
            let mut failed = HashSet::new();
            for position in 0..self.pods.len() {
                let last = self.pods.len() - 1;
                let pod = &self.pods[if strategy == Strategy::SmallestFirst { last - position } else { position }];
                let equivalence = (pod.class.id, &pod.concerns);
                if placements.len() == self.wanted || failed.contains(&equivalence) || self.trial.is_placed(&pod.uid) {
                    continue;
                }
                let nodes = domain.map_or(self.trial.node_count(), <[NodeIndex]>::len);
                let examines_all = domain.is_some() || strategy == Strategy::BestFit || pod.has_relations();
                self.work += PLACEMENT_WORK + if examines_all { nodes } else { 0 };
                match choose(self.trial, pod, domain, strategy) {
                    Some(node) => placements.push(self.trial.place(pod, node)),
                    None => drop(failed.insert(equivalence)),
                }
            }
        }
        placements
    }
}

fn choose(trial: &mut Trial, pod: &WaitingPod, domain: Option<&[NodeIndex]>, strategy: Strategy) -> Option<NodeIndex> {
    if strategy != Strategy::BestFit {
        return find(trial, pod, domain);
    }
    let nodes = domain.map_or_else(|| trial.offers().map(|(index, _, _)| index).collect(), <[NodeIndex]>::to_vec);
    trial.fitting(pod, &nodes).into_iter().min_by_key(|index| {
        let node = trial.node(*index);
        let mut free = node.offer.as_ref().map(|offer| offer.allocatable.clone()).unwrap_or_default();
        free.subtract(&node.load.requested);
        let devices: i128 = pod.class.requested.extended().map(|(name, _)| free.get(name)).sum();
        (devices, free.cpu, free.memory)
    })
}

/// The best node for the Pod within the domain, or anywhere.
pub fn find(trial: &mut Trial, pod: &WaitingPod, domain: Option<&[NodeIndex]>) -> Option<NodeIndex> {
    match domain {
        Some(nodes) => trial.find_among(pod, nodes),
        None => trial.find(pod),
    }
}

/// Why the next Pod does not fit beside the `placed` ones, and how many do.
fn explain(trial: &mut Trial, quorum: &Quorum, placed: usize) -> Option<Diagnosis> {
    let next = quorum.pods.iter().find(|pod| !trial.is_placed(&pod.uid))?;
    let key = &quorum.topology_key;
    let why = match trial.find(next) {
        None => trial.explain(next)?.and(trial.describe_claims(next)),
        Some(_) if !key.is_empty() && trial.offers().all(|(_, _, offer)| !offer.labels.contains_key(key)) => {
            diagnosis::everywhere(format!("no node has the label {key:?}, which is the gang's topology key"), trial)
        }
        Some(_) => diagnosis::everywhere("the nodes that have room are outside the gang's topology domain", trial),
    };
    let within = if key.is_empty() { String::new() } else { format!(" in one domain of {key:?}") };
    let (fitting, needed) = (quorum.bound + placed, quorum.bound + quorum.count);
    let summary = format!("Only {fitting} of {needed} Pods of the gang fit{within}.");
    Some(why.and(Diagnosis::new(summary, CauseType::IncompleteGang.counted(fitting))))
}
