//! One turn of deciding: the status as it will be, and what has been decided so far.

use std::time::Duration;

use api::cause::Diagnosis;
use api::checkpoint::CONTINUED_ANNOTATION;
use api::job_state::JobState;
use api::kind::Kind;
use api::meta::{self, Object};
use api::pod_end::{self, EndReason, Terms};
use api::proto::batch_v1::JobCondition;
use api::proto::batch_v1::{Job, JobAdmission, JobInterruption, JobSpec, JobStatus, UncountedTerminatedPods};
use api::proto::core_v1::Pod;
use api::proto::meta_v1::Time;
use api::time::{self, Instant, to_time};
use api::why::reason;
use api::{condition, cron_slot, dependency};

use super::array::Budget;
use super::fate::{Ended, Outcome, Pods};
use super::index_failures::IndexFailures;
use super::ledger::Ledger;
use super::memory::Resized;
use super::waiting_change::is_news;
use super::{Decision, Needs, Snapshot, continuation, end_reason, failures, interruptions, requeue};
use crate::cache::pod_view::{JOB_TRACKING, Phase, PodView};
use crate::job::outputs;
use crate::runtime::plan::{EventDraft, Plan, Write};

pub(super) struct Turn<'a> {
    pub snapshot: &'a Snapshot,
    pub spec: &'a JobSpec,
    pub terms: Terms,
    /// The status that will be written; its counters are in `counted`.
    pub status: JobStatus,
    pub counted: Ledger,
    pub index_failures: IndexFailures,
    /// Active Pods that this turn created, less those that it released.
    pub active_change: i32,
    pub needs: Needs,
    /// Its queue has admitted it in this turn.
    pub is_newly_admitted: bool,
    /// The only change is the reason for which it waits in its queue.
    pub only_informs: bool,
    /// Deadlines and container restarts do not fail the Job yet: a node may have failed, or a checkpoint is being stored.
    pub defers_limits: bool,
    /// All ranks of its gang have exited, and continue from their checkpoints together.
    pub continues_gang: bool,
    /// Set for an admitted array.
    pub array: Option<Budget>,
    /// Why the Pods that this turn releases uncounted were interrupted, if not by an eviction or their own disruption.
    pub occasion: Option<JobInterruption>,
    /// Set if new Pods get more memory than the template states.
    pub resized: Option<Resized>,
    /// Why the Job fails because a task cannot get its size.
    pub lacks_memory: Option<Diagnosis>,
    /// Pods that run were released; the next look deletes them.
    strays: bool,
    finalizers: Vec<String>,
    /// What has been decided so far; its writes are those of Pods.
    plan: Plan,
}

impl<'a> Turn<'a> {
    pub(super) fn new(snapshot: &'a Snapshot, spec: &'a JobSpec) -> Self {
        let status = snapshot.job.status.clone().unwrap_or_default();
        Turn {
            spec,
            terms: Terms::of(&snapshot.job),
            counted: Ledger::of(&status, spec),
            index_failures: IndexFailures::of(&status),
            status,
            active_change: 0,
            needs: Needs::default(),
            is_newly_admitted: false,
            only_informs: false,
            defers_limits: false,
            continues_gang: false,
            array: None,
            occasion: None,
            resized: None,
            lacks_memory: None,
            strays: false,
            finalizers: snapshot.job.meta().finalizers.clone(),
            plan: Plan::default(),
            snapshot,
        }
    }

    // What is known.

    pub(super) fn parent(&self, name: &str) -> Option<&'a Job> {
        self.snapshot.parents.get(name).map(|parent| &**parent)
    }

    /// The Job is suspended by a restore: it creates no Pods, but keeps those that run.
    pub(super) fn is_paused_by_restore(&self) -> bool {
        api::restore::is_paused(self.snapshot.job.meta(), self.spec.suspend)
    }

    /// The Job was suspended and is no longer.
    fn resumes(&self) -> bool {
        self.spec.suspend != Some(true) && JobState::Suspended.condition(&self.status).is_some()
    }

    /// Since when the Job runs; `None`: it doesn't, or begins with this turn.
    pub(super) fn started(&self) -> Option<Instant> {
        time::opt(&self.status.start_time).filter(|_| self.spec.suspend != Some(true) && !self.resumes())
    }

    /// The admission under which the Job may create Pods.
    pub(super) fn admission(&self) -> Option<&JobAdmission> {
        self.status.queue.as_ref().filter(|queue| queue.eviction.is_none())?.admission.as_ref()
    }

    /// The Pods that had not ended when the status was last written.
    pub(super) fn stored_pods(&self) -> i32 {
        self.status.active.saturating_add(self.status.terminating.unwrap_or_default())
    }

    /// The `lastProbeTime` of a condition.
    pub(super) fn probed(&self, kind: &str) -> Option<Instant> {
        time::opt(&condition::find(&self.status.conditions, kind)?.last_probe_time)
    }

    /// Nothing about the Job has changed in this turn so far.
    pub(super) fn is_unchanged(&self) -> bool {
        let job = &self.snapshot.job;
        job.status.as_ref() == Some(&self.status) && self.finalizers == job.meta().finalizers && !self.has_writes()
    }

    // What is decided.

    /// How many more Pods this group can write.
    pub(super) fn room(&self) -> usize {
        // The Job's own write comes on top. With a counted Pod, the API server also writes the record of its results.
        let keys_per_pod = if self.status.results_id.is_empty() { 1 } else { 2 };
        self.snapshot.group_max / keys_per_pod - 1 - self.plan.writes.len()
    }

    /// Whether this group may write the Pod.
    pub(super) fn may_write(&self, pod: &PodView) -> bool {
        self.snapshot.rejected.allows(pod)
    }

    /// Some Pod is written already.
    pub(super) fn has_writes(&self) -> bool {
        !self.plan.writes.is_empty()
    }

    /// Adds a write of a Pod; there must be room.
    pub(super) fn write(&mut self, write: Write) {
        debug_assert!(self.room() > 0, "the transaction is full");
        self.plan.writes.push(write);
    }

    /// Removes the Job's finalizer from a Pod.
    pub(super) fn release(&mut self, pod: &PodView) {
        self.write(Write::release(Pod::INFO, &pod.seen(), JOB_TRACKING));
    }

    /// Counts a Pod: it is released in the same group in which it enters the ledger.
    pub(super) fn count(&mut self, ended: &Ended<'_>) {
        let release = release_for(ended.pod, ended.excuse());
        self.write(match self.result_bundle(ended) {
            Some(id) => release.annotated(api::files::RESULT_ANNOTATION, &id),
            None if continuation::continues(self, ended) => release.annotated(CONTINUED_ANNOTATION, "true"),
            None => release,
        });
        let failed_before = self.counted.failed();
        self.counted.add(ended);
        failures::count(self, ended, failed_before);
        self.keep_output(ended);
        self.report_interruption(ended);
        continuation::count(self, ended);
        if let Some(reason) = ended.excuse() {
            end_reason::report(self, ended.pod, reason);
            requeue::count(self, ended.pod);
            self.index_failures.save(ended.pod);
            interruptions::add(self, ended.pod);
        }
        if !ended.pod.is_terminal() && ended.pod.deletion.is_none() {
            self.strays = true;
            self.more();
        }
    }

    /// The ID of the Pod's files, if counting it makes them the result of its index. The first success of an index decides.
    fn result_bundle(&self, ended: &Ended<'_>) -> Option<String> {
        if self.status.results_id.is_empty() || !ended.is_success() {
            return None;
        }
        let index = ended.pod.index.filter(|_| self.counted.done().is_some());
        let is_first = index.map_or(self.counted.succeeded() == 0, |index| !self.counted.settled().contains(index));
        is_first
            .then(|| api::files::result_bundle(&self.status.results_id, index.map(i32::cast_unsigned), &ended.pod.uid))
    }

    /// Keeps what a Pod that succeeded has left for others, or counts it as left out.
    fn keep_output(&mut self, ended: &Ended<'_>) {
        let pod = ended.pod;
        if !ended.is_success() || (pod.output.is_none() && !pod.output_damaged) {
            return;
        }
        let why = match pod.output.as_deref() {
            // Most such Jobs have no dependents. Those that exist report it.
            _ if !outputs::keeps(self.spec) => None,
            Some(text) if outputs::add(&mut self.status.outputs, pod.index, text) => return,
            Some(_) => Some("The outputs of the Job's Pods exceed 64 KiB in total; some were dropped".to_owned()),
            None => {
                Some(format!("The output of pod {} was dropped: it must be UTF-8 text shorter than 4 KiB", pod.name))
            }
        };
        if let Some(why) = why.filter(|_| self.status.outputs_left_out == 0) {
            self.warning("OutputLeftOut", &why);
        }
        self.status.outputs_left_out = self.status.outputs_left_out.saturating_add(1);
    }

    /// Explains how a Pod counts that exited with code 0 after it was asked to terminate.
    fn report_interruption(&mut self, ended: &Ended<'_>) {
        let how = match ended.outcome() {
            _ if !ended.pod.interrupted || ended.pod.phase != Phase::Succeeded => return,
            Outcome::Succeeded => "as succeeded because podReplacementPolicy is Failed, but its work may be incomplete",
            Outcome::Failed(_) => "as failed",
            Outcome::Excused(_) => return,
        };
        let name = &ended.pod.name;
        self.warning(
            "PodInterrupted",
            &format!("Pod {name} exited with code 0 after it was asked to terminate. It counts {how}"),
        );
    }

    /// Asks for a slot of the Job's CronJob, or notes that it has one. Returns whether the Job must wait.
    pub(super) fn waits_for_slot(&mut self) -> bool {
        let job = &self.snapshot.job;
        if let Some(earlier) = &self.snapshot.earlier_attempt {
            let message = format!("{}the earlier attempt {earlier} to end", dependency::WAITING_FOR);
            self.set_condition(cron_slot::CONDITION, false, api::retry::WAITING_FOR_ATTEMPT, &message);
            self.look_again(Duration::from_secs(1));
            return true;
        }
        if let Some(cron_job) = cron_slot::needed_from(job).filter(|_| !self.snapshot.has_slot) {
            let message = format!("{}a free slot of the CronJob {cron_job}", dependency::WAITING_FOR);
            self.set_condition(cron_slot::CONDITION, false, "WaitingForSlot", &message);
            return true;
        }
        // The queue controller sees only the Job, so a queued one also records a slot that it did not have to ask for.
        if cron_slot::request(job).is_some() || (self.status.queue.is_some() && cron_slot::needed_from(job).is_some()) {
            let message =
                cron_slot::needed_from(job).map_or("No earlier attempt runs", |_| "The CronJob has a free slot");
            self.set_condition(cron_slot::CONDITION, true, "SlotGranted", message);
        }
        false
    }

    /// No new Pod for so long.
    pub(super) fn back_off(&mut self, left: Duration) {
        self.why(format!("backing off for {}.{:03} s", left.as_secs(), left.subsec_millis()));
        self.look_again(left);
    }

    /// More is left to do than this group holds.
    pub(super) fn more(&mut self) {
        self.plan.look_again(Duration::ZERO);
    }

    /// Looks again after `delay` at the latest.
    pub(super) fn look_again(&mut self, delay: Duration) {
        self.plan.look_again(delay);
    }

    pub(super) fn look_at(&mut self, at: Instant) {
        self.look_again((at - self.snapshot.now).to_std().unwrap_or_default());
    }

    /// Sets the `lastProbeTime` of a condition to now.
    pub(super) fn probe(&mut self, kind: &str) {
        let now = Some(exactly(self.snapshot.now));
        self.status.conditions.iter_mut().filter(|it| it.r#type == kind).for_each(|it| it.last_probe_time = now);
    }

    pub(super) fn why(&mut self, why: impl AsRef<str>) {
        self.plan.why += "; ";
        self.plan.why += why.as_ref();
    }

    pub(super) fn normal(&mut self, reason: &str, message: &str) {
        self.plan.events.push(EventDraft::normal(meta::object_reference(&*self.snapshot.job), reason, message));
    }

    pub(super) fn warning(&mut self, reason: &str, message: &str) {
        self.plan.events.push(EventDraft::warning(meta::object_reference(&*self.snapshot.job), reason, message));
    }

    /// Sets a condition; tells whether that changed anything.
    pub(super) fn set_condition(&mut self, kind: &str, status: bool, reason: &str, message: &str) -> bool {
        let now = self.snapshot.now;
        condition::set(&mut self.status.conditions, condition::job(kind, status, reason, message, now), now)
    }

    /// Like [`Turn::set_condition`], with typed causes.
    pub(super) fn diagnose(&mut self, kind: &str, status: bool, reason: &str, why: &Diagnosis) -> bool {
        let now = self.snapshot.now;
        condition::set(&mut self.status.conditions, condition::diagnosed(kind, status, reason, why, now), now)
    }

    /// While others wait for this Job, a finalizer holds it until they have recorded how it ended. `hold`: the finalizer may be
    /// put on now; otherwise it is only taken off.
    pub(super) fn dependents_finalizer(&mut self, hold: bool) {
        let finalizer = dependency::FINALIZER;
        let held = self.finalizers.iter().any(|have| have == finalizer);
        let job = &self.snapshot.job;
        let unfinished_end = job.is_deleting() && !JobState::of(job).is_finished();
        if held && (!self.snapshot.waited_for || unfinished_end) {
            self.finalizers.retain(|have| have != finalizer);
            self.why("no Job depends on it any more");
        } else if !held && self.snapshot.waited_for && hold {
            self.finalizers.push(finalizer.to_owned());
            self.why("other Jobs depend on it");
        }
    }

    /// Starts, suspends or resumes the Job.
    pub(super) fn start(&mut self, state: JobState) {
        match state {
            // It keeps its start time, because its Pods may still complete it.
            JobState::Suspended if self.is_paused_by_restore() => {
                let message = "Job paused by a snapshot restore; running Pods continue, and no new Pods are created";
                if self.set_condition("Suspended", true, reason::PAUSED_BY_RESTORE, message) {
                    self.normal("Suspended", message);
                }
            }
            JobState::Suspended => {
                if self.set_condition("Suspended", true, "JobSuspended", "Job suspended") {
                    self.normal("Suspended", "Job suspended");
                }
                self.status.start_time = None;
            }
            // It has not started. If it fails while it waits, it gets a start with its end, for a finished Job must have one.
            JobState::Waiting => {
                if self.resume() {
                    self.status.start_time = None;
                }
            }
            JobState::Running if self.resume() => self.status.start_time = Some(exactly(self.snapshot.now)),
            _ => {
                self.status.start_time.get_or_insert(exactly(self.snapshot.now));
            }
        }
    }

    fn resume(&mut self) -> bool {
        let resumes = self.resumes();
        if resumes {
            self.set_condition("Suspended", false, "JobResumed", "Job resumed");
            self.normal("Resumed", "Job resumed");
        }
        resumes
    }

    /// What has been counted, into the status.
    pub(super) fn write_counters(&mut self) {
        let succeeded = self.status.succeeded;
        self.counted.write(&mut self.status);
        let completions = self.spec.completions.unwrap_or_default();
        // An index that scaling has removed runs again if it comes back.
        self.status.outputs.retain(|output| output.index.is_none_or(|index| index < completions));
        if self.counted.lost().is_some() {
            self.index_failures.write(&mut self.status, self.counted.settled().missing(completions));
        }
        if self.spec.completions != self.spec.parallelism {
            // An Indexed Job was made smaller, and its parallelism has changed since. Then the API takes no lower counter.
            self.status.succeeded = self.status.succeeded.max(succeeded);
        }
    }

    /// Writes the counters, ends the Job if nothing of it is left, and makes the Plan.
    pub(super) fn finish(mut self, state: JobState, pods: &Pods<'_>) -> Decision {
        self.write_counters();
        self.count_pods(pods);
        super::waiting::note_lost_pod(&mut self, pods);
        super::storing::note_wait(&mut self, pods);
        if matches!(state, JobState::Succeeding | JobState::Failing) {
            self.end(state, pods);
        }
        let why = match state {
            JobState::Waiting if self.status.queue.is_some() => "waiting for dependencies or quota",
            JobState::Waiting => "waiting for dependencies",
            JobState::Suspended => "suspended",
            JobState::Succeeding => "succeeding",
            JobState::Failing => "failing",
            _ => "running",
        };
        self.plan(why)
    }

    /// Writes how many Pods there are now.
    pub(super) fn count_pods(&mut self, pods: &Pods<'_>) {
        let active = count(pods.active.len()).saturating_add(self.active_change);
        let ready = count(pods.active.iter().filter(|pod| pod.ready).count());
        self.status.active = active;
        self.status.ready = Some(ready.min(active));
        self.status.terminating = Some(count(pods.terminating()));
        self.status.uncounted_terminated_pods = Some(UncountedTerminatedPods::default());
    }

    /// Complete or Failed, once no Pod is left. That condition repeats reason and message of the one by which the Job was ending.
    fn end(&mut self, state: JobState, pods: &Pods<'_>) {
        if !pods.active.is_empty() || !pods.ended.is_empty() || pods.lingering() > 0 || self.strays {
            self.why("waiting for its remaining Pods to terminate");
            return;
        }
        let why = state.condition(&self.status).cloned().unwrap_or_default();
        if state == JobState::Succeeding {
            self.set_condition(JobState::Complete.word(), true, &why.reason, &why.message);
            // The API rejects a completion before the start, which a clock that was ahead may have written.
            let now = self.snapshot.now;
            self.status.completion_time =
                Some(to_time(time::opt(&self.status.start_time).map_or(now, |at| at.max(now))));
            if self.spec.completions.is_some_and(|completions| self.status.succeeded > completions) {
                let message = "Too many succeeded pods running after completion count reached";
                self.warning("TooManySucceededPods", message);
            }
            self.normal("Completed", "Job completed");
        } else {
            let failed = condition::job(JobState::Failed.word(), true, &why.reason, &why.message, self.snapshot.now);
            let failed = JobCondition { causes: why.causes.clone(), ..failed };
            condition::set(&mut self.status.conditions, failed, self.snapshot.now);
            self.warning(&why.reason, &why.message);
        }
    }

    /// The Plan: the Job's own write first, if anything changes at all.
    pub(super) fn plan(mut self, why: &str) -> Decision {
        self.plan.why.insert_str(0, why);
        let before = &*self.snapshot.job;
        let none = JobStatus::default();
        let old = before.status.as_ref().unwrap_or(&none);
        if let Some(started) = time::opt(&old.start_time).filter(|_| self.status.start_time != old.start_time) {
            let seconds = ((self.snapshot.now - started).num_milliseconds().max(0) + 500) / 1000;
            self.status.earlier_run_seconds = old.earlier_run_seconds.saturating_add(seconds);
        }
        let waiting = std::mem::replace(&mut self.status.waiting, old.waiting.clone());
        let must_write = *old != self.status || self.finalizers != before.meta().finalizers || self.has_writes();
        self.plan.deferrable = !must_write && is_news(old.waiting.as_ref(), waiting.as_ref());
        self.plan.deferrable |= self.only_informs && !self.has_writes();
        self.status.waiting = waiting;
        if must_write || self.plan.deferrable {
            let mut job = before.clone();
            job.metadata.get_or_insert_default().finalizers = self.finalizers;
            job.status = Some(self.status);
            self.plan.writes.insert(0, Write::update_status(job));
        }
        Decision { plan: self.plan, needs: self.needs }
    }
}

/// Removes the Job's finalizer from a Pod, and records why that costs no retry. Its node passes the reason on to the log archive.
pub(super) fn release_for(pod: &PodView, reason: Option<EndReason>) -> Write {
    let release = Write::release(Pod::INFO, &pod.seen(), JOB_TRACKING);
    match reason.filter(|_| !pod.node.is_empty()) {
        Some(reason) => release.annotated(pod_end::ANNOTATION, reason.word()),
        None => release,
    }
}

pub(super) fn count(pods: usize) -> i32 {
    i32::try_from(pods).unwrap_or(i32::MAX)
}

/// The moment with its fraction of a second, unlike other times of a status: activeDeadlineSeconds are counted from it.
pub(super) fn exactly(at: Instant) -> Time {
    Time { nanos: i32::try_from(at.timestamp_subsec_nanos()).ok(), ..to_time(at) }
}
