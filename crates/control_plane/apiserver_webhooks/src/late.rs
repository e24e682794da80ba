//! `late`: a scheduled run that has not started, or not finished, in time. Pure.
//!
//! No write marks the moment when a run becomes late, so the delivering server checks periodically. One event covers all runs of
//! the CronJob that are late at that moment, and [`Reported`] keeps them from being reported again. A run's thresholds count from
//! when its dependencies are met; until then [`super::stuck`] watches it.

use api::job_state::{self, JobState};
use api::meta::Object;
use api::schedule::{self, Schedule};
use api::time::{self, Instant};
use api::verdict::Verdict;
use api::{clock, condition, cron_gaps, cron_lateness, cron_local_time, cron_run, dependency, duration, why};
use chrono::TimeDelta;
use proto::batch_v1::{CronJob, Job, JobStatus};
use serde::{Deserialize, Serialize};

use super::stall;
use crate::webhook_event::{Details, Event, EventType, Webhook, is_suspended, resumed_at};

/// What one webhook has been told about one CronJob, in seconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Reported {
    /// Runs that were due up to this time get no further event for their start.
    start: i64,
    /// Jobs that could start up to this time get no further event for their finish.
    finish: i64,
}

impl Reported {
    /// Covers the runs whose start is late at `now`.
    pub fn cover_start(&mut self, cron_job: &CronJob, webhook: &Webhook, now: Instant) {
        if let Some(limit) = start_limit(cron_job, webhook) {
            self.start = self.start.max((now - limit).timestamp());
        }
    }
}

/// The next scheduled time that needs a run, with jitter. Until then only a CronJob's Jobs can be late.
pub(super) fn next_due(cron_job: &CronJob) -> Option<Instant> {
    Some(next_scheduled(cron_job)? + schedule::jitter(cron_job))
}

fn next_scheduled(cron_job: &CronJob) -> Option<Instant> {
    let stop = time::opt(&cron_job.spec.as_ref()?.stop_after);
    let next = Schedule::of(cron_job).ok()?.next_after(schedule::settled(cron_job).max(resumed_at(cron_job))?)?;
    (!is_suspended(cron_job) && stop.is_none_or(|stop| next <= stop)).then_some(next)
}

/// The names of the Jobs that [`check`] needs: the active ones, and the latest run.
pub(super) fn job_names(cron_job: &CronJob) -> Vec<String> {
    let Some(status) = &cron_job.status else { return Vec::new() };
    let mut names: Vec<String> = status.active.iter().map(|active| active.name.clone()).collect();
    let latest =
        time::opt(&status.last_schedule_time).min(schedule::settled(cron_job)).zip(Schedule::of(cron_job).ok());
    let latest = latest.map(|(at, schedule)| cron_run::name(cron_job, &schedule, at));
    let latest = latest.filter(|name| !names.contains(name));
    names.extend(latest);
    names
}

/// The event that is due for this webhook, if any, and what has been reported after it.
pub(super) fn check(
    cron_job: &CronJob,
    jobs: &[Job],
    webhook: &Webhook,
    mut reported: Reported,
    now: Instant,
) -> Option<(Event, Reported)> {
    // Marks and runs that are dated in the future are from before the clock was set back.
    for mark in [&mut reported.start, &mut reported.finish] {
        if *mark > (now + clock::SKEW_MAX).timestamp() {
            *mark = 0;
        }
    }
    let runs: Vec<Run<'_>> =
        jobs.iter().filter_map(|job| Run::of(job, cron_job)).filter(|run| run.created <= now).collect();
    let event = |scheduled: Instant, check: &str, data: Details| {
        Event::new(EventType::Late, &[cron_job.uid(), &time::rfc3339(scheduled), check], now, data)
    };
    if let Some(limit) = start_limit(cron_job, webhook) {
        let jitter = schedule::jitter(cron_job);
        let is_new = |scheduled: Instant| (scheduled + jitter).timestamp() > reported.start;
        let with_job =
            runs.iter().find_map(|run| Some((run.scheduled, run.late_start(webhook, reported, limit, now)?)));
        let overdue = next_scheduled(cron_job).filter(|next| is_new(*next) && now - (*next + jitter) > limit);
        if let Some((scheduled, data)) = with_job.or_else(|| overdue.map(|next| (next, no_job(cron_job, next, limit))))
        {
            reported.cover_start(cron_job, webhook, now);
            return Some((event(scheduled, "start", data), reported));
        }
    }
    let limit = limit(Some(cron_job), cron_lateness::FINISH_WITHIN, webhook.settings.finish_within_seconds)?;
    let is_late = |run: &&Run<'_>| run.is_open() && now - run.ready > limit;
    let run = runs.iter().filter(is_late).find(|run| run.ready.timestamp() > reported.finish)?;
    reported.finish = (now - limit).timestamp();
    let message = format!("has not finished within {}", duration::human(limit));
    Some((event(run.scheduled, "finish", run.details("NotFinished", &message, now)), reported))
}

fn start_limit(cron_job: &CronJob, webhook: &Webhook) -> Option<TimeDelta> {
    limit(Some(cron_job), cron_lateness::START_WITHIN, webhook.settings.start_within_seconds)
}

/// `None` if the check is off.
pub(super) fn limit(cron_job: Option<&CronJob>, annotation: &str, default: i64) -> Option<TimeDelta> {
    let seconds = cron_job.and_then(|cron_job| cron_lateness::seconds(cron_job, annotation)).unwrap_or(default);
    TimeDelta::try_seconds(seconds).filter(|_| seconds > 0)
}

fn no_job(cron_job: &CronJob, scheduled: Instant, limit: TimeDelta) -> Details {
    let active = cron_job.status.as_ref().and_then(|status| status.active.first());
    let active = active.filter(|_| cron_job.spec.as_ref().and_then(api::cron_slot::limit).is_some());
    let (verdict, cause) = match (cron_gaps::find(cron_job, scheduled), active) {
        (Some(gap), _) => (cron_gaps::kind(gap), gap.message.clone()),
        (None, Some(active)) => (Verdict::Waiting, format!("the earlier run {} is still active", active.name)),
        (None, None) => (Verdict::Waiting, "no Job has been created".to_owned()),
    };
    let (local, limit) = (cron_local_time::in_zone_of(cron_job, scheduled), duration::human(limit));
    let message = format!("the run scheduled for {local} has not started within {limit}: {cause}");
    Details {
        verdict: verdict.word().to_owned(),
        reason: "NotStarted".to_owned(),
        message,
        ..Details::of_time(cron_job, Some(scheduled))
    }
}

/// A Job that the schedule has started.
struct Run<'a> {
    job: &'a Job,
    cron_job: &'a CronJob,
    scheduled: Instant,
    created: Instant,
    /// When its dependencies were met, or else when it was created.
    ready: Instant,
}

impl<'a> Run<'a> {
    /// `None` for manual runs, retries, and runs that catch up on a suspension.
    fn of(job: &'a Job, cron_job: &'a CronJob) -> Option<Run<'a>> {
        let (scheduled, created) = (cron_run::scheduled_time(job)?, job.created_at()?);
        let is_owned = job.controller().is_some_and(|owner| owner.uid == cron_job.uid());
        let catches_up = resumed_at(cron_job).is_some_and(|resumed| (scheduled..=created).contains(&resumed));
        // With IndexComplete, a run starts before its dependencies are met.
        let ready = job.status.as_ref().and_then(|status| {
            let met = condition::find(&status.conditions, dependency::CONDITION)?;
            let met = time::opt(&met.last_transition_time).filter(|_| met.status == "True");
            met.into_iter().chain(time::opt(&status.start_time)).min()
        });
        let run = Run { job, cron_job, scheduled, created, ready: ready.map_or(created, |ready| ready.max(created)) };
        (is_owned && !cron_run::is_by_user(job) && !catches_up).then_some(run)
    }

    /// It is still expected to finish, and waits for no other Job.
    fn is_open(&self) -> bool {
        matches!(JobState::of(self.job), JobState::Waiting | JobState::Running) && !stall::awaits_dependencies(self.job)
    }

    /// Its Job was created too late, or no Pod of it has run since.
    fn late_start(&self, webhook: &Webhook, reported: Reported, limit: TimeDelta, now: Instant) -> Option<Details> {
        let due = self.scheduled + schedule::jitter(self.cron_job);
        let (delay, is_new) = (self.created - due, |due: Instant| due.timestamp() > reported.start);
        if is_new(due) && delay > limit && self.created.timestamp() >= webhook.created {
            return Some(self.details("StartedLate", &format!("started {} late", duration::human(delay)), now));
        }
        let status = self.job.status.as_ref();
        let has_run = status.is_some_and(|status| may_have_run(status, self.ready + limit));
        let is_stuck = || !status.is_some_and(job_state::has_started) || why::state(self.job, now) == JobState::Waiting;
        let due = if self.ready > self.created { self.ready } else { due };
        (is_new(due) && self.is_open() && now - self.ready > limit && !has_run && is_stuck())
            .then(|| self.details("NotStarted", &format!("has not started within {}", duration::human(limit)), now))
    }

    fn details(&self, reason: &str, what: &str, now: Instant) -> Details {
        let job = Details::of_job(self.job, Some(self.cron_job), now).explained(why::with_causes(self.job, now));
        let separator = if job.message.is_empty() { "" } else { ": " };
        let local = job.scheduled_local_time.as_deref().unwrap_or_default();
        let message = format!("the run scheduled for {local} {what}{separator}{}", job.message);
        Details { reason: reason.to_owned(), message, ..job }
    }
}

/// Whether a waiting Job may have been interrupted, rather than unable to start by `threshold`.
fn may_have_run(status: &JobStatus, threshold: Instant) -> bool {
    let follows_a_run = status.waiting.as_ref().is_some_and(|waiting| match waiting.reason.as_str() {
        why::reason::CRASH_LOOP | api::files::STORING | why::unsent_data::DRAINING => true,
        // A Pod that had not started was reported at the threshold, with another reason.
        why::reason::NODE_UNREACHABLE => time::opt(&waiting.since) > Some(threshold),
        _ => false,
    });
    // Of a preempted Pod only its usage remains, and that is unknown until the Pod has stopped.
    let was_measured = status.usage.is_some_and(|usage| usage.peak_memory_bytes > 0 || usage.cpu_milliseconds > 0);
    follows_a_run || was_measured || status.terminating > Some(0) || status.succeeded > 0 || status.failed > 0
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::{JobUsage, JobWaiting};

    use super::*;
    use crate::webhook_event::fixtures::{at, cron_job};

    const HOUR: i64 = 3_600;

    /// An hourly CronJob whose latest run is running.
    fn started(scheduled: i64, created: i64) -> (CronJob, Job) {
        let mut cron_job = cron_job("0 * * * *");
        cron_job.status.get_or_insert_default().last_schedule_time = Some(time::to_time(at(scheduled)));
        let mut job = cron_run::scheduled(&cron_job, &Schedule::of(&cron_job).unwrap(), at(scheduled));
        job.metadata.get_or_insert_default().creation_timestamp = Some(time::to_time(at(created)));
        job.spec = Some(Default::default());
        job.status = Some(JobStatus { start_time: Some(time::to_time(at(created))), active: 1, ..Default::default() });
        (cron_job, job)
    }

    /// Checks every ten seconds, and returns the second and the reason of each event.
    fn events(cron_job: &CronJob, jobs: &[Job], seconds: std::ops::Range<i64>) -> Vec<String> {
        let mut reported = Reported::default();
        let check = |second| {
            let event;
            (event, reported) = check(cron_job, jobs, &Webhook::default(), reported, at(second))?;
            Some(format!("{second} {}", event.data.reason))
        };
        seconds.step_by(10).filter_map(check).collect()
    }

    #[test]
    fn a_long_outage_of_the_controllers_gives_one_event() {
        assert_eq!(events(&cron_job("* * * * *"), &[], 0..HOUR), ["370 NotStarted"]);
        let (cron_job, job) = started(6 * HOUR, 6 * HOUR + 900);
        assert_eq!(events(&cron_job, &[job], 6 * HOUR + 900..7 * HOUR), ["22500 StartedLate"]);
    }

    #[test]
    fn a_run_is_late_if_no_pod_starts_or_if_it_takes_too_long() {
        let (mut cron_job, mut job) = started(HOUR, HOUR);
        assert!(events(&cron_job, &[job.clone()], HOUR..2 * HOUR).is_empty());
        cron_job.metadata.get_or_insert_default().annotations.insert(cron_lateness::FINISH_WITHIN.into(), "600".into());
        assert_eq!(events(&cron_job, &[job.clone()], HOUR..2 * HOUR), ["4210 NotFinished"]);
        let waiting = JobWaiting { reason: "Unschedulable".into(), pods: 1, ..Default::default() };
        job.status.get_or_insert_default().waiting = Some(waiting);
        assert_eq!(events(&cron_job, &[job], HOUR..2 * HOUR), ["3910 NotStarted", "4210 NotFinished"]);
    }

    #[test]
    fn an_interrupted_run_has_started() {
        let (cron_job, job) = started(HOUR, HOUR);
        let running = job.status.clone().unwrap();
        let waiting = |reason: &str, second| {
            let since = Some(time::to_time(at(second)));
            let waiting = JobWaiting { reason: reason.into(), pods: 1, since, ..Default::default() };
            JobStatus { waiting: Some(waiting), ..running.clone() }
        };
        let usage = Some(JobUsage { cpu_milliseconds: 5, ..Default::default() });
        for (status, expected) in [
            (waiting("CrashLoopBackOff", HOUR), 0),
            (waiting("StoringFiles", HOUR), 0),
            (waiting("DrainingConnections", HOUR), 0),
            (waiting("NodeUnreachable", HOUR + 900), 0),
            (JobStatus { active: 0, terminating: Some(1), ..running.clone() }, 0),
            (JobStatus { usage, ..waiting("Unschedulable", HOUR + 900) }, 0),
            (waiting("Unschedulable", HOUR + 900), 1),
            (waiting("NodeUnreachable", HOUR + 60), 1),
            (waiting("FetchingFiles", HOUR), 1),
        ] {
            let jobs = [Job { status: Some(status), ..job.clone() }];
            assert_eq!(events(&cron_job, &jobs, HOUR + 900..2 * HOUR).len(), expected, "{:?}", jobs[0].status);
        }
    }

    #[test]
    fn lateness_starts_when_dependencies_are_met() {
        let (mut cron_job, mut job) = started(HOUR, HOUR);
        cron_job.metadata.get_or_insert_default().annotations.insert(cron_lateness::FINISH_WITHIN.into(), "600".into());
        let known = proto::batch_v1::JobDependencyStatus { state: "Waiting".into(), ..Default::default() };
        job.status = Some(JobStatus { dependencies: vec![known], ..Default::default() });
        assert!(events(&cron_job, &[job.clone()], HOUR..2 * HOUR).is_empty());
        let conditions = vec![condition::job(dependency::CONDITION, true, "", "", at(HOUR + 2000))];
        job.status = Some(JobStatus { conditions, ..Default::default() });
        assert_eq!(events(&cron_job, &[job], HOUR..2 * HOUR), ["5910 NotStarted", "6210 NotFinished"]);
    }

    #[test]
    fn a_suspension_makes_nothing_late() {
        let mut paused = cron_job("0 * * * *");
        paused.spec.get_or_insert_default().suspend = Some(true);
        assert!(events(&paused, &[], 0..2 * HOUR).is_empty());
        let (mut resumed, job) = started(HOUR, 6 * HOUR + 900);
        resumed.status.get_or_insert_default().resumed_time = Some(time::to_time(at(6 * HOUR + 900)));
        assert!(events(&resumed, &[job], 6 * HOUR + 900..7 * HOUR + 300).is_empty());
        assert_eq!(events(&resumed, &[], 7 * HOUR..8 * HOUR), ["25510 NotStarted"], "later times count again");
    }

    #[test]
    fn jitter_is_not_lateness() {
        let mut cron_job = cron_job("0 0 * * *");
        cron_job.spec.get_or_insert_default().jitter_seconds = Some(86_400);
        let due = (next_due(&cron_job).unwrap() - at(0)).num_seconds();
        assert!(due > 86_400 && events(&cron_job, &[], due - 600..due + 300).is_empty());
        assert_eq!(events(&cron_job, &[], due + 301..due + 900).len(), 1);
    }

    #[test]
    fn a_clock_that_was_ahead_mutes_no_later_event() {
        let (cron_job, jobs) = (started(HOUR, HOUR).0, [started(30 * HOUR, 31 * HOUR).1]);
        let check = |reported| check(&cron_job, &jobs, &Webhook::default(), reported, at(2 * HOUR + 600));
        let (event, reported) = check(Reported { start: at(31 * HOUR).timestamp(), finish: 0 }).unwrap();
        assert_eq!(event.data.reason, "NotStarted");
        assert!(check(reported).is_none());
    }
}
