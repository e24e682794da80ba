//! Decides which pending Pods get a new `PodScheduled` condition, and with which message.
//!
//! Each such write also costs an event and a write of the Job's status. So that a deep backlog does not slow its own
//! drain, the writes are rate-limited, in this order:
//!
//! 1. Changes of `status.nominatedNodeName`, which are not limited.
//! 2. First messages, newest Pod first. They are not limited while no Pod is being placed.
//! 3. Outdated messages. A sweep finds them, a few queues at a time.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use api::placement::NEVER_FITS;
use chrono::{DateTime, TimeDelta, Utc};

use crate::model::pod::{Uid, earliest};
use crate::pace::Pace;
use crate::pass::round::Round;
use crate::pass::{PASS_LIMIT, Refusal};
use crate::placement::diagnosis;
use crate::placement::full_disk::FullDisk;
use crate::placement::volume_needs::VolumeNeeds;
use crate::reservations::{self, Reservations};
use crate::settings::Settings;
use crate::state::pending::{Pending, QueueId, Rank, Reported, WaitingPod};

/// A Pod's message changes at most this often.
pub const REPORT_AGAIN_AFTER: TimeDelta = TimeDelta::seconds(10);
/// A claim is often created together with its Pod, so a problem with it is reported only for Pods older than this.
const CLAIM_GRACE: TimeDelta = TimeDelta::seconds(2);
const RETRY_AFTER: TimeDelta = TimeDelta::seconds(1);

const BURST: f64 = PASS_LIMIT as f64;
/// Writes per second while Pods are being placed, and otherwise.
const RATE_BUSY: f64 = 20.0;
const RATE_IDLE: f64 = 200.0;
/// One step of the sweep explains at most this many queues, evaluates about this many nodes, and visits this many Pods.
const SWEEP_QUEUES: usize = 64;
const SWEEP_NODES: usize = 20_000;
const SWEEP_PODS: usize = 2_048;

#[derive(Debug, Default)]
pub struct Reporter {
    /// Single Pods to look at again.
    due: BTreeSet<(DateTime<Utc>, Uid)>,
    /// The part of the burst that has been used.
    spent: f64,
    refilled_at: Option<DateTime<Utc>>,
    /// It is due once no Pod has been placed for five seconds. A shorter pause may be a stall of a loaded server.
    idle: Pace<5000>,
    step_pace: Pace<250>,
    sweep_pace: Pace<1000>,
    /// The head of the queue at which the sweep continues, and the Pod in that queue.
    cursor: Option<(Rank, QueueId, Rank)>,
    /// The version of the cluster when the last sweep began.
    swept_version: u64,
    /// The last sweep has skipped Pods that become due then.
    sweep_again_at: Option<DateTime<Utc>>,
}

/// What all Pods of a queue are told.
#[derive(Debug, Clone)]
struct Explanation {
    text: Arc<Diagnosis>,
    /// The text with [`NEVER_FITS`], if that is true.
    never_fits: Option<Arc<Diagnosis>>,
    is_about_claims: bool,
    full_disk: Option<Arc<FullDisk>>,
}

/// The reports of one pass.
struct Batch<'a, 'r> {
    round: &'a mut Round<'r>,
    reservations: &'a Reservations,
    /// From this age, a Pod that no Job controls is told that it never fits.
    never_fits_after: TimeDelta,
    by_queue: HashMap<QueueId, Option<Explanation>>,
    /// For classes that have room on no node, by [`crate::model::class::Class::needs_id`].
    by_needs: HashMap<usize, Option<Explanation>>,
    /// By the same key.
    full_disks: HashMap<usize, Option<Arc<FullDisk>>>,
}

impl Reporter {
    /// Adds refusals to the pass. `is_complete`: every queue has been tried, so every pending Pod fits nowhere.
    pub fn report(&mut self, round: &mut Round, reservations: &Reservations, settings: &Settings, is_complete: bool) {
        let now = round.now;
        self.due.extend(round.renominated.drain(..).map(|uid| (DateTime::<Utc>::MIN_UTC, uid)));
        if !round.pass.created.is_empty() {
            self.idle.restart(now);
        }
        if round.has_new_messages {
            self.sweep_again_at = Some(now);
        }
        if !is_complete {
            return;
        }
        let is_idle = self.idle.due(now) == now;
        let elapsed = self.refilled_at.replace(now).map_or(0.0, |at| (now - at).as_seconds_f64().max(0.0));
        self.spent = (self.spent - elapsed * if is_idle { RATE_IDLE } else { RATE_BUSY }).max(0.0);
        let never_fits_after = settings.reserve_after.or(Settings::default().reserve_after).unwrap_or_default();
        let (by_queue, by_needs, full_disks) = Default::default();
        let mut batch = Batch { round, reservations, never_fits_after, by_queue, by_needs, full_disks };
        self.report_due(&mut batch);
        self.report_new(&mut batch, is_idle);
        self.sweep(&mut batch);
        round.pass.refusals.sort_by_key(|refusal| refusal.pod.rank);
        self.set_alarm(round);
    }

    /// The Pod's status could not be written.
    pub fn failed(&mut self, uid: &Uid, pending: &mut Pending, now: DateTime<Utc>) {
        let Some(stored) = pending.get(uid).map(|pod| Reported::stored(pod)) else { return };
        if let Some(reported) = pending.reported_mut(uid) {
            // A first conflict is retried soon. After that, the usual pause applies.
            *reported = Reported { at: reported.at.filter(|_| reported.has_failed), has_failed: true, ..stored };
            self.due.insert((now + RETRY_AFTER, Arc::clone(uid)));
        }
    }

    fn has_budget(&self, batch: &Batch) -> bool {
        self.spent + 1.0 <= BURST && !batch.is_full()
    }

    fn report_due(&mut self, batch: &mut Batch) {
        while !batch.is_full()
            && self.due.first().is_some_and(|(at, _)| *at <= batch.round.now)
            && let Some((_, uid)) = self.due.pop_first()
        {
            let Some(pod) = batch.round.pending.get(&uid) else { continue };
            if batch.is_renominated(pod) {
                self.due.extend(batch.report(&uid).map(|at| (at, uid)));
            } else {
                let rank = pod.rank;
                batch.round.pending.unreported.insert(rank, uid);
            }
        }
    }

    fn report_new(&mut self, batch: &mut Batch, is_idle: bool) {
        let mut visits = 0;
        while (self.has_budget(batch) || (is_idle && !batch.is_full()))
            && visits < SWEEP_PODS
            && batch.by_queue.len() < PASS_LIMIT
            && let Some((_, uid)) = batch.round.pending.unreported.pop_last()
        {
            let before = batch.round.pass.refusals.len();
            self.due.extend(batch.report(&uid).map(|at| (at, uid)));
            self.spent = BURST.min(self.spent + (batch.round.pass.refusals.len() - before) as f64);
            visits += 1;
        }
    }

    fn sweep(&mut self, batch: &mut Batch) {
        let now = batch.round.now;
        if self.sweep_due(batch.round).is_none_or(|due| due > now) || !self.has_budget(batch) {
            return;
        }
        if self.cursor.is_none() {
            self.sweep_pace.restart(now);
            (self.swept_version, self.sweep_again_at) = (batch.round.trial.version(), None);
        }
        self.step_pace.restart(now);
        let (pending, cursor) = (&*batch.round.pending, self.cursor.take());
        let pods = pending.heads(cursor.map(|(head, ..)| head)).flat_map(|(id, head)| {
            let from = cursor.filter(|(_, queue, _)| *queue == id).map_or(head.rank, |(.., pod)| pod);
            let pods = pending.queue(id).into_iter().flat_map(move |queue| queue.pods.range(from..));
            pods.map(move |(rank, pod)| ((head.rank, id, *rank), Arc::clone(&pod.uid)))
        });
        let queues_max = (SWEEP_NODES / batch.round.trial.node_count().max(1)).clamp(2, SWEEP_QUEUES);
        let (mut queues, mut visits) = (0, Vec::new());
        for (position, uid) in pods {
            queues += usize::from(position.0 == position.2);
            if queues > queues_max || visits.len() == SWEEP_PODS {
                self.cursor = Some(position);
                break;
            }
            visits.push((position, uid));
        }
        for (position, uid) in visits {
            if !self.has_budget(batch) {
                self.cursor = Some(position);
                return;
            }
            let before = batch.round.pass.refusals.len();
            self.sweep_again_at = earliest(self.sweep_again_at, batch.report(&uid));
            self.spent += (batch.round.pass.refusals.len() - before) as f64;
        }
    }

    /// When the next step of a sweep is due.
    fn sweep_due(&self, round: &Round) -> Option<DateTime<Utc>> {
        if self.cursor.is_some() {
            return Some(self.step_pace.due(round.now));
        }
        let changed = (self.swept_version != round.trial.version()).then_some(round.now);
        let wanted = earliest(changed, self.sweep_again_at).filter(|_| !round.pending.is_empty())?;
        Some(wanted.max(self.sweep_pace.due(round.now)))
    }

    fn set_alarm(&self, round: &mut Round) {
        let soon = round.now + TimeDelta::milliseconds(100);
        let unreported = (!round.pending.unreported.is_empty()).then_some(soon);
        let due = self.due.first().map(|(at, _)| *at);
        if let Some(at) = [unreported, due, self.sweep_due(round)].into_iter().flatten().min() {
            round.pass.wake_by(at.max(soon));
        }
    }
}

impl Batch<'_, '_> {
    fn is_full(&self) -> bool {
        self.round.pass.refusals.len() >= PASS_LIMIT
    }

    fn nominated_node(&self, pod: &WaitingPod) -> Option<&str> {
        self.round.trial.nomination(&pod.uid).map(|(node, _)| self.round.trial.node(node).name.as_str())
    }

    fn is_renominated(&self, pod: &WaitingPod) -> bool {
        self.nominated_node(pod) != pod.reported.nominated_node.as_deref()
    }

    /// Adds a refusal if the Pod's status is outdated and may be written now. Returns when to look at the Pod again.
    fn report(&mut self, uid: &str) -> Option<DateTime<Utc>> {
        let (now, queue) = (self.round.now, self.round.pending.queue_of(uid)?);
        self.round.pending.get(uid)?.stored()?;
        let explanation = self.explanation(queue);
        let pod = self.round.pending.get(uid)?;
        let is_renominated = self.is_renominated(pod);
        let (message, again_at) = match &explanation {
            Some(explanation) => self.message(pod, explanation),
            None if is_renominated => (Arc::new("The Pod is waiting to be scheduled.".into()), None),
            None => return None,
        };
        if !is_renominated {
            if pod.reported.message.as_ref().is_some_and(|reported| reported.message == message.message) {
                return again_at;
            }
            let grace = explanation.filter(|it| it.is_about_claims).map(|_| pod.created + CLAIM_GRACE);
            let due = grace.max(pod.reported.at.map(|at| at.min(now) + REPORT_AGAIN_AFTER));
            if due.is_some_and(|due| due > now) {
                return due;
            }
        }
        let nominated_node: Option<Arc<str>> = self.nominated_node(pod).map(Arc::from);
        let refusal = Refusal {
            pod: pod.clone(),
            message: Arc::clone(&message),
            nominated_node: nominated_node.as_deref().unwrap_or_default().to_owned(),
        };
        self.round.pass.refusals.push(refusal);
        let reported = self.round.pending.reported_mut(uid)?;
        (reported.message, reported.nominated_node, reported.at) = (Some(message), nominated_node, Some(now));
        again_at
    }

    /// The Pod's message, and when it changes by the passing of time alone.
    fn message(&self, pod: &WaitingPod, explanation: &Explanation) -> (Arc<Diagnosis>, Option<DateTime<Utc>>) {
        let and = |more| (Arc::new(Diagnosis::clone(&explanation.text).and(more)), None);
        if let Some(reservation) = self.reservations.describe(pod, &self.round.trial) {
            return and(Diagnosis::new(reservation.to_string(), reservation));
        }
        if let Some(disk) = &explanation.full_disk {
            return and(disk.describe(pod.namespace()));
        }
        let Some(never_fits) = &explanation.never_fits else {
            let reserver = self.round.trial.describe_reserver(pod, &explanation.text);
            return reserver.map_or_else(|| (Arc::clone(&explanation.text), None), and);
        };
        // A Job reports this at once. Other Pods start with Kubernetes' exact text.
        let from = pod.created + self.never_fits_after;
        if from <= self.round.now || pod.stored().is_some_and(|stored| stored.is_of_job) {
            (Arc::clone(never_fits), None)
        } else {
            (Arc::clone(&explanation.text), Some(from))
        }
    }

    fn explanation(&mut self, queue: QueueId) -> Option<Explanation> {
        if let Some(known) = self.by_queue.get(&queue) {
            return known.clone();
        }
        let head = self.round.pending.head(queue)?.clone();
        let mut explanation = if head.gang.is_some() { self.explain_gang(queue) } else { self.explain_pod(&head) };
        if let Some(explanation) = explanation.as_mut().filter(|it| it.never_fits.is_none() && !it.is_about_claims) {
            let find = || FullDisk::find(&head.class, &self.round.trial).map(Arc::new);
            explanation.full_disk = self.full_disks.entry(head.class.needs_id()).or_insert_with(find).clone();
        }
        self.by_queue.insert(queue, explanation.clone());
        explanation
    }

    fn explain_gang(&self, queue: QueueId) -> Option<Explanation> {
        let text = self.round.pending.queue(queue)?.gang_message.clone()?;
        let demand = reservations::demand(queue, self.round);
        let never_fits = demand.is_some_and(|demand| demand.never_fits(&self.round.trial));
        Some(Explanation::new(text, never_fits, false))
    }

    fn explain_pod(&mut self, pod: &WaitingPod) -> Option<Explanation> {
        let trial = &mut self.round.trial;
        if VolumeNeeds::of(&pod.class.claims, trial).is_err() {
            return Some(Explanation::new(trial.explain(pod)?.into(), false, true));
        }
        let claims = trial.describe_claims(pod);
        if trial.has_room(pod) {
            return Some(Explanation::new(trial.explain(pod)?.and(claims).into(), false, false));
        }
        let explain =
            || Some(Explanation::new(trial.explain(pod)?.into(), diagnosis::never_fits(&pod.class, trial), false));
        let shared = self.by_needs.entry(pod.class.needs_id()).or_insert_with(explain).as_ref()?;
        Some(Explanation::new(Diagnosis::clone(&shared.text).and(claims).into(), shared.never_fits.is_some(), false))
    }
}

impl Explanation {
    fn new(text: Arc<Diagnosis>, never_fits: bool, is_about_claims: bool) -> Self {
        Self {
            never_fits: never_fits
                .then(|| Diagnosis::clone(&text).and(Diagnosis::new(NEVER_FITS, CauseType::NeverFits)).into()),
            text,
            is_about_claims,
            full_disk: None,
        }
    }
}
