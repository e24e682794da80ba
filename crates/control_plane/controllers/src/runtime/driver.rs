//! Runs one controller: takes keys from its queue, lets it decide, commits what it decided.
//!
//! ```text
//!  queue --keys--> plan (observe, decide) --Plans--> one Commit, a group each --+
//!    ^                                                                          |
//!    |   done(key): only when the informer of every kind that the Plan wrote    |  committed: events
//!    +-- has reached the Commit's revision, so nothing is decided twice <-------+
//!        conflict, error: looked at again, a little later each time
//!        rejected write: looked at again at once, without that write (see `rejected`)
//! ```
//!
//! Sometimes that is not enough, and all informers must have reached the revision of the key's object: see [`crate::runtime::footing`]. If
//! deciding panics, the fault is logged, and the other keys go on.
//!
//! Only the process that has the claim decides. When it has won the claim, it first waits until its informers know everything
//! that earlier holders wrote. Each group carries the claim and its epoch (the fence), and the store refuses it once another
//! process has the claim: so what a leader still sends after it was replaced has no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use api::cause::Diagnosed;
use api::proto::meta_v1::Status;
use chrono::{DateTime, Utc};
use client::commit::GROUP_OPS_MAX;
use client::{Client, EventDraft, Fence, Group, GroupResult, Recorder, WorkQueue};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cache::informers::Informers;
use crate::metrics::Metrics;
use crate::runtime::footing::{Doubts, Footing};
use crate::runtime::pacer::Pacer;
use crate::runtime::plan::Plan;
use crate::runtime::rejected::{Rejected, Rejections, Target, Verdict};
use crate::runtime::rush::Rush;
use crate::runtime::standby::Standby;

/// Keys that are decided together; as many groups as a Commit takes.
const BATCH_KEYS_MAX: usize = client::commit::COMMIT_GROUPS_MAX;
/// Commits under way at once: while one waits for the disk, the next is made.
const COMMITS_MAX: usize = 6;

/// One controller. What it watches puts keys into its queue.
pub trait Controller: Send + Sync + 'static {
    /// Observes the key's objects as they are known now, and decides. Quick, and without effects. The Plan leaves out the
    /// `rejected` writes, unless it cannot do anything without them; the driver reconciles the key when their back-off ends.
    fn plan(&self, key: &str, now: DateTime<Utc>, rejected: &Rejected) -> Plan;

    /// What the informers must know for a Plan of this key to stand. `None`: what they know is enough, or the object is gone.
    fn footing(&self, _key: &str) -> Option<Footing> {
        None
    }

    /// This process has just begun to lead. It can't know how long others have been silent, so clocks that measure that start
    /// anew.
    fn took_over(&self) {}

    /// The API rejected the Plan: the event for the user. `creating`: because of a new object in it. Without an event from
    /// here, the object whose write was rejected gets one.
    fn refused(&self, _key: &str, _status: &Status, _creating: bool) -> Option<EventDraft> {
        None
    }
}

/// A controller and all that it is driven with.
pub struct Driver {
    pub controller: Arc<dyn Controller>,
    /// The controller's name in events, logs and metrics: `job-controller`.
    pub component: &'static str,
    pub queue: WorkQueue,
    pub client: Client,
    pub fence: watch::Receiver<Option<Fence>>,
    pub informers: Arc<Informers>,
    pub recorder: Recorder,
    pub metrics: Metrics,
    /// Shared by all controllers of the process.
    pub rush: Arc<Rush>,
    pub(crate) doubts: Doubts,
    pub(crate) rejections: Mutex<Rejections>,
    pub(crate) pacer: Mutex<Pacer>,
}

/// A Plan that was sent, and what is known of its writes. They may be a megabyte, so they are not kept.
struct Sent {
    key: String,
    plan: Plan,
    /// The kinds that were written, by plural name.
    kinds: BTreeSet<&'static str>,
    /// What each write changes.
    targets: Vec<Target>,
}

/// A key whose Plan is committed, with what must be known before it is looked at again.
struct Committed {
    key: String,
    requeue_after: Option<Duration>,
    revision: i64,
    /// The kinds that were written, by plural name.
    kinds: BTreeSet<&'static str>,
}

/// Drives the controller until `shutdown`; what is under way then is finished first.
pub async fn run(driver: Driver, shutdown: CancellationToken) {
    let slots = Arc::new(Semaphore::new(COMMITS_MAX));
    let driver = Arc::new(driver);
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        () = driver.lead_or_follow(&slots) => {}
        () = driver.wake_after_clock_steps() => {}
    }
    driver.queue.close();
    // When all slots are free, nothing is under way any more.
    let settled = slots.acquire_many(COMMITS_MAX as u32).await;
    tracing::debug!(controller = driver.component, settled = settled.is_ok(), "stopped");
}

/// The Plans that are to be committed now, and those of each later time.
fn by_time(decided: Vec<(String, Plan)>) -> BTreeMap<Option<DateTime<Utc>>, Vec<(String, Plan)>> {
    let mut by_time: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, plan) in decided {
        by_time.entry(plan.not_before).or_default().push((key, plan));
    }
    by_time
}

/// The group that carries a Plan out.
fn send((key, mut plan): (String, Plan), fence: &Fence) -> (Sent, Group) {
    let writes = std::mem::take(&mut plan.writes);
    let kinds = writes.iter().map(|write| write.kind().resource).collect();
    let targets = writes.iter().map(Target::of).collect();
    let preconditions = std::mem::take(&mut plan.preconditions);
    (Sent { key, plan, kinds, targets }, Group { writes, preconditions, fence: Some(fence.clone()) })
}

/// Decides on one key. `None`: that panicked, and the key is to be tried again later.
pub(crate) fn decide_on(
    controller: &dyn Controller,
    key: &str,
    now: DateTime<Utc>,
    rejected: &Rejected,
) -> Option<Plan> {
    let decided = catch_unwind(AssertUnwindSafe(|| controller.plan(key, now, rejected)));
    // The cause has been printed where it was raised.
    decided.inspect_err(|_| tracing::error!(key, "reconcile panicked; requeuing the key")).ok()
}

impl Driver {
    /// Keys wait on the monotonic clock, so their delays are wrong after the time was set or the machine was suspended.
    async fn wake_after_clock_steps(&self) {
        const STEP_MIN: Duration = Duration::from_secs(5);
        let mut before = (self.client.now(), Instant::now());
        loop {
            tokio::time::sleep(STEP_MIN).await;
            let (expected, now) = (before.0 + before.1.elapsed(), self.client.now());
            before = (now, Instant::now());
            if now > expected + STEP_MIN || expected > now + STEP_MIN {
                self.queue.wake_all();
            }
        }
    }

    async fn lead_or_follow(self: &Arc<Self>, slots: &Arc<Semaphore>) {
        let mut fence = self.fence.clone();
        let mut standby = Standby::default();
        loop {
            let held = fence.borrow_and_update().clone();
            let work = async {
                match held {
                    Some(fence) => {
                        standby.take_over(&self.queue);
                        self.lead(fence, slots).await;
                    }
                    None => standby.watch(self.controller.as_ref(), &self.queue).await,
                }
            };
            tokio::select! {
                () = work => return,
                changed = fence.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Decides for as long as the claim is held; the caller drops this when it is lost.
    async fn lead(self: &Arc<Self>, fence: Fence, slots: &Arc<Semaphore>) {
        self.informers.reached(fence.epoch).await;
        tracing::info!(controller = self.component, epoch = fence.epoch, "leading");
        self.controller.took_over();
        *self.rejections.lock() = Rejections::default();
        loop {
            // While keys are due, nothing else in this loop waits. The store may share our threads. It needs a turn to send its
            // heartbeats, or the other members elect a new leader.
            tokio::task::yield_now().await;
            // No key is taken yet. This may be dropped while it waits, and a key in hand would be lost.
            self.rush.give_way(self.client.now()).await;
            // The slot comes first: while all Commits are under way, keys gather and share the next one.
            let slot = slots.clone().acquire_owned().await.expect("the semaphore is never closed");
            let Some(keys) = self.queue.take_ready(BATCH_KEYS_MAX).await else { return };
            let taken = Instant::now();
            let decided = self.decide(keys, taken);
            if decided.is_empty() {
                continue;
            }
            let mut slot = Some(slot);
            for (at, decided) in by_time(decided) {
                // What waits for its time must not hold up the rest.
                let slot = if at.is_none() { slot.take() } else { None };
                let (driver, fence) = (self.clone(), fence.clone());
                tokio::spawn(async move {
                    let due = at.map(|at| driver.rush.begin(at));
                    let committed = driver.commit(decided, fence, at, taken).await;
                    // Informers wait until this is dropped, and we wait for them.
                    drop((due, slot));
                    driver.rush.give_way(driver.client.now()).await;
                    for Committed { key, requeue_after, revision, kinds } in committed {
                        driver.informers.written(&kinds, revision).await;
                        driver.give_back(&key, requeue_after);
                    }
                });
            }
        }
    }

    /// Decides about the keys, and answers the Plans that write something. The other keys are done, and their events recorded.
    fn decide(self: &Arc<Self>, keys: Vec<String>, taken: Instant) -> Vec<(String, Plan)> {
        let mut decided = Vec::with_capacity(keys.len());
        // Before anything is looked at: what is seen is at least as new.
        let (known, confirmed) = (self.informers.known(), self.informers.cluster_version.confirmed());
        for key in keys {
            let _span = tracing::debug_span!("reconcile", controller = self.component, key).entered();
            let begun = Instant::now();
            let rejected = self.rejections.lock().of(&key, taken);
            let Some(mut plan) = decide_on(self.controller.as_ref(), &key, self.client.now(), &rejected) else {
                self.retry(&key, "panicked", begun);
                continue;
            };
            // After deciding: the key's object is at least as new as the one that was looked at.
            let footing = self.controller.footing(&key);
            let lacking = self.doubts.lacking(&key, footing, known);
            let relisted = Some(self.informers.listed_at()).filter(|listed_at| *listed_at > known);
            let unconfirmed = footing.map(Footing::revision).filter(|revision| *revision > confirmed);
            if lacking.or(relisted).or(unconfirmed).is_some() {
                self.postpone(key, lacking.max(relisted), unconfirmed);
                continue;
            }
            tracing::trace!(controller = self.component, key, why = plan.why, writes = plan.writes.len(), "decided");
            if plan.writes.len() + plan.preconditions.len() > GROUP_OPS_MAX {
                // The client would fail the whole Commit, with the Plans of other keys.
                tracing::error!(
                    controller = self.component,
                    key,
                    why = plan.why,
                    "reconcile produced too many writes for one transaction"
                );
                self.retry(&key, "refused", begun);
                continue;
            }
            if plan.deferrable
                && let Some(delay) = self.pacer.lock().delay(begun)
            {
                plan.writes.clear();
                plan.events.clear();
                plan.look_again(delay);
            }
            if !plan.writes.is_empty() {
                decided.push((key, plan));
                continue;
            }
            self.metrics.ended(self.component, "nothing", begun.elapsed());
            self.succeeded(&key, &mut plan, taken);
            self.give_back(&key, plan.requeue_after);
        }
        decided
    }

    /// Reconciles the key again when the informers and the cluster version have reached these revisions. Nobody can take it
    /// meanwhile.
    fn postpone(self: &Arc<Self>, key: String, informers: Option<i64>, version: Option<i64>) {
        let driver = self.clone();
        tokio::spawn(async move {
            if let Some(revision) = informers {
                tracing::debug!(controller = driver.component, key, revision, "waiting for informers to sync");
                driver.informers.caught_up(revision).await;
            }
            if let Some(revision) = version {
                driver.informers.cluster_version.confirm(revision).await;
            }
            driver.give_back(&key, Some(Duration::ZERO));
        });
    }

    async fn commit(
        &self,
        decided: Vec<(String, Plan)>,
        fence: Fence,
        at: Option<DateTime<Utc>>,
        taken: Instant,
    ) -> Vec<Committed> {
        let epoch = fence.epoch;
        let planned = taken;
        // The time that a Plan waits for is no work.
        let taken = taken + at.and_then(|at| (at - self.client.now()).to_std().ok()).unwrap_or_default();
        let (sent, groups): (Vec<Sent>, Vec<Group>) = decided.into_iter().map(|one| send(one, &fence)).unzip();
        match self.client.commit_at(groups, at).await {
            Ok(results) => {
                let settled = sent.into_iter().zip(results);
                settled.filter_map(|(sent, result)| self.settle(sent, &result, epoch, planned, taken)).collect()
            }
            Err(error) => {
                tracing::error!(controller = self.component, %error, "the writes of a reconcile exceed a Commit limit");
                sent.iter().for_each(|sent| self.retry(&sent.key, "refused", taken));
                Vec::new()
            }
        }
    }

    /// What became of a Plan that was made at `planned` and sent in `epoch`.
    fn settle(
        &self,
        mut sent: Sent,
        result: &GroupResult,
        epoch: i64,
        planned: Instant,
        taken: Instant,
    ) -> Option<Committed> {
        let (controller, key, why) = (self.component, &sent.key, &sent.plan.why);
        match result {
            &GroupResult::Committed { revision } => {
                tracing::debug!(controller, key, epoch, revision, why, "committed");
                self.succeeded(key, &mut sent.plan, planned);
                self.doubts.settle(key);
                self.metrics.ended(controller, "committed", taken.elapsed());
                let Sent { key, plan, kinds, .. } = sent;
                return Some(Committed { key, requeue_after: plan.requeue_after, revision, kinds });
            }
            GroupResult::Refused { status, .. } => self.refused(&sent, result, status, planned, taken),
            GroupResult::Unknown { error } => {
                tracing::warn!(controller, key, why, error, "commit outcome is unknown");
                self.doubts.add(key);
                self.retry(key, "unknown", taken);
            }
        }
        None
    }

    /// The Plan was committed, or had no writes. Records its events, and schedules the retry of the writes that it left out.
    fn succeeded(&self, key: &str, plan: &mut Plan, planned: Instant) {
        plan.events.drain(..).for_each(|event| self.recorder.record(event));
        self.queue.forget(key);
        if let Some(due) = self.rejections.lock().succeeded(key, planned) {
            plan.look_again(due.saturating_duration_since(Instant::now()));
        }
    }

    /// Reports a Plan that the API did not accept, and reconciles its key again: at once if a write can be left out.
    fn refused(&self, sent: &Sent, result: &GroupResult, status: &Status, planned: Instant, taken: Instant) {
        let (controller, key, why) = (self.component, &sent.key, &sent.plan.why);
        let (target, is_conflict) = (Target::at_fault(&sent.targets, result), result.is_conflict());
        let failed = |target| self.rejections.lock().failed(key, target, is_conflict, planned, Instant::now());
        let (code, error) = (status.code, &status.message);
        match target.map(failed) {
            Some(Verdict::LeftOut { attempts }) => {
                tracing::warn!(controller, key, why, code, attempts, error, "a write was rejected and will be retried");
                if let Some(target) = target {
                    self.rejections.lock().note_error(key, target, &status.diagnosis());
                }
                self.report(key, status, target);
                self.metrics.ended(controller, "refused", taken.elapsed());
                self.give_back(key, Some(Duration::ZERO));
            }
            _ if is_conflict => {
                tracing::debug!(controller, key, why, ?result, "conflict");
                self.retry(key, "conflict", taken);
            }
            // It is reported once per back-off, above.
            Some(_) => self.retry(key, "refused", taken),
            None => {
                tracing::warn!(
                    controller,
                    key,
                    why,
                    code,
                    error,
                    "the writes of a reconcile were rejected and will be retried"
                );
                self.report(key, status, None);
                self.retry(key, "refused", taken);
            }
        }
    }

    /// Records a Warning event for a rejected write.
    fn report(&self, key: &str, status: &Status, target: Option<&Target>) {
        let of_target = || {
            let Target::Object { resource, key } = target? else { return None };
            let (namespace, name) = api::meta::split_key(key);
            let object = self.informers.view(resource, namespace, name)?.reference();
            Some(EventDraft::warning(object, "FailedUpdate", format!("Error updating: {}", status.message)))
        };
        let event = self.controller.refused(key, status, target.is_some_and(Target::is_create)).or_else(of_target);
        event.into_iter().for_each(|event| self.recorder.record(event));
    }

    fn retry(&self, key: &str, ending: &'static str, since: Instant) {
        self.metrics.ended(self.component, ending, since.elapsed());
        self.queue.add_backoff(key);
        self.queue.done(key);
    }

    fn give_back(&self, key: &str, after: Option<Duration>) {
        if let Some(after) = after {
            self.queue.add_after(key, after);
        }
        self.queue.done(key);
    }
}
