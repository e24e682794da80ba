//! The scheduler's part in admitting queued workloads. The engine of `queueing` runs inside a pass, and uses the same trial,
//! victim search and reservations as pending Pods do. See docs/internals/queues.md.

mod admitted;
mod stand_in;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use api::cause::Diagnosis;
use api::time::Instant;
use queueing::nodes::{Ask, Candidate, Nodes, Obstacle, Occupancy, Occupant, Permits, Placement, Versions};
use queueing::{Id, Kept, Phase};

use self::admitted::Admitted;
pub use self::stand_in::describe;
use self::stand_in::{StandIn, StandIns};
use crate::gang::{fit, topology};
use crate::model::pod::SeenPod;
use crate::model::resources::Resources;
use crate::pass::preempt_plan::{Cause, Preemption};
use crate::pass::round::Round;
use crate::placement::volume_needs::VolumeNeeds;
use crate::placement::{avoided, filter};
use crate::preempt::{self, Allowed};
use crate::reservations::Reservations;
use crate::settings::Settings;
use crate::state::cluster::{NodeIndex, Placed};
use crate::state::holds::Hold;
use crate::state::pending::Rank;

/// Decides about queued workloads within a pass.
pub trait Admission {
    /// Returns when it must be called again even if nothing changes.
    fn decide(&mut self, nodes: &mut dyn Nodes, now: Instant) -> Option<Instant>;
}

/// What is remembered between passes.
#[derive(Debug, Default)]
pub struct Queued {
    pub admitted: Admitted,
    stand_ins: StandIns,
    /// The workloads that have asked for a reservation, with the number of reviews before that.
    asked: HashMap<Id, u64>,
}

/// A pass, as the engine sees it.
pub struct View<'a, 'r> {
    round: &'a mut Round<'r>,
    queued: &'a mut Queued,
    reservations: &'a mut Reservations,
    settings: &'a Settings,
    /// The pending Pods up to this rank have been tried.
    tried: Option<Rank>,
    headroom: Option<(u64, Resources)>,
}

impl<'a, 'r> View<'a, 'r> {
    pub fn new(
        round: &'a mut Round<'r>,
        queued: &'a mut Queued,
        reservations: &'a mut Reservations,
        settings: &'a Settings,
    ) -> Self {
        Self { round, queued, reservations, settings, tried: None, headroom: None }
    }

    /// `None` for a workload that gets only quota.
    fn stand_in(&mut self, ask: &Ask) -> Option<StandIn> {
        ask.waiting.shape.needs_nodes.then(|| self.queued.stand_ins.get(ask, self.round))
    }

    /// Tries something without these Pods: first beside all reservations of the workload's pool, and then in those that it may take.
    fn attempt<T>(
        &mut self,
        ask: &Ask,
        without: &[Id],
        mut attempt: impl FnMut(&mut Round<'r>) -> Option<T>,
    ) -> Option<T> {
        let start = self.round.trial.savepoint();
        for uid in without {
            self.round.trial.remove(uid);
        }
        let attempts = 1 + usize::from(ask.rivals.iter().any(|(_, may_take)| *may_take));
        let found = [false, true].into_iter().take(attempts).find_map(|takes| {
            let binds = |(id, may_take): &(Id, bool)| (stand_in::owner(id), !(takes && *may_take));
            self.round.trial.cluster.holds.overrides = ask.rivals.iter().map(binds).collect();
            attempt(self.round)
        });
        self.round.trial.cluster.holds.overrides.clear();
        self.round.trial.rollback(start);
        found
    }

    fn promised(&self, id: &Id) -> Vec<Arc<Placed>> {
        self.round.trial.stand_ins_of(id).filter(|it| it.pod.role() == Some(Phase::Promised)).cloned().collect()
    }

    /// By node.
    fn vacated(&self, id: &Id) -> impl Iterator<Item = &Hold> {
        self.round
            .trial
            .holds()
            .iter()
            .filter(move |it| it.kind == Phase::Vacated && it.pod.workload.as_ref() == Some(id))
    }

    fn names(&self, nodes: impl IntoIterator<Item = NodeIndex>) -> Vec<String> {
        nodes.into_iter().map(|node| self.round.trial.node(node).name.clone()).collect()
    }

    fn occupant(&self, placed: &Placed, losses: &preempt::Losses) -> Occupant {
        let (pod, Round { trial, state, now, .. }) = (&placed.pod, &*self.round);
        let is_stuck = trial.node(placed.node).offer.as_ref().is_none_or(|offer| offer.is_unready)
            || state.awaited_until(pod, *now).is_some_and(|until| until <= *now);
        let grace = pod.deletion.map_or(pod.grace, |end| (end - *now).num_seconds());
        let (state, grace) = match pod.role() {
            Some(Phase::Vacated) => (Occupancy::Leaving, 0),
            Some(_) => (Occupancy::Expected, 0),
            None if is_stuck => (Occupancy::Stuck, grace),
            None if state.is_leaving(pod) => (Occupancy::Leaving, grace),
            None => (Occupancy::Running, grace),
        };
        let gang = pod.gang.as_ref().filter(|gang| gang.preempt_together).map(|gang| &gang.key);
        let group = Arc::clone(pod.workload.as_ref().or(gang).unwrap_or(&pod.uid));
        Occupant {
            uid: Arc::clone(&pod.uid),
            group,
            state,
            priority: pod.preemption_priority,
            grace,
            loss: losses.of(placed),
            since: placed.since,
        }
    }
}

/// The nodes of as many Pods as fit one topology domain, up to `most`. Leaves the trial unchanged.
fn place(round: &mut Round, stand_in: &StandIn, ask: &Ask, most: usize) -> Vec<NodeIndex> {
    let domains = topology::domains(&round.trial, &stand_in.quorum(ask, most.min(2), round));
    let (start, mut best) = (round.trial.savepoint(), Vec::new());
    let preferred = Vec::from_iter(ask.preferred.iter().filter_map(|name| round.trial.index_of(name)));
    let domains = domains.map_or(vec![None], |domains| domains.into_iter().map(Some).collect());
    for domain in (!preferred.is_empty()).then_some(Some(preferred)).into_iter().chain(domains) {
        let mut nodes = Vec::new();
        for pod in stand_in.pods(ask, most, round).take(most) {
            let Some(node) = fit::find(&mut round.trial, &pod, domain.as_deref()) else {
                if round.trial.holds().iter().next().is_some() && round.trial.has_room(&pod) {
                    round.state.held_back_at = Some(round.now);
                }
                break;
            };
            nodes.push(node);
            if nodes.len() < most {
                round.trial.place(&pod, node);
            }
        }
        round.trial.rollback(start);
        if nodes.len() == most {
            return nodes;
        }
        best = std::cmp::max_by_key(nodes, best, Vec::len);
    }
    best
}

impl Nodes for View<'_, '_> {
    fn versions(&self) -> Versions {
        let cluster = &self.round.trial;
        Versions { all: cluster.version(), nodes: cluster.nodes_version, storage: cluster.storage_version }
    }

    fn take_turn(&mut self, priority: i32, since: Instant) -> bool {
        let rank = Some((Reverse(priority), since.timestamp(), u64::MAX));
        let is_done = self.round.pending.is_empty() || rank <= self.tried || crate::decide::place_all(self.round, rank);
        self.tried = self.tried.max(rank.filter(|_| is_done));
        is_done
    }

    fn headroom(&mut self, resource: &str) -> i128 {
        let cluster = &self.round.trial;
        self.headroom.take_if(|(version, _)| *version != cluster.version());
        let (_, most) = self.headroom.get_or_insert_with(|| {
            let mut most = Resources::default();
            for (_, node, offer) in cluster.offers().filter(|(.., offer)| !offer.unschedulable && !offer.is_unready) {
                let mut free = offer.allocatable.clone();
                free.subtract(&node.load.requested);
                most.raise_to(&free);
            }
            (cluster.version(), most)
        });
        most.named(resource)
    }

    fn obstacle(&mut self, ask: &Ask) -> Option<Obstacle> {
        self.stand_in(ask)?.together.err()
    }

    fn runs_in_waves(&mut self, ask: &Ask) -> bool {
        let shape = &ask.waiting.shape;
        shape.together == 0 && shape.min_count > 1 && self.stand_in(ask).is_some_and(|it| matches!(it.together, Ok(1)))
    }

    fn dropped_exclusions(&mut self, ask: &Ask) -> usize {
        let Some(StandIn { pod, .. }) = self.stand_in(ask) else { return 0 };
        if !pod.class.excludes_nodes() {
            return 0;
        }
        let cluster = &*self.round.trial;
        let Ok(volumes) = VolumeNeeds::of(&pod.class.claims, cluster) else { return 0 };
        avoided::Exclusions::of(&pod, &volumes, cluster, self.round.now).dropped
    }

    fn fit(&mut self, ask: &Ask, (least, most): (i32, i32), without: &[Id]) -> Option<Placement> {
        let Some(stand_in) = self.stand_in(ask) else { return Some(Placement { count: most, nodes: Vec::new() }) };
        let (needed, most, promised) = (stand_in.needed(least)?, usize::try_from(most).ok()?, self.promised(&ask.id));
        let pods = Vec::from_iter(stand_in.pods(ask, needed, self.round).take(promised.len()));
        let without = Vec::from_iter(without.iter().chain(promised.iter().map(|placed| &placed.pod.uid)).cloned());
        let nodes = self.attempt(ask, &without, |round| {
            if (needed..=most).contains(&promised.len()) && admitted::fit_instead(&mut round.trial, &pods, &promised) {
                return Some(promised.iter().map(|placed| placed.node).collect());
            }
            Some(place(round, &stand_in, ask, most)).filter(|nodes| nodes.len() >= needed)
        })?;
        Some(Placement { count: least.max(i32::try_from(nodes.len()).ok()?), nodes: self.names(nodes) })
    }

    fn is_constrained(&mut self, ask: &Ask) -> bool {
        let pod = self
            .stand_in(ask)
            .filter(|it| matches!(it.together, Ok(1)))
            .and_then(|it| it.pods(ask, 1, self.round).next());
        pod.is_some_and(|pod| pod.has_relations() && self.round.trial.has_room(&pod))
    }

    fn is_crowded_out(&mut self, ask: &Ask, is_in_pool: &dyn Fn(&Id) -> bool) -> bool {
        let Some(StandIn { pod, .. }) = self.stand_in(ask) else { return false };
        let usable =
            self.round.trial.offers().filter(|(_, node, it)| filter::admits(&pod.class, &node.name, it).is_ok());
        usable.filter(|(_, node, _)| !node.has_free(&pod.class.requested)).any(|(_, node, offer)| {
            let mut taken = Resources::default();
            let own = node.pods.iter().filter(|it| it.pod.workload.as_ref().is_some_and(is_in_pool));
            own.for_each(|placed| taken.add(&placed.pod.class.requested));
            pod.class.requested.fits(&offer.allocatable, &taken)
        })
    }

    fn explain(&mut self, ask: &Ask) -> Diagnosis {
        let Some(stand_in) = self.stand_in(ask) else { return Diagnosis::default() };
        let count = stand_in.together.clone().unwrap_or(1);
        self.attempt(ask, &[], |round| Some(stand_in.explain(ask, count, round))).unwrap_or_default()
    }

    fn keep(&mut self, ask: &Ask, placement: &Placement, phase: Phase) {
        let Some(stand_in) = self.stand_in(ask) else { return };
        let trial = &mut self.round.trial;
        for node in Vec::from_iter(placement.nodes.iter().filter_map(|name| trial.index_of(name))) {
            trial.settle(admitted::kept(&stand_in.pod, phase, trial), node);
        }
    }

    fn hold_vacated(&mut self, ask: &Ask, count: i32) {
        let Some(stand_in) = self.stand_in(ask) else { return };
        let held = Vec::from_iter(self.vacated(&ask.id).map(|hold| hold.node));
        let rivals = ask.rivals.iter().map(|(id, may_take)| (stand_in::owner(id), !may_take));
        self.round.trial.cluster.holds.overrides = rivals.collect();
        let mut nodes = place(self.round, &stand_in, ask, usize::try_from(count).unwrap_or_default());
        self.round.trial.cluster.holds.overrides.clear();
        nodes.sort_unstable();
        if nodes != held {
            self.release_vacated(&ask.id);
            for (waiting, node) in stand_in.pods(ask, nodes.len(), self.round).zip(nodes) {
                let pod =
                    Arc::new(SeenPod { uid: format!("vacated:{}", waiting.uid).into(), ..SeenPod::clone(&waiting) });
                self.round.trial.cluster.hold(Hold::new(pod, node, Phase::Vacated, waiting.rank, None));
            }
        }
    }

    fn release_vacated(&mut self, id: &Id) {
        for uid in Vec::from_iter(self.vacated(id).map(|hold| Arc::clone(&hold.pod.uid))) {
            self.round.trial.cluster.release(&uid);
            self.round.pass.wake_by(self.round.now);
        }
    }

    fn relocate(&mut self, reshaped: &[Ask]) {
        for ask in reshaped {
            if self.round.trial.stand_ins_of(&ask.id).len() > 0
                && let Some(stand_in) = self.stand_in(ask)
            {
                self.queued.admitted.reshape(&ask.id, &stand_in.pod, &mut self.round.trial);
            }
        }
        self.queued.admitted.relocate(&mut self.round.trial);
    }

    fn reserve(&mut self, ask: &Ask, at_once: bool) {
        let is_wanted = self.settings.reserve_after.is_some() && !self.queued.asked.contains_key(&ask.id);
        let Some(stand_in @ StandIn { together: Ok(count), .. }) = &self.stand_in(ask).filter(|_| is_wanted) else {
            return;
        };
        stand_in.pods(ask, *count, self.round).take(*count).for_each(|pod| self.round.pending.insert_stand_in(pod));
        self.queued.asked.insert(Arc::clone(&ask.id), self.reservations.reviews);
        if let Some(queue) = self.round.pending.gang_queue(&stand_in::owner(&ask.id)).filter(|_| at_once) {
            self.reservations.grant_to(queue, self.round);
        }
        self.round.pass.wake_by(api::time::later(self.round.now, 1));
    }

    fn reserved(&self, id: &Id) -> Option<Kept<Vec<String>>> {
        let (reviews, Round { pending, now, .. }) = (*self.queued.asked.get(id)?, &*self.round);
        let Some(kept) = self.reservations.granted().iter().find(|it| it.room.workload() == Some(id)) else {
            let created = pending.head(pending.gang_queue(&stand_in::owner(id))?)?.created;
            return (reviews == self.reservations.reviews && *now - created >= self.settings.reserve_after?)
                .then(|| Kept::reserve(Vec::new(), 0, *now));
        };
        Some(kept.with(self.names(kept.room.nodes.iter().copied())))
    }

    fn workloads_on(&self, nodes: &[String]) -> Vec<Id> {
        let nodes = nodes.iter().filter_map(|name| self.round.trial.index_of(name));
        nodes.flat_map(|node| &self.round.trial.node(node).pods).filter_map(|it| it.pod.workload.clone()).collect()
    }

    fn reservers(&self) -> Vec<Id> {
        self.reservations.granted().iter().filter_map(|it| it.room.workload().cloned()).collect()
    }

    fn withdraw(&mut self, id: &Id) {
        let (owner, version) = (stand_in::owner(id), self.round.trial.version());
        self.promised(id).iter().for_each(|placed| self.round.trial.discard(&placed.pod.uid));
        let pods = self.round.pending.gang_queue(&owner).into_iter().flat_map(|queue| self.round.pending.pods(queue));
        for uid in Vec::from_iter(pods.map(|pod| Arc::clone(&pod.uid))) {
            self.round.pending.remove(&uid);
            self.round.trial.cluster.release(&uid);
        }
        self.queued.asked.remove(id);
        self.reservations.end(&owner);
        if self.round.trial.version() != version {
            // Workloads that this pass has already tried may fit now.
            self.round.pass.wake_by(self.round.now);
        }
    }

    fn resize(&mut self, id: &Id, count: i32) {
        self.queued.admitted.resize(id, usize::try_from(count).unwrap_or_default(), &mut self.round.trial);
        if count == 0 {
            self.queued.stand_ins.forget(id);
        }
    }

    fn pods(&self, id: &Id) -> usize {
        self.round.trial.pods_of(id).len()
    }

    fn ends(&self, id: &Id) -> Vec<Instant> {
        self.round.trial.pods_of(id).chain(self.round.trial.stand_ins_of(id)).filter_map(|placed| placed.end).collect()
    }

    fn lowest_priority(&self) -> Option<i32> {
        self.round.trial.lowest_priority()
    }

    fn occupants(&self) -> Vec<Occupant> {
        let placed = self.round.trial.all_placed().filter(|placed| placed.pod.role() != Some(Phase::Promised));
        let losses = preempt::Losses::new(&self.round.trial, self.round.now);
        placed.map(|placed| self.occupant(placed, &losses)).collect()
    }

    fn make_room(
        &mut self,
        ask: &Ask,
        count: i32,
        leaving: &[Id],
        candidates: &[&Candidate],
        permits: Permits<'_>,
    ) -> Option<Vec<usize>> {
        let stand_in = self.stand_in(ask)?;
        let quorum = stand_in.quorum(ask, stand_in.needed(count)?, self.round);
        // Room that is only reserved is cheaper than any victim.
        let rivals = ask.rivals.iter().map(|(id, may_take)| (stand_in::owner(id), !may_take));
        self.attempt(&Ask { rivals: Vec::new(), ..ask.clone() }, leaving, |round| {
            round.trial.cluster.holds.overrides = rivals.clone().collect();
            preempt::choose(round, &quorum, Allowed::new(candidates, permits))
        })
    }

    fn preempt(&mut self, ask: &Ask, pods: &[Id], why: &str) {
        let (preemptor, mut victims) = (self.stand_in(ask).map(|stand_in| stand_in.pod), Vec::new());
        for placed in Vec::from_iter(pods.iter().filter_map(|uid| self.round.trial.placed(uid)).cloned()) {
            victims.extend(preempt::evict(self.round, &placed, &Cause::Queue(why.into())));
        }
        self.round.pass.preemptions.push(Preemption { preemptor, victims });
    }
}
