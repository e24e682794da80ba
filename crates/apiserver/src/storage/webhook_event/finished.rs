//! `failed` and `recovered`: the events of a Job that has finished. Pure.

use api::job_record::{self, CANCELLED, FAILED};
use api::job_state::{JobState, ended_at};
use api::meta::Object;
use api::time::{self, Instant};
use api::{retry, why};
use proto::batch_v1::{CronJob, Job};

use super::event::{Details, Event, EventType};

/// Looks up the other Jobs of a namespace by name.
pub(super) struct Others<'a> {
    pub find: &'a dyn Fn(&str) -> Option<Job>,
    /// The result of a finished Job, also after its deletion.
    pub result: &'a dyn Fn(&str) -> Option<&'static str>,
}

/// `None` for a Job that was cancelled, because a person has asked for that.
pub(super) fn failed(job: &Job, cron_job: Option<&CronJob>, now: Instant) -> Option<Event> {
    (job_record::result(job) == Some(FAILED)).then(|| {
        let why = why::of(job, now);
        let data = Details {
            reason: why.reason,
            message: why.line,
            next_step: why.next_step,
            ..Details::of_job(job, cron_job)
        };
        Event::new(EventType::Failed, &[job.uid()], now, data)
    })
}

/// The event of a Job that has succeeded, if it follows a failure. `previous` is the result of the attempt that a retry
/// repeats, if it is known.
pub(super) fn recovered(
    job: &Job,
    cron_job: Option<&CronJob>,
    previous: Option<&str>,
    others: &Others<'_>,
    now: Instant,
) -> Option<Event> {
    let event = |fact: &[&str], reason: &str, message: String| {
        let data = Details { reason: reason.to_owned(), message, ..Details::of_job(job, cron_job) };
        Event::new(EventType::Recovered, fact, now, data)
    };
    // A retry also repeats Jobs that had not failed, such as failure handlers.
    if is_retry(job) && previous.is_none_or(|result| result == FAILED) {
        let message = format!("the retry of {} succeeded", retry::known_as(job));
        return Some(event(&[job.uid()], "RetrySucceeded", message));
    }
    let cron_job = cron_job?;
    let last = last_run(cron_job, job, others).filter(|last| last.failed)?;
    // The id names the failure, so runs that succeed at the same moment report one recovery.
    let finished = last.finished.map(time::rfc3339).unwrap_or_default();
    let message = format!("succeeded after the run {} had failed", last.name);
    Some(event(&[cron_job.uid(), &last.name, &finished], "RunSucceeded", message))
}

pub(super) fn is_retry(job: &Job) -> bool {
    retry::known_as(job) != job.name()
}

/// Ordered by finish time. Within one second a failure counts as later, so that its recovery is never lost.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    finished: Option<Instant>,
    failed: bool,
    name: String,
}

/// The latest finished run before `job`, without cancelled ones.
fn last_run(cron_job: &CronJob, job: &Job, others: &Others<'_>) -> Option<Run> {
    let status = cron_job.status.as_ref()?;
    let recorded = status.runs.iter().map(|run| Run {
        finished: time::opt(&run.finish_time),
        failed: run.result == JobState::Failed.word(),
        name: run.name.clone(),
    });
    // A Job stays in `active` until the controller has recorded its result.
    let active = status.active.iter().filter(|active| active.name != job.name());
    let unrecorded = active.filter_map(|active| (others.find)(&active.name)).filter_map(|other| {
        let failed = JobState::of(&other) == JobState::Failed;
        Some(Run { finished: Some(ended_at(&other)?), failed, name: retry::known_as(&other).to_owned() })
    });
    let mut runs: Vec<Run> = recorded.chain(unrecorded).collect();
    runs.sort();
    runs.into_iter().rev().find(|run| !(run.failed && (others.result)(&run.name) == Some(CANCELLED)))
}

#[cfg(test)]
mod tests {
    use api::cron_records;
    use api::meta::object_reference;

    use super::super::fixtures::{at, cron_job, finished};
    use super::*;

    fn recovery(job: &Job, recorded: &[Job], active: &[Job]) -> Option<Event> {
        let mut cron_job = cron_job("* * * * *");
        let status = cron_job.status.get_or_insert_default();
        recorded.iter().for_each(|job| cron_records::remember(&mut status.runs, job, true));
        status.active = active.iter().chain([job]).map(object_reference).collect();
        let find = |name: &str| recorded.iter().chain(active).find(|job| job.name() == name).cloned();
        let result = |name: &str| job_record::result(&find(name)?);
        recovered(job, Some(&cron_job), None, &Others { find: &find, result: &result }, at(100))
    }

    #[test]
    fn a_failure_has_one_id_and_a_cancellation_has_no_event() {
        let job = finished("a", "Failed", "BackoffLimitExceeded", 1);
        let [first, again] = [5, 9].map(|second| failed(&job, None, at(second)).unwrap());
        assert_eq!(first.id, again.id);
        assert_eq!(first.data.command, "raftsman job why a -n team --uid uid-a");
        assert_ne!(failed(&finished("b", "Failed", "BackoffLimitExceeded", 1), None, at(5)).unwrap().id, first.id);
        assert_eq!(failed(&finished("a", "Failed", "Cancelled", 1), None, at(5)), None);
    }

    #[test]
    fn only_the_first_success_after_a_failure_is_a_recovery() {
        let bad = || finished("bad", "Failed", "BackoffLimitExceeded", 2);
        let good = |name: &str, second| finished(name, "Complete", "", second);
        let cancelled = || finished("cancelled", "Failed", "Cancelled", 3);
        let job = good("now", 9);
        let event = recovery(&job, &[good("old", 1), bad()], &[]).unwrap();
        assert_eq!(recovery(&job, &[good("old", 1)], &[bad()]).unwrap().id, event.id, "it is not recorded yet");
        assert_eq!(recovery(&good("twin", 9), &[bad(), cancelled()], &[]).unwrap().id, event.id);
        assert_eq!(recovery(&job, &[], &[]), None);
        assert_eq!(recovery(&job, &[bad(), good("later", 3)], &[]), None);
        assert_eq!(recovery(&job, &[bad()], &[good("later", 3)]), None);
        assert_eq!(recovery(&job, &[good("old", 1), cancelled()], &[]), None);
    }

    #[test]
    fn a_retry_recovers_only_from_a_failure() {
        let mut retry = finished("a-retry-1", "Complete", "", 9);
        retry.status.get_or_insert_default().retry_of = "a".to_owned();
        let others = Others { find: &|_| None, result: &|_| None };
        let previous = [None, Some(FAILED), Some(job_record::COMPLETE), Some(CANCELLED)];
        let recovers = previous.map(|previous| recovered(&retry, None, previous, &others, at(9)).is_some());
        assert_eq!(recovers, [true, true, false, false]);
    }
}
