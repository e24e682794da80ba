//! What follows from a CronJob, its Jobs and the time; pure.

use std::sync::Arc;
use std::time::Duration;

use api::job_state::{self, JobState};
use api::kind::Kind;
use api::meta::{Object, object_reference};
use api::proto::batch_v1::{CronJob, CronJobCounts, CronJobSpec, CronJobStatus, Job};
use api::proto::core_v1::ObjectReference;
use api::proto::meta_v1::{DeleteOptions, ObjectMeta, Preconditions};
use api::schedule::{self, Schedule, ScheduleError};
use api::{cron_gaps, cron_records, cron_run, cron_slot, time};
use chrono::{DateTime, TimeDelta, Utc};

use super::clock_step::{self, Step};
use super::due::{self, Due};
use super::{history, slots};
use crate::runtime::plan::{EventDraft, Plan, Write};
use crate::runtime::rejected::Rejected;

/// Jobs that go in one group; what is left goes in the next.
const DELETES_MAX: usize = 60;
/// So many of the next times the status tells.
const NEXT_TIMES: usize = 3;
/// A start that comes later than this after its time is counted as late.
const LATE: TimeDelta = TimeDelta::seconds(10);
/// A run with many Pods that is still to be replaced this long after the new run's time is deleted in the foreground.
const REPLACE_IN_BACKGROUND: TimeDelta = TimeDelta::seconds(2);

/// All that a decision rests on.
pub struct Snapshot {
    pub cron_job: Arc<CronJob>,
    /// The Jobs that it manages.
    pub jobs: Vec<Arc<Job>>,
    pub now: DateTime<Utc>,
    /// A new uid, for a Job that may be started.
    pub uid: String,
    pub rejected: Rejected,
    /// Another CronJob depends on its runs.
    pub is_awaited: bool,
}

/// First notes which Jobs run, have ended or are gone, then deletes old ones, then starts the Job that is due. `exists` tells
/// whether a Job that is not the CronJob's has a name.
pub fn decide(snapshot: &Snapshot, exists: &dyn Fn(&str) -> bool) -> Plan {
    let Some(spec) = &snapshot.cron_job.spec else { return Plan::nothing("it has no spec") };
    let status = snapshot.cron_job.status.clone().unwrap_or_default();
    let mut decision = Decision { snapshot, exists, spec, status, plan: Plan::default(), deletes: 0 };
    decision.settle_active();
    if snapshot.cron_job.is_deleting() {
        return decision.finish("it is being deleted");
    }
    decision.clear_history();
    let why = decision.start();
    decision.grant_slots(None);
    decision.finish(why)
}

struct Decision<'s> {
    snapshot: &'s Snapshot,
    exists: &'s dyn Fn(&str) -> bool,
    spec: &'s CronJobSpec,
    status: CronJobStatus,
    plan: Plan,
    deletes: usize,
}

impl<'s> Decision<'s> {
    /// Takes from `status.active` what has ended or is gone, and notes the last success.
    fn settle_active(&mut self) {
        let jobs = &self.snapshot.jobs;
        for job in jobs {
            let listed = self.status.active.iter().position(|active| active.name == job.name());
            let state = JobState::of(job);
            if state.is_finished() {
                self.remember(job);
            }
            match listed {
                Some(index) if state.is_finished() => {
                    self.status.active.remove(index);
                    let message = format!("Saw completed job: {}, condition: {}", job.name(), state.word());
                    self.tell("SawCompletedJob", message);
                }
                // The uid that we proposed may not be the one that the Job got.
                Some(index) => job.uid().clone_into(&mut self.status.active[index].uid),
                None if state.is_finished() || job.is_deleting() => {}
                // It needed no slot: `kubectl create job --from` starts at once, as on Kubernetes.
                None if is_started_by_user(job) => self.status.active.push(object_reference(&**job)),
                None if cron_run::is_by_user(job) => {}
                None => {
                    let message = format!("Saw a job that the controller did not create or forgot: {}", job.name());
                    self.warn("UnexpectedJob", message);
                }
            }
            history::note_success(&mut self.status, &self.snapshot.cron_job, job, self.snapshot.now);
        }
        let is_gone = |active: &mut ObjectReference| jobs.iter().all(|job| job.name() != active.name);
        for missing in self.status.active.extract_if(.., is_gone).collect::<Vec<_>>() {
            self.tell("MissingJob", format!("Active job went missing: {}", missing.name));
            // If it repeated a time, the earlier result stands.
            let is_new = self.status.runs.iter().all(|run| run.name != missing.name);
            if is_new && cron_run::time_of(&self.snapshot.cron_job, &missing.name).is_some() {
                let metadata = ObjectMeta { name: missing.name, uid: missing.uid, ..ObjectMeta::default() };
                let job = Job { metadata: Some(metadata), ..Job::default() };
                let job = cron_records::ended_by_deletion(job, self.snapshot.now);
                self.remember(&job);
            }
        }
    }

    fn settled(&self) -> Option<DateTime<Utc>> {
        time::opt(&self.status.settled_time).or(schedule::settled(&self.snapshot.cron_job))
    }

    /// Records why the times from the last settled one up to `last` have no Job.
    fn note_gap(&mut self, schedule: &Schedule, last: DateTime<Utc>, cause: (&str, &str)) {
        if let Some(settled) = self.settled() {
            cron_gaps::record(&mut self.status, schedule, (settled, last), cause);
        }
    }

    /// Records why the Job for `scheduled`, which is the next time, cannot be created.
    fn note_rejection(&mut self, schedule: &Schedule, scheduled: DateTime<Utc>, error: &str) {
        self.note_gap(schedule, scheduled, (cron_gaps::REJECTED, &format!("the Job could not be created: {error}")));
    }

    fn remember(&mut self, job: &Job) {
        cron_records::remember(&mut self.status.runs, job);
    }

    fn clear_history(&mut self) {
        let (successful, failed) = (self.spec.successful_jobs_history_limit, self.spec.failed_jobs_history_limit);
        let snapshot = self.snapshot;
        for job in history::expired(&snapshot.jobs, successful, failed, snapshot.now) {
            if self.delete(job, "Background", None) {
                self.remember(job);
            }
        }
    }

    /// Starts what is due; answers why it did or didn't.
    fn start(&mut self) -> &'static str {
        let Snapshot { cron_job, now, .. } = self.snapshot;
        if self.spec.suspend == Some(true) {
            self.status.next_schedule_times.clear();
            return "suspended";
        }
        let schedule = match Schedule::of(cron_job) {
            Ok(schedule) => schedule,
            Err(error) => return self.tell_unreadable(&error),
        };
        if let Some(step) = clock_step::detect(cron_job, *now) {
            return self.follow_clock(step, &schedule);
        }
        // With jitter, all is decided as if it were a little earlier.
        let now = *now - schedule::jitter(cron_job);
        let settled = schedule::settled(cron_job).unwrap_or(now);
        let is_new_time = self.look_ahead(&schedule, settled, now);
        let due = due::due(&schedule, settled, self.spec, now);
        if due.missed_many {
            self.warn(
                "TooManyMissedTimes",
                "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew",
            );
        }
        let is_blocked = due.at.is_some() && self.is_blocked();
        if let Some(last) = due.last_given_up {
            self.give_up(&schedule, due.given_up, last, is_blocked);
        }
        match due {
            Due { at: Some(at), .. } => self.start_at(at, &schedule, now, is_new_time),
            Due { last_given_up: Some(_), .. } => "the starting deadline has passed",
            _ => "waiting for the next scheduled time",
        }
    }

    /// Writing the status causes the next reconcile, which starts what is due.
    fn follow_clock(&mut self, step: Step, schedule: &Schedule) -> &'static str {
        match step {
            Step::Back(from) => {
                let reached = time::opt(&self.status.last_schedule_time).max(Some(from));
                self.status.last_schedule_time = reached.map(time::to_time);
                self.status.settled_time = Some(time::to_time(self.snapshot.now));
                // It would mute the alerts until then.
                self.status.resumed_time.take_if(|at| time::from_time(at) > Some(self.snapshot.now));
                let from = time::rfc3339(from);
                self.warn("ClockSetBack", format!("The clock was set back from {from}; the schedule continues"));
            }
            Step::BeforeRecords(from) => {
                let from = time::rfc3339(from);
                let advice = "correct the clock or, if it is right now, delete and create the CronJob again";
                self.warn("ClockSetBack", format!("Waiting, because times up to {from} may have run; {advice}"));
                self.plan.look_again(Duration::from_secs(60));
            }
            Step::CaughtUp { settled, reached } => {
                self.status.settled_time = None;
                if let count @ 1.. = schedule.passed(settled, reached, 0).count {
                    let range = format!("after {} up to {}", time::rfc3339(settled), time::rfc3339(reached));
                    let why = "they had passed before the clock was set back";
                    self.warn("ClockSetBack", format!("Not starting {count} scheduled time(s) {range}: {why}"));
                }
            }
        }
        "the clock has changed"
    }

    /// Settles `count` times up to `last` without a Job. `is_skipped`: because other runs still ran.
    fn give_up(&mut self, schedule: &Schedule, count: usize, last: DateTime<Utc>, is_skipped: bool) {
        let Snapshot { cron_job, jobs, .. } = self.snapshot;
        let holder = slots::holder(cron_job, jobs, last);
        let is_held = is_skipped || holder.is_some();
        let (reason, message) = cron_gaps::cause(cron_job, is_held);
        let message = holder.map_or(message.to_owned(), |name| format!("{message} ({name})"));
        self.note_gap(schedule, last, (reason, &message));
        if let Some(settled) = self.settled() {
            cron_gaps::record_pause(&mut self.status, schedule, (settled, last));
        }
        self.status.settled_time = Some(time::to_time(last));
        let counts = self.counts();
        let counter = if is_held { &mut counts.skipped } else { &mut counts.missed };
        *counter = counter.saturating_add(i64::try_from(count).unwrap_or(i64::MAX));
        if !is_skipped {
            let earlier = if count > 1 { format!(", and {} before it", count - 1) } else { String::new() };
            self.warn(
                "MissSchedule",
                format!("Missed scheduled time to start a job: {}{earlier}", time::rfc1123z(last)),
            );
        }
    }

    fn tell_unreadable(&mut self, error: &ScheduleError) -> &'static str {
        match error {
            ScheduleError::Zone(name) => {
                self.warn("UnknownTimeZone", format!("invalid timeZone: {name:?}: {error}"));
                "unknown time zone"
            }
            ScheduleError::Text(_) => {
                let text = &self.spec.schedule;
                self.warn("UnparseableSchedule", format!("unparseable schedule: {text:?} : {error}"));
                "unparseable schedule"
            }
        }
    }

    /// Notes when the schedule fires next, and has the CronJob looked at then. Answers whether a time has come since the last look.
    fn look_ahead(&mut self, schedule: &Schedule, settled: DateTime<Utc>, now: DateTime<Utc>) -> bool {
        let stop = time::opt(&self.spec.stop_after);
        let coming = schedule
            .times_after(now.max(settled))
            .take(NEXT_TIMES)
            .take_while(|at| stop.is_none_or(|stop| *at <= stop));
        let coming: Vec<DateTime<Utc>> = coming.collect();
        match coming.first() {
            Some(next) => self.plan.requeue_after = Some(until(now, *next)),
            None if stop.is_none() => {
                let message = format!("invalid schedule: {} : it matches no date", self.spec.schedule);
                self.warn("InvalidSchedule", message);
            }
            None => {}
        }
        let next: Vec<_> = coming.into_iter().map(time::to_time).collect();
        let is_new_time = self.status.next_schedule_times != next;
        self.status.next_schedule_times = next;
        is_new_time
    }

    fn counts(&mut self) -> &mut CronJobCounts {
        self.status.counts.get_or_insert_default()
    }

    fn is_full(&self) -> bool {
        cron_slot::limit(self.spec).is_some_and(|limit| self.status.active.len() >= limit)
    }

    /// The next start must wait for the end of another run.
    fn is_blocked(&self) -> bool {
        self.is_full() && self.replaceable().is_none()
    }

    /// With the policy Replace: the oldest active Job that the schedule started. Nothing would repeat a manual run or a retry.
    fn replaceable(&self) -> Option<&'s Job> {
        let jobs = &self.snapshot.jobs;
        let active = self.status.active.iter().filter(|_| self.spec.concurrency_policy == "Replace");
        let mut active = active.filter_map(|active| jobs.iter().find(|job| job.name() == active.name));
        active.find(|job| !cron_run::is_by_user(job)).map(|job| &**job)
    }

    /// Gives free slots to the Jobs that wait for one; with `before`, only to those that have waited since before that time.
    fn grant_slots(&mut self, before: Option<DateTime<Utc>>) {
        for (since, job) in slots::queue(&self.snapshot.jobs, &self.status) {
            if self.is_full() || (before.is_some() && since >= before) {
                return;
            }
            self.status.active.push(object_reference(job));
        }
    }

    /// So many Jobs run that `at` can't be started yet. It is kept until one ends.
    fn wait(&mut self, schedule: &Schedule, at: DateTime<Utc>, is_new_time: bool) -> &'static str {
        if self.spec.catch_up.as_deref() == Some("None") {
            self.give_up(schedule, 1, at, true);
        }
        if is_new_time {
            let why = match self.spec.max_concurrent_runs {
                Some(max) => format!("{max} executions are running, which is the maxConcurrentRuns limit"),
                None if self.spec.concurrency_policy == "Replace" => "a manual run or a retry is running".to_owned(),
                None => "prior execution is running and concurrency policy is Forbid".to_owned(),
            };
            self.tell("JobAlreadyActive", format!("Not starting job because {why}"));
        }
        "the previous Job is still running"
    }

    fn start_at(
        &mut self,
        scheduled: DateTime<Utc>,
        schedule: &Schedule,
        now: DateTime<Utc>,
        is_new_time: bool,
    ) -> &'static str {
        let name = cron_run::name(&self.snapshot.cron_job, schedule, scheduled);
        if let Some(why) = self.settle_existing(schedule, &name, scheduled) {
            return why;
        }
        if !self.snapshot.rejected.allows_create(Job::INFO) {
            if let Some(error) = self.snapshot.rejected.create_error() {
                self.note_rejection(schedule, scheduled, &error.message);
            }
            return "waiting to retry the rejected Job";
        }
        self.grant_slots(Some(scheduled));
        while self.is_full() {
            let Some(replaced) = self.replaceable() else { return self.wait(schedule, scheduled, is_new_time) };
            if !self.replace(replaced, &name, now - scheduled) {
                return "replacing previous Jobs in batches";
            }
            self.status.active.retain(|active| active.name != replaced.name());
            self.grant_slots(Some(scheduled));
        }
        let mut job = cron_run::scheduled(&self.snapshot.cron_job, schedule, scheduled);
        // The group that creates the Job also names it in the CronJob's status, so we propose its uid.
        job.metadata.get_or_insert_default().uid.clone_from(&self.snapshot.uid);
        self.status.active.push(object_reference(&job));
        self.count_start(scheduled, now - scheduled > LATE);
        self.plan.writes.push(Write::create(job));
        self.tell("SuccessfulCreate", format!("Created job {name}"));
        "starts"
    }

    fn count_start(&mut self, scheduled: DateTime<Utc>, is_late: bool) {
        if Some(scheduled) < time::opt(&self.status.last_schedule_time) {
            // The clock was set back; see `clock_step`.
            self.status.settled_time = Some(time::to_time(scheduled));
        } else {
            self.status.last_schedule_time = Some(time::to_time(scheduled));
            self.status.settled_time = None;
        }
        let counts = self.counts();
        counts.started = counts.started.saturating_add(1);
        counts.late = counts.late.saturating_add(is_late.into());
    }

    /// Settles a time whose name is in use. `None`: the name is free.
    fn settle_existing(&mut self, schedule: &Schedule, name: &str, scheduled: DateTime<Utc>) -> Option<&'static str> {
        let job = self.snapshot.jobs.iter().find(|job| job.name() == name);
        if job.is_some() || self.status.runs.iter().any(|run| run.name == name) {
            // It was started by a backfill, or by us, and somebody has emptied the status. If it has ended, it may be deleted already.
            self.count_start(scheduled, false);
            let is_listed = self.status.active.iter().any(|active| active.name == name);
            let is_ours = |job: &&Arc<Job>| !JobState::of(job).is_finished() && !cron_run::is_manual(job);
            if let Some(job) = job.filter(|job| is_ours(job) && !is_listed) {
                self.status.active.push(object_reference(&**job));
            }
            return Some("the run has already started");
        }
        (self.exists)(name).then(|| {
            let error = format!("{name} already exists and is not owned by this CronJob");
            self.warn("FailedCreate", format!("Error creating job: {error}"));
            self.note_rejection(schedule, scheduled, &error);
            self.give_up(schedule, 1, scheduled, false);
            "the Job name is already in use"
        })
    }

    /// Stops a run for the sake of the run `next`, and records that.
    fn replace(&mut self, job: &Job, next: &str, delay: TimeDelta) -> bool {
        if !self.stop(job, delay) {
            return false;
        }
        let message = format!("did not finish before the next run {next} replaced it (concurrencyPolicy: Replace)");
        let delete = self.plan.writes.pop().map(|delete| delete.because(job_state::REPLACED, &message));
        self.plan.writes.extend(delete);
        let mut job = job.clone();
        // A run that a user has deleted first stays cancelled.
        if !job.is_deleting() {
            job_state::mark_replaced(&mut job, &message, self.snapshot.now);
        }
        let job = cron_records::ended_by_deletion(job, self.snapshot.now);
        self.remember(&job);
        true
    }

    /// Deletes a run so that its Pods stop. `delay`: how long the run that replaces it has been due.
    ///
    /// In the background, a finalizer that was added since the Job was seen would keep its Pods running, so that needs the Job
    /// to be unchanged. A Job with many Pods may change all the time. The foreground needs no such precondition.
    fn stop(&mut self, job: &Job, delay: TimeDelta) -> bool {
        let has_many_pods = job.spec.as_ref().is_some_and(|spec| spec.parallelism.max(spec.completions) > Some(1));
        match job_state::stopping_propagation(job) {
            "Background" if !has_many_pods || delay <= REPLACE_IN_BACKGROUND => {
                self.delete(job, "Background", Some(job.resource_version().to_owned()))
            }
            _ => self.delete(job, "Foreground", None),
        }
    }

    /// False: the delete is left to a later group, because this one is full or the API has rejected it.
    fn delete(&mut self, job: &Job, propagation: &str, resource_version: Option<String>) -> bool {
        let name = job.name();
        if self.deletes == DELETES_MAX || !self.snapshot.rejected.allows_named(Job::INFO, job.namespace(), name) {
            return false;
        }
        self.deletes += 1;
        let options = DeleteOptions {
            propagation_policy: Some(propagation.to_owned()),
            preconditions: Some(Preconditions { uid: Some(job.uid().to_owned()), resource_version }),
            ..Default::default()
        };
        self.plan.writes.push(Write::delete(Job::INFO, job.namespace(), name, options));
        self.tell("SuccessfulDelete", format!("Deleted job {name}"));
        true
    }

    /// Something is to be written.
    fn has_news(&self) -> bool {
        let before = self.snapshot.cron_job.status.as_ref();
        before.unwrap_or(&CronJobStatus::default()) != &self.status || !self.plan.writes.is_empty()
    }

    /// If anything is written, the CronJob is written too, under the resourceVersion that was seen.
    fn finish(mut self, why: &str) -> Plan {
        cron_records::trim(&mut self.status.runs, self.snapshot.is_awaited, self.snapshot.now);
        cron_gaps::trim(&mut self.status, &self.snapshot.cron_job, self.snapshot.now);
        let has_news = self.has_news();
        let Self { snapshot, status, mut plan, deletes, .. } = self;
        why.clone_into(&mut plan.why);
        if deletes == DELETES_MAX {
            plan.requeue_after = Some(Duration::ZERO);
        }
        if has_news {
            // A status is written without the spec.
            let metadata = snapshot.cron_job.metadata.clone();
            plan.writes.insert(0, Write::update_status(CronJob { metadata, spec: None, status: Some(status) }));
        }
        plan
    }

    fn tell(&mut self, reason: &str, message: impl Into<String>) {
        let object = object_reference(&*self.snapshot.cron_job);
        self.plan.events.push(EventDraft::normal(object, reason, message));
    }

    fn warn(&mut self, reason: &str, message: impl Into<String>) {
        let object = object_reference(&*self.snapshot.cron_job);
        self.plan.events.push(EventDraft::warning(object, reason, message));
    }
}

pub(super) fn is_started_by_user(job: &Job) -> bool {
    cron_run::is_by_user(job) && job.status.as_ref().is_some_and(|status| status.start_time.is_some())
}

fn until(now: DateTime<Utc>, next: DateTime<Utc>) -> Duration {
    // Never zero. A timer may fire a little early, and then we would look again and again until the time has come.
    (next - now).max(TimeDelta::milliseconds(1)).to_std().unwrap_or_default()
}
