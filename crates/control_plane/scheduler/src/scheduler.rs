//! The scheduler's state machine. It does no I/O and takes the time as an argument, so tests can simulate a cluster.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use pacing::Backoff;
use queueing::Phase;

use crate::model::pod::{SeenPod, Stage, Uid};
use crate::pace::Pace;
use crate::pass::Pass;
use crate::pass::gang_state::State;
use crate::pass::round::Round;
use crate::queued::{Admission, Queued, View};
use crate::report::Reporter;
use crate::reservations::Reservations;
use crate::settings::Settings;
use crate::state::cluster::Cluster;
use crate::state::holds::Hold;
use crate::state::pending::{Pending, Rank, Reported, WaitingPod};
use crate::writes::act::Outcome;
use crate::{decide, gang};

/// Before a failed bind is tried again. The delay grows only with rejections.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// How many parked gangs and preemptors are tried again in a second.
const REVISITS_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Retry {
    /// The Pod still counts on its node, because the bind may have been committed.
    Failed,
    Rejected,
}

/// A Pod whose bind the API has rejected.
#[derive(Debug, Default)]
struct Rejection {
    count: u32,
    /// The Pod, while it backs off.
    pod: Option<Arc<SeenPod>>,
}

/// Parked gangs and preemptors can benefit from changes that open no room for them, so they are tried again in turn.
#[derive(Debug, Default)]
struct Revisits {
    pace: Pace<1000>,
    cursor: Option<Rank>,
    /// The version of the cluster when the last cycle began.
    version: u64,
}

#[derive(Debug)]
pub struct Scheduler {
    pub cluster: Cluster,
    pub pending: Pending,
    pub state: State,
    pub reservations: Reservations,
    settings: Settings,
    queued: Queued,
    reporter: Reporter,
    revisits: Revisits,
    retries: BTreeSet<(DateTime<Utc>, Retry, Uid)>,
    rejections: HashMap<Uid, Rejection>,
}

impl Scheduler {
    pub fn new(settings: Settings) -> Self {
        let mut cluster = Cluster::default();
        cluster.strategy = settings.strategy;
        let (pending, state, reservations, reporter, revisits, retries, rejections) = Default::default();
        Self {
            cluster,
            pending,
            state,
            reservations,
            settings,
            queued: Queued::default(),
            reporter,
            revisits,
            retries,
            rejections,
        }
    }

    pub fn configure(&mut self, settings: Settings) {
        (self.settings, self.cluster.strategy) = (settings, settings.strategy);
    }

    /// Removes all stand-ins, because the engine that they were kept for is gone.
    pub fn forget_queues(&mut self) {
        let pending = self.pending.heads(None).flat_map(|(queue, _)| self.pending.pods(queue)).map(|pod| &pod.seen);
        let all = pending.chain(self.cluster.all_placed().map(|placed| &placed.pod));
        let all = all.chain(self.cluster.holds().iter().map(|hold| &hold.pod));
        self.queued = Queued::default();
        for pod in Vec::from_iter(all.filter(|pod| pod.role().is_some()).cloned()) {
            self.reservations.end(pod.owner());
            self.pod_gone(&pod.uid);
        }
    }

    /// The watch shows a new or updated Pod.
    pub fn pod_changed(&mut self, pod: Arc<SeenPod>, now: DateTime<Utc>) {
        let known = self.cluster.placed(&pod.uid).cloned();
        match (&pod.stage, known) {
            (Stage::Apart | Stage::StandIn(_), _) => self.pod_gone(&pod.uid),
            (Stage::Placed(node), known) => {
                self.stop_waiting(&pod.uid);
                self.cluster.place(&pod, node, now);
                let has_stand_ins = |workload: &Uid| known.is_none() && self.cluster.stand_ins_of(workload).len() > 0;
                self.state.bound_workloads.extend(pod.workload.clone().filter(has_stand_ins));
                let state = |pod: &SeenPod| (pod.stored().is_some(), pod.marks.leaving, pod.is_preempted);
                if known.is_none_or(|known| state(&known.pod) != state(&pod)) {
                    self.activate_gang(&pod);
                }
            }
            // It is assumed on a node, and the watch does not show its bind yet.
            (Stage::Waiting(_), Some(known)) if known.pod.stored().is_some() => {
                let node = self.cluster.node(known.node).name.clone();
                self.cluster.place(&pod, &node, now);
            }
            // A Pod loses its node only when a snapshot is restored.
            (Stage::Waiting(_), _) => self.requeue(pod),
        }
    }

    /// The Pod has ended or was deleted.
    pub fn pod_gone(&mut self, uid: &str) {
        self.stop_waiting(uid);
        if let Some(placed) = self.cluster.placed(uid).cloned() {
            self.cluster.forget(uid);
            self.activate_gang(&placed.pod);
            self.queued.admitted.pod_left(&placed, &mut self.cluster);
        }
    }

    /// This scheduler leads from now on, and has seen all that earlier leaders wrote. Binds that it assumed in an earlier
    /// term can no longer be committed, so their outcomes must not be passed to [`Scheduler::settle`].
    pub fn take_over(&mut self) {
        let assumed = self.cluster.assumed().map(|placed| Arc::clone(&placed.pod));
        let unbound: Vec<_> = assumed.chain(self.rejections.drain().filter_map(|(_, it)| it.pod)).collect();
        unbound.into_iter().for_each(|pod| self.requeue(pod));
        (self.state, self.reservations, self.reporter, self.revisits, self.retries) = Default::default();
        // Another scheduler may have bound the Pods for which stand-ins are kept.
        self.state.bound_workloads.extend(self.cluster.all_placed().filter_map(|placed| placed.pod.workload.clone()));
        let queues: Vec<_> = self.pending.heads(None).map(|(queue, _)| queue).collect();
        let pods: Vec<WaitingPod> = queues.iter().flat_map(|queue| self.pending.pods(*queue)).cloned().collect();
        queues.into_iter().for_each(|queue| self.pending.activate(queue));
        for pod in pods {
            self.cluster.release(&pod.uid);
            let stored = Reported::stored(&pod);
            if stored.message.is_none() || stored.nominated_node.is_some() {
                self.pending.unreported.insert(pod.rank, Arc::clone(&pod.uid));
            } else {
                self.pending.unreported.remove(&pod.rank);
            }
            if let Some(node) = pod.stored_nomination().and_then(|name| self.cluster.index_of(name)) {
                let reservation = stored.message.as_deref().and_then(api::placement::Reservation::of);
                let kind = if reservation.is_some() { Phase::Reserved } else { Phase::Promised };
                let start = reservation.and_then(|reservation| reservation.start);
                self.pending.isolate(&pod.uid);
                self.cluster.hold(Hold::new(Arc::clone(&pod.seen), node, kind, pod.rank, start));
            }
            self.pending.reported_mut(&pod.uid).into_iter().for_each(|reported| *reported = stored.clone());
        }
    }

    #[cfg(test)]
    pub fn pass(&mut self, now: DateTime<Utc>) -> Pass {
        self.pass_with(None, now)
    }

    /// Decides what to write next. Its placements count in the cluster at once.
    pub fn pass_with(&mut self, admission: Option<&mut dyn Admission>, now: DateTime<Utc>) -> Pass {
        let _span = tracing::debug_span!("scheduling_pass", nodes = self.cluster.node_count()).entered();
        self.retry(now);
        let mut round = Round::new(&mut self.cluster, &mut self.pending, &mut self.state, now);
        gang::tick(&mut round);
        self.reservations.review(&mut round, &self.settings);
        self.revisits.activate(&mut round);
        if let Some(admission) = admission {
            self.queued.admitted.place(&mut round);
            self.queued.admitted.trim_all(&mut round);
            let start = round.trial.savepoint();
            let mut view = View::new(&mut round, &mut self.queued, &mut self.reservations, &self.settings);
            admission.decide(&mut view, now).into_iter().for_each(|at| round.pass.wake_by(at));
            // It may have panicked in the middle of a trial.
            round.trial.rollback(start);
            round.trial.cluster.holds.overrides.clear();
            self.queued.admitted.adopt(&mut round);
        }
        let is_complete = decide::place_all(&mut round, None);
        self.queued.admitted.trim_all(&mut round);
        self.reporter.report(&mut round, &self.reservations, &self.settings, is_complete);
        let mut pass = std::mem::take(&mut round.pass);
        drop(round);
        for placement in pass.placements.iter().chain(pass.gangs.iter().flatten()) {
            tracing::debug!(pod = placement.pod.key(), node = placement.node, "placed");
        }
        if !self.cluster.changes.opened.is_empty() {
            pass.wake_by(now);
        }
        self.retries.first().into_iter().for_each(|(at, ..)| pass.wake_by(*at));
        self.state.timers.next_at().into_iter().for_each(|at| pass.wake_by(at));
        pass
    }

    /// A pass has been carried out. What failed is tried again.
    pub fn settle(&mut self, outcome: Outcome, now: DateTime<Utc>) {
        self.state.settle(&outcome.survivors, now);
        for failed in outcome.failed {
            self.retries.insert((now + RETRY.delay(0), Retry::Failed, Arc::clone(&failed.pod.uid)));
        }
        for rejected in outcome.rejected {
            // Other Pods may use its room during the back-off.
            let Some(pod) = self.assumed(&rejected.pod.uid) else { continue };
            self.cluster.forget(&pod.uid);
            self.activate_gang(&pod);
            let rejection = self.rejections.entry(Arc::clone(&pod.uid)).or_default();
            let delay = RETRY.delay(rejection.count);
            self.retries.insert((now + delay, Retry::Rejected, Arc::clone(&pod.uid)));
            *rejection = Rejection { count: rejection.count.saturating_add(1), pod: Some(pod) };
        }
        outcome.untold.iter().for_each(|uid| self.reporter.failed(uid, &mut self.pending, now));
    }

    fn retry(&mut self, now: DateTime<Utc>) {
        // A time beyond the longest delay means that the clock has been set back.
        while self.retries.first().is_some_and(|(at, ..)| *at <= now || *at > now + RETRY.delay(u32::MAX))
            && let Some((_, retry, uid)) = self.retries.pop_first()
        {
            let pod = match retry {
                Retry::Failed => self.assumed(&uid),
                Retry::Rejected => self.rejections.get_mut(&uid).and_then(|rejection| rejection.pod.take()),
            };
            pod.into_iter().for_each(|pod| self.requeue(pod));
        }
    }

    /// The Pod, if it is placed but not known to be bound.
    fn assumed(&self, uid: &str) -> Option<Arc<SeenPod>> {
        self.cluster.placed(uid).map(|placed| Arc::clone(&placed.pod)).filter(|pod| pod.stored().is_some())
    }

    fn requeue(&mut self, pod: Arc<SeenPod>) {
        if let Some(placed) = self.cluster.placed(&pod.uid).cloned() {
            self.cluster.forget(&pod.uid);
            self.queued.admitted.pod_left(&placed, &mut self.cluster);
        }
        self.queued.admitted.pod_waits(&pod);
        self.rejections.entry(Arc::clone(&pod.uid)).and_modify(|rejection| rejection.pod = None);
        self.cluster.learn(&pod.class);
        self.pending.insert(pod, self.cluster.census());
    }

    fn stop_waiting(&mut self, uid: &str) {
        self.pending.remove(uid);
        self.cluster.release(uid);
        self.rejections.remove(uid);
    }

    fn activate_gang(&mut self, member: &SeenPod) {
        member.gang.iter().for_each(|gang| self.pending.activate_owner(&gang.key));
    }
}

impl Revisits {
    fn activate(&mut self, round: &mut Round) {
        let version = round.trial.version();
        if (self.cursor.is_none() && self.version == version) || !self.pace.begin(round.now) {
            return;
        }
        if self.cursor.is_none() {
            self.version = version;
        }
        let heads =
            round.pending.heads(self.cursor).filter(|(_, head)| head.gang.is_some() || round.could_preempt(head));
        let queues: Vec<_> = heads.map(|(queue, head)| (queue, head.rank)).take(REVISITS_MAX + 1).collect();
        self.cursor = queues.get(REVISITS_MAX).map(|(_, rank)| *rank);
        queues.into_iter().take(REVISITS_MAX).for_each(|(queue, _)| round.pending.activate(queue));
    }
}
