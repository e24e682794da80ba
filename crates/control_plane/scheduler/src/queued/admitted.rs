//! The room that admitted workloads keep on nodes. Each Pod for which one is charged is a real Pod or a stand-in, so nodes and
//! quota are taken and returned at the same moment.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use queueing::Phase;

use crate::decide;
use crate::gang::quorum::Quorum;
use crate::gang::{fit, stop};
use crate::model::pod::{SeenPod, Stage, Uid};
use crate::pass::round::Round;
use crate::placement::trial::Trial;
use crate::placement::volume_needs::VolumeNeeds;
use crate::reservations::is_lost;
use crate::state::cluster::{Cluster, NodeIndex, Placed};
use crate::state::pending::{QueueId, WaitingPod};

/// A Pod's creation time and name.
type Arrival = (DateTime<Utc>, Box<str>);

#[derive(Debug, Default)]
pub struct Admitted {
    /// The Pods for which each workload is charged.
    counts: HashMap<Uid, usize>,
    /// The Pods that may still be pending, by workload.
    arrived: BTreeMap<Uid, BTreeMap<Arrival, Uid>>,
    /// Whether `arrived` includes the Pods that were pending before the engine was attached.
    has_adopted: bool,
    /// The workloads that may have stand-ins on nodes which no longer take their Pods, as of this version of the nodes.
    stranded: BTreeSet<Uid>,
    nodes_version: u64,
}

/// A stand-in to keep on a node. It is in no gang, so gang scheduling does not count it.
pub fn kept(pod: &SeenPod, role: Phase, cluster: &Cluster) -> SeenPod {
    let uid = format!("kept:{}", cluster.next_serial()).into();
    let mut stand_in = SeenPod { uid, stage: Stage::StandIn(role), gang: None, deletion: None, ..pod.clone() };
    // A preemptor waits for what is leaving. Only the room of a preempted Pod is given up without a further eviction.
    stand_in.marks.leaving &= pod.is_preempted;
    stand_in
}

/// Whether each Pod fits in place of a stand-in. Reservations and preemptors have been planned around those, so they are
/// ignored. Leaves the trial unchanged.
pub fn fit_instead(trial: &mut Trial, pods: &[WaitingPod], stand_ins: &[Arc<Placed>]) -> bool {
    fit_ignoring(&[Phase::Vacated, Phase::Reserved], trial, pods, stand_ins)
}

/// A nominated Pod and its victims both count on their node, and so may cover the room of a stand-in. Returns whether the Pods fit
/// there beside the victims, and later beside the nominated Pod.
fn fit_during_preemption(round: &mut Round, pods: &[WaitingPod], stand_ins: &[Arc<Placed>]) -> bool {
    let Round { trial, state, .. } = round;
    let neighbors = stand_ins.iter().flat_map(|it| &trial.node(it.node).pods);
    let (leaving, start) =
        (Vec::from_iter(neighbors.filter(|it| state.is_leaving(&it.pod)).cloned()), trial.savepoint());
    for placed in leaving {
        trial.remove(&placed.pod.uid);
    }
    let fits_later = fit_instead(trial, pods, stand_ins);
    trial.rollback(start);
    fits_later && fit_ignoring(&[Phase::Vacated, Phase::Reserved, Phase::Promised], trial, pods, stand_ins)
}

fn fit_ignoring(kinds: &[Phase], trial: &mut Trial, pods: &[WaitingPod], stand_ins: &[Arc<Placed>]) -> bool {
    let holds = trial.holds().iter().filter(|hold| kinds.contains(&hold.kind));
    let mut ignored: Vec<_> = holds.map(|hold| (Arc::clone(hold.pod.owner()), false)).collect();
    ignored.dedup();
    let (start, overrides) = (trial.savepoint(), std::mem::replace(&mut trial.cluster.holds.overrides, ignored));
    for stand_in in stand_ins {
        let promised = trial.node(stand_in.node).pods.iter().filter(|it| it.pod.role() == Some(Phase::Promised));
        for placed in Vec::from_iter(promised.chain([stand_in]).cloned()) {
            trial.remove(&placed.pod.uid);
        }
    }
    let fit = pods
        .iter()
        .zip(stand_ins)
        .all(|(pod, it)| trial.fits(pod, it.node).then(|| trial.place(pod, it.node)).is_some());
    trial.rollback(start);
    trial.cluster.holds.overrides = overrides;
    fit
}

/// The stand-ins that new Pods of a workload may replace, in the order in which they do.
fn vacancies(workload: &str, cluster: &Cluster) -> Vec<Arc<Placed>> {
    let mut all =
        Vec::from_iter(cluster.stand_ins_of(workload).filter(|it| it.pod.role() < Some(Phase::Promised)).cloned());
    // The room of a preempted Pod is promised to its preemptor.
    all.sort_by_key(|placed| (placed.pod.role(), placed.pod.is_preempted));
    all
}

impl Admitted {
    pub fn resize(&mut self, workload: &Uid, count: usize, trial: &mut Trial) {
        if count > 0 {
            self.counts.insert(Arc::clone(workload), count);
        } else {
            self.counts.remove(workload);
        }
        self.trim(workload, trial);
    }

    fn trim(&self, workload: &str, trial: &mut Trial) {
        let missing = self.counts.get(workload).map_or(0, |count| count.saturating_sub(trial.pods_of(workload).len()));
        if trial.stand_ins_of(workload).len() > missing {
            vacancies(workload, trial).iter().skip(missing).for_each(|placed| trial.discard(&placed.pod.uid));
        }
    }

    /// Removes the stand-ins of Pods that have got other nodes.
    pub fn trim_all(&self, round: &mut Round) {
        std::mem::take(&mut round.state.bound_workloads)
            .iter()
            .for_each(|workload| self.trim(workload, &mut round.trial));
    }

    pub fn pod_waits(&mut self, pod: &SeenPod) {
        if let Some(workload) = pod.workload.as_ref().filter(|workload| self.counts.contains_key(*workload)) {
            let pods = self.arrived.entry(Arc::clone(workload)).or_default();
            pods.insert((pod.created, pod.name.clone()), Arc::clone(&pod.uid));
        }
    }

    /// Places those earlier Pods, once the engine has restored their stand-ins.
    pub fn adopt(&mut self, round: &mut Round) {
        if !std::mem::replace(&mut self.has_adopted, true) {
            let pods = round.pending.heads(None).flat_map(|(queue, _)| round.pending.pods(queue));
            pods.filter(|pod| pod.role().is_none()).for_each(|pod| self.pod_waits(pod));
            self.place(round);
        }
    }

    /// The Pod is no longer on its node.
    pub fn pod_left(&mut self, placed: &Placed, cluster: &mut Cluster) {
        let Some((workload, count)) = placed.pod.workload.as_ref().and_then(|it| self.counts.get_key_value(it)) else {
            return;
        };
        let is_charged = cluster.pods_of(workload).len() + vacancies(workload, cluster).len() < *count;
        if is_charged && cluster.node(placed.node).offer.is_some() {
            cluster.admit(&Arc::new(kept(&placed.pod, Phase::Vacated, cluster)), placed.node, placed.since);
            self.stranded.insert(Arc::clone(workload));
        }
    }

    /// The workload's next Pods are like `pod`, for example because it now avoids a node.
    pub fn reshape(&mut self, workload: &Uid, pod: &SeenPod, trial: &mut Trial) {
        for placed in vacancies(workload, trial) {
            if [pod, &placed.pod].iter().any(|it| is_lost(it, placed.node, trial.now, trial)) {
                let pod = SeenPod { class: Arc::clone(&pod.class), ..SeenPod::clone(&placed.pod) };
                trial.settle(kept(&pod, pod.role().unwrap_or(Phase::Granted), trial), placed.node);
                trial.discard(&placed.pod.uid);
                self.stranded.insert(Arc::clone(workload));
            }
        }
    }

    /// Moves stand-ins off lost nodes. Those for which there is no room stay, and are tried again in each pass.
    pub fn relocate(&mut self, trial: &mut Trial) {
        if std::mem::replace(&mut self.nodes_version, trial.nodes_version) != self.nodes_version {
            self.stranded.extend(self.counts.keys().filter(|it| trial.stand_ins_of(it).len() > 0).cloned());
        }
        self.stranded.retain(|workload| {
            for placed in vacancies(workload, trial) {
                let pod = &placed.pod;
                if is_lost(pod, placed.node, trial.now, trial) {
                    // It has had its turn, so no reservation is ahead of it.
                    let (rank, concerns) = ((Reverse(i32::MAX), i64::MIN, 0), trial.census().concerns(&pod.marks));
                    let Some(node) = trial.find(&WaitingPod::new(Arc::clone(pod), rank, concerns)) else { return true };
                    trial.discard(&pod.uid);
                    trial.settle(SeenPod::clone(pod), node);
                }
            }
            false
        });
    }

    /// Gives new Pods the nodes of their stand-ins.
    pub fn place(&mut self, round: &mut Round) {
        self.arrived.retain(|workload, pods| {
            let mut vacancies = vacancies(workload, &round.trial);
            for uid in pods.values() {
                if vacancies.is_empty() || round.pass.is_full() {
                    break;
                }
                let Some((pod, queue)) = round.pending.get(uid).cloned().zip(round.pending.queue_of(uid)) else {
                    continue;
                };
                if !replace(round, queue, &pod, &mut vacancies) {
                    break;
                }
            }
            pods.retain(|_, uid| round.pending.get(uid).is_some());
            !pods.is_empty()
        });
    }
}

/// Whether the gang fits any nodes once it has given up its stand-ins. Leaves the trial unchanged.
fn fits_without(trial: &mut Trial, quorum: &Quorum, stand_ins: &[Arc<Placed>]) -> bool {
    let start = trial.savepoint();
    for placed in stand_ins {
        trial.remove(&placed.pod.uid);
    }
    let fits = fit::place(trial, quorum).is_ok();
    trial.rollback(start);
    fits
}

/// Places a Pod, or its gang, instead of the first vacancies. If it does not fit there, it gives them up and is scheduled as
/// usual. Returns false if it must wait for the rest of its gang, for its claims, or for a node in place of a lost one.
fn replace(round: &mut Round, queue: QueueId, pod: &WaitingPod, vacancies: &mut Vec<Arc<Placed>>) -> bool {
    let quorum = match &pod.gang {
        Some(gang) if stop::is_in_progress(round, &gang.key, queue) => None,
        Some(_) => Quorum::of(&round.trial, round.pending, queue).ok(),
        None => Some(Quorum::of_singles(pod, vec![pod.clone()])),
    };
    let has_claims =
        |quorum: &Quorum| quorum.pods.iter().all(|pod| VolumeNeeds::of(&pod.class.claims, &round.trial).is_ok());
    let Some(quorum) = quorum.filter(has_claims) else { return false };
    // Topology spread held for the stand-ins in this order, so the later ones must not count yet.
    let is_ruled = quorum.pods.iter().any(WaitingPod::is_ruled);
    let taken = quorum.pods.len().min(vacancies.len());
    let stand_ins = if is_ruled { &vacancies[..] } else { &vacancies[..taken] };
    let fits = taken >= quorum.count
        && (fit_instead(&mut round.trial, &quorum.pods, stand_ins)
            || fit_during_preemption(round, &quorum.pods, stand_ins));
    if !fits && quorum.count > 1 && !round.could_preempt(pod) && !fits_without(&mut round.trial, &quorum, vacancies) {
        return false;
    }
    let free = |placed: Arc<Placed>| -> NodeIndex {
        round.trial.discard(&placed.pod.uid);
        placed.node
    };
    let nodes: Vec<NodeIndex> = vacancies.drain(..taken).map(free).collect();
    if !fits {
        decide::attempt(round, queue);
        return true;
    }
    let placements: Vec<_> = quorum.pods.iter().zip(nodes).map(|(pod, node)| round.trial.place(pod, node)).collect();
    placements.iter().for_each(|placement| round.accept(placement));
    match pod.gang {
        Some(_) => round.pass.gangs.push(placements),
        None => round.pass.placements.extend(placements),
    }
    true
}
