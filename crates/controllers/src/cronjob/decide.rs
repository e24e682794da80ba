//! What follows from a CronJob, its Jobs and the time; pure.

use std::sync::Arc;
use std::time::Duration;

use api::cron_run;
use api::job_state::JobState;
use api::kind::Kind;
use api::meta::{Object, object_reference};
use api::proto::batch_v1::{CronJob, CronJobCounts, CronJobSpec, CronJobStatus, Job};
use api::proto::core_v1::ObjectReference;
use api::proto::meta_v1::{DeleteOptions, Preconditions};
use api::schedule::{self, Schedule, ScheduleError};
use api::{retry, time};
use chrono::{DateTime, TimeDelta, Utc};

use super::due::{self, Due};
use super::history;
use crate::plan::{EventDraft, Plan, Write};
use crate::rejected::Rejected;

/// Jobs that go in one group; what is left goes in the next.
const DELETES_MAX: usize = 60;
/// So many of the next times the status tells.
const NEXT_TIMES: usize = 3;
/// A start that comes later than this after its time is counted as late.
const LATE: TimeDelta = TimeDelta::seconds(10);

/// All that a decision rests on.
pub struct Snapshot {
    pub cron_job: Arc<CronJob>,
    /// The Jobs that it manages.
    pub jobs: Vec<Arc<Job>>,
    pub now: DateTime<Utc>,
    /// A new uid, for a Job that may be started.
    pub uid: String,
    pub rejected: Rejected,
}

/// First notes which Jobs run, have ended or are gone, then deletes old ones, then starts the Job that is due.
pub fn decide(snapshot: &Snapshot) -> Plan {
    let Some(spec) = &snapshot.cron_job.spec else { return Plan::nothing("it has no spec") };
    let status = snapshot.cron_job.status.clone().unwrap_or_default();
    let mut decision = Decision { snapshot, spec, status, plan: Plan::default(), deletes: 0 };
    decision.settle_active();
    if snapshot.cron_job.is_deleting() {
        return decision.finish("it is being deleted");
    }
    decision.clear_history();
    let why = decision.start();
    decision.finish(why)
}

struct Decision<'s> {
    snapshot: &'s Snapshot,
    spec: &'s CronJobSpec,
    status: CronJobStatus,
    plan: Plan,
    deletes: usize,
}

impl Decision<'_> {
    /// Takes from `status.active` what has ended or is gone, and notes the last success.
    fn settle_active(&mut self) {
        let jobs = &self.snapshot.jobs;
        for job in jobs {
            let listed = self.status.active.iter().position(|active| active.name == job.name());
            let state = JobState::of(job);
            match listed {
                Some(index) if state.is_finished() => {
                    self.status.active.remove(index);
                    cron_run::remember(&mut self.status.runs, job);
                    let message = format!("Saw completed job: {}, condition: {}", job.name(), state.word());
                    self.tell("SawCompletedJob", message);
                }
                // The uid that we proposed may not be the one that the Job got.
                Some(index) => job.uid().clone_into(&mut self.status.active[index].uid),
                // Somebody runs again what this CronJob started.
                None if !state.is_finished() && !job.is_deleting() && retry::known_as(job) != job.name() => {
                    self.status.active.push(object_reference(&**job));
                }
                // `cron run`, `cron backfill` and `kubectl create job --from` start Jobs that the CronJob does not list.
                None if job.annotation(cron_run::INSTANTIATE).is_some() => {}
                None if !state.is_finished() && !job.is_deleting() => {
                    let message = format!("Saw a job that the controller did not create or forgot: {}", job.name());
                    self.warn("UnexpectedJob", message);
                }
                None => {}
            }
            self.note_success(job);
        }
        let is_gone = |active: &mut ObjectReference| jobs.iter().all(|job| job.name() != active.name);
        for missing in self.status.active.extract_if(.., is_gone).collect::<Vec<_>>() {
            self.tell("MissingJob", format!("Active job went missing: {}", missing.name));
        }
    }

    fn note_success(&mut self, job: &Job) {
        if JobState::of(job) != JobState::Complete {
            return;
        }
        let completed = job.status.as_ref().and_then(|status| time::opt(&status.completion_time));
        if completed > time::opt(&self.status.last_successful_time) {
            self.status.last_successful_time = completed.map(time::to_time);
        }
    }

    fn clear_history(&mut self) {
        let (successful, failed) = (self.spec.successful_jobs_history_limit, self.spec.failed_jobs_history_limit);
        for job in history::expired(&self.snapshot.jobs, successful, failed) {
            cron_run::remember(&mut self.status.runs, &job);
            self.delete(job.name(), job.uid());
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
        match due {
            Due { at: Some(at), .. } if self.is_full() => self.wait(at, &due, is_new_time),
            Due { at: Some(at), .. } => self.start_at(at, &schedule, due.given_up, now),
            Due { last_given_up: Some(missed), .. } => {
                self.counts().missed += due.given_up as i64;
                self.status.settled_time = Some(time::to_time(missed));
                let message = format!("Missed scheduled time to start a job: {}", time::rfc1123z(missed));
                self.warn("MissSchedule", message);
                "the start is too late"
            }
            _ => "waits for the next time",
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
                let message = format!("invalid schedule: {} : no date fits it", self.spec.schedule);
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

    /// How many Jobs may run at once.
    fn runs_max(&self) -> usize {
        match self.spec.max_concurrent_runs {
            Some(max) => usize::try_from(max).unwrap_or(1),
            None if self.spec.concurrency_policy == "Allow" => usize::MAX,
            None => 1,
        }
    }

    /// The next start must wait for the end of another.
    fn is_full(&self) -> bool {
        self.spec.concurrency_policy != "Replace" && self.status.active.len() >= self.runs_max()
    }

    /// So many Jobs run that `at` can't be started yet. It is kept until one ends; those before it are not.
    fn wait(&mut self, at: DateTime<Utc>, due: &Due, is_new_time: bool) -> &'static str {
        let (skipped, last) = match self.spec.catch_up.as_deref() {
            Some("None") => (due.given_up + 1, Some(at)),
            _ => (due.given_up, due.last_given_up),
        };
        if let Some(last) = last {
            self.counts().skipped += skipped as i64;
            self.status.settled_time = Some(time::to_time(last));
        }
        if is_new_time {
            let why = match self.spec.max_concurrent_runs {
                Some(max) => format!("{max} executions are running, and maxConcurrentRuns allows no more"),
                None => "prior execution is running and concurrency policy is Forbid".to_owned(),
            };
            self.tell("JobAlreadyActive", format!("Not starting job because {why}"));
        }
        "the Job before is still running"
    }

    fn start_at(
        &mut self,
        scheduled: DateTime<Utc>,
        schedule: &Schedule,
        given_up: usize,
        now: DateTime<Utc>,
    ) -> &'static str {
        let name = cron_run::name(&self.snapshot.cron_job, schedule, scheduled);
        let job = self.snapshot.jobs.iter().find(|job| job.name() == name);
        if job.is_some() || self.status.runs.iter().any(|run| run.name == name) {
            // It was started by a backfill, or by us, and somebody has emptied the status. If it has ended, it may be deleted already.
            self.status.last_schedule_time = Some(time::to_time(scheduled));
            let is_listed = self.status.active.iter().any(|active| active.name == name);
            if let Some(job) = job.filter(|job| !JobState::of(job).is_finished() && !is_listed) {
                self.status.active.push(object_reference(&**job));
            }
            return "it was started already";
        }
        if !self.snapshot.rejected.allows_create(Job::INFO) {
            return "waits to retry the rejected Job";
        }
        while self.status.active.len() >= self.runs_max() {
            let replaced = self.status.active[0].clone();
            if !self.delete(&replaced.name, &replaced.uid) {
                return "replaces the Jobs before, part by part";
            }
            self.status.active.remove(0);
        }
        let mut job = cron_run::scheduled(&self.snapshot.cron_job, schedule, scheduled);
        // The group that creates the Job also names it in the CronJob's status, so we propose its uid.
        job.metadata.get_or_insert_default().uid.clone_from(&self.snapshot.uid);
        self.status.active.push(object_reference(&job));
        self.status.last_schedule_time = Some(time::to_time(scheduled));
        self.status.settled_time = None;
        let counts = self.counts();
        counts.started += 1;
        counts.late += i64::from(now - scheduled > LATE);
        counts.missed += given_up as i64;
        self.plan.writes.push(Write::create(job));
        self.tell("SuccessfulCreate", format!("Created job {name}"));
        "starts"
    }

    /// False: the delete is left to a later group, because this one is full or the API has rejected it.
    fn delete(&mut self, name: &str, uid: &str) -> bool {
        let Snapshot { rejected, cron_job, .. } = self.snapshot;
        if self.deletes == DELETES_MAX || !rejected.allows_named(Job::INFO, cron_job.namespace(), name) {
            return false;
        }
        self.deletes += 1;
        let options = DeleteOptions {
            propagation_policy: Some("Background".to_owned()),
            preconditions: Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None }),
            ..Default::default()
        };
        self.plan.writes.push(Write::delete(Job::INFO, self.snapshot.cron_job.namespace(), name, options));
        self.tell("SuccessfulDelete", format!("Deleted job {name}"));
        true
    }

    /// Something is to be written.
    fn has_news(&self) -> bool {
        let before = self.snapshot.cron_job.status.as_ref();
        before.unwrap_or(&CronJobStatus::default()) != &self.status || !self.plan.writes.is_empty()
    }

    /// If anything is written, the CronJob is written too, under the resourceVersion that was seen.
    fn finish(self, why: &str) -> Plan {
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

fn until(now: DateTime<Utc>, next: DateTime<Utc>) -> Duration {
    // Never zero. A timer may fire a little early, and then we would look again and again until the time has come.
    (next - now).max(TimeDelta::milliseconds(1)).to_std().unwrap_or_default()
}
