//! `failed`, `succeeded` and `recovered`: the events of a run that has ended. Pure.

use api::cron_health::Recovery;
use api::meta::Object;
use api::time::{self, Instant};
use api::verdict::{self, Verdict};
use api::{cron_records, duration, job_state, retry};
use proto::batch_v1::{CronJob, CronJobRun, Job};

use super::Attempt;
use super::event::{Blocked, Details, Event, EventType, Root};

/// For a Job that has failed, is blocked or was replaced.
pub(super) fn failed(job: &Job, cron_job: Option<&CronJob>, blocked: Blocked, now: Instant) -> Event {
    let data = Details::of_job(job, cron_job, now).explained(verdict::with_causes(job, now));
    let data = Details { root_cause: verdict::root_cause(job).map(Root::from), ..data };
    Event::new(EventType::Failed, &[job.uid()], now, data.blocking(blocked))
}

pub(super) fn succeeded(job: &Job, cron_job: Option<&CronJob>, now: Instant) -> Event {
    let time = job_state::run_time(job, now).map(|time| format!(" in {}", duration::human(time)));
    let message = format!("succeeded{}", time.unwrap_or_default());
    let data = Details { reason: "Succeeded".to_owned(), message, ..Details::of_job(job, cron_job, now) };
    Event::new(EventType::Succeeded, &[job.uid()], now, data)
}

pub(super) fn is_retry(job: &Job) -> bool {
    retry::known_as(job) != job.name()
}

/// For a successful retry of a Job without a CronJob, if its earlier `attempts` ended in failure. A retry also repeats Jobs that
/// had not failed, such as handlers.
pub(super) fn retry_recovered(job: &Job, mut attempts: Vec<Attempt>, now: Instant) -> Option<Event> {
    let original = retry::known_as(job);
    attempts.sort_by_key(|attempt| attempt.revision);
    // What came before the first attempt belongs to another Job of that name.
    let first = attempts.iter().rposition(|attempt| attempt.name == original).unwrap_or(0);
    let series = attempts[first..].iter().rev().map(|attempt| attempt.verdict).take_while(|it| !it.is_success());
    let failures: Vec<Verdict> = series.filter(|verdict| verdict.is_failure()).collect();
    if failures.is_empty() && !attempts.is_empty() {
        return None;
    }
    let was_only_blocked = !failures.is_empty() && failures.iter().all(|verdict| *verdict == Verdict::Blocked);
    let (reason, message) = recovery_text(Verdict::of(job, now), original, true);
    let data = Details { reason, message, was_blocked: was_only_blocked, ..Details::of_job(job, None, now) };
    Some(Event::new(EventType::Recovered, &[job.uid()], now, data))
}

/// `job` is that of the successful run, unless it has been deleted.
pub(super) fn run_recovered(cron_job: &CronJob, recovery: &Recovery<'_>, job: Option<&Job>, now: Instant) -> Event {
    let Recovery { run, failure, was_only_blocked } = recovery;
    let verdict = cron_records::kind(run);
    let (reason, message) = recovery_text(verdict, &failure.name, run.name == failure.name && job.is_none_or(is_retry));
    let deleted =
        || Details { verdict: verdict.word().to_owned(), ..Details::of_time(cron_job, cron_records::time_of(run)) };
    let about = job.map_or_else(deleted, |job| Details::of_job(job, Some(cron_job), now));
    // The id names the failure, so runs that succeed at the same moment report one recovery.
    let finished = time::opt(&failure.finish_time).map(time::rfc3339).unwrap_or_default();
    // Without a root cause, the blocked run had an alert of its own.
    let was_blocked = *was_only_blocked && failure.root_cause.is_some();
    let data = Details { reason, message, was_blocked, ..about };
    Event::new(EventType::Recovered, &[cron_job.uid(), &failure.name, &finished], now, data)
}

/// The run of the latest time that succeeded before all the failures that end with this change of the records.
pub(super) fn previous_success<'a>(
    old: &'a [CronJobRun],
    new: &[CronJobRun],
    recovery: &Recovery<'_>,
) -> Option<&'a CronJobRun> {
    let is_success = |run: &&CronJobRun| cron_records::kind(run).is_success();
    let failures = old.iter().filter(|run| cron_records::kind(run).is_failure());
    let repaired = failures.filter(|failure| new.iter().filter(is_success).any(|run| run.name == failure.name));
    let first = repaired.chain([recovery.failure]).filter_map(cron_records::time_of).min()?;
    let is_earlier = |run: &&CronJobRun| cron_records::time_of(run).is_some_and(|at| at < first);
    old.iter().filter(is_success).filter(is_earlier).max_by_key(|run| cron_records::time_of(run))
}

/// Whether the last failure of an earlier time than `success` came after a later time had succeeded, as that of a backfill
/// does. `success` has then not recovered from it.
pub(super) fn follows_backfill(runs: &[CronJobRun], success: &CronJobRun) -> bool {
    let end = |run: &CronJobRun| time::opt(&run.finish_time);
    let earlier = runs.iter().filter(|run| cron_records::time_of(run) < cron_records::time_of(success));
    let failure = earlier.filter(|run| cron_records::kind(run).is_failure()).max_by_key(|run| end(run));
    failure.is_some_and(|failure| {
        let mut successes = runs.iter().filter(|run| cron_records::kind(run).is_success());
        successes.any(|run| cron_records::time_of(run) > cron_records::time_of(failure) && end(run) < end(failure))
    })
}

fn recovery_text(verdict: Verdict, failed: &str, is_retry: bool) -> (String, String) {
    let (reason, message) = match verdict {
        Verdict::Skipped => ("RunSkipped", format!("is not needed any more, after the run {failed} had failed")),
        _ if is_retry => ("RetrySucceeded", format!("the retry of {failed} succeeded")),
        _ => ("RunSucceeded", format!("succeeded after the run {failed} had failed")),
    };
    (reason.to_owned(), message)
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::JobVerdict;

    use super::super::fixtures::{at, cron_job, finished};
    use super::*;

    #[test]
    fn a_failure_has_one_id_and_names_a_bounded_number_of_blocked_jobs() {
        let job = finished("a", "Failed", "BackoffLimitExceeded", 1);
        let blocked = || Blocked { jobs: (0..50).map(|number| number.to_string()).collect(), cron_jobs: Vec::new() };
        let [first, again] = [5, 9].map(|second| failed(&job, None, blocked(), at(second)));
        assert_eq!(first.id, again.id);
        assert_eq!((first.data.blocked_jobs.len(), first.data.blocked_count), (20, Some(50)));
    }

    #[test]
    fn a_success_does_not_recover_from_a_failed_backfill() {
        let run = |&(scheduled, ended, verdict): &(i64, i64, Verdict)| CronJobRun {
            manual_time: Some(time::to_micro_time(at(scheduled))),
            finish_time: Some(time::to_time(at(ended))),
            verdict: Some(JobVerdict { verdict: verdict.to_string(), ..JobVerdict::default() }),
            ..CronJobRun::default()
        };
        for (failure_end, expected) in [(11, false), (45, true)] {
            let runs = [(10, failure_end, Verdict::Failed), (40, 41, Verdict::Succeeded), (50, 51, Verdict::Succeeded)];
            let runs: Vec<CronJobRun> = runs.iter().map(run).collect();
            assert_eq!(follows_backfill(&runs, &runs[2]), expected, "{failure_end}");
        }
    }

    #[test]
    fn a_failure_that_was_recorded_without_a_verdict_is_recovered_from() {
        let failure = CronJobRun { name: "c-28799880".into(), result: "Failed".into(), ..CronJobRun::default() };
        let old = [failure];
        for name in ["c-28799880", "c-28799940"] {
            let mut new = old.to_vec();
            cron_records::remember(&mut new, &finished(name, "Complete", "", 100));
            let recovery = api::cron_health::recovery(&old, &new).expect(name);
            let event = run_recovered(&cron_job("0 * * * *"), &recovery, None, at(101));
            assert_eq!((event.r#type, recovery.failure), (EventType::Recovered, &old[0]), "{name}");
            assert!(api::cron_health::recovery(&new, &new).is_none(), "{name}");
        }
    }

    #[test]
    fn a_retry_recovers_only_from_a_failure() {
        use Verdict::{Blocked, Cancelled, Failed, Skipped, Succeeded};
        let mut job = finished("a-r9", "Complete", "", 100);
        job.status.get_or_insert_default().retry_of = "a".to_owned();
        for (earlier, expected) in [
            (&[][..], Some(false)),
            (&[("a", Failed)], Some(false)),
            (&[("a", Failed), ("a-r1", Cancelled)], Some(false)),
            (&[("a", Failed), ("a-r1", Blocked)], Some(false)),
            (&[("a", Blocked)], Some(true)),
            (&[("a", Failed), ("a-r1", Succeeded)], None),
            (&[("a", Failed), ("a", Cancelled)], None),
            (&[("a", Skipped)], None),
        ] {
            let attempt = |(revision, &(name, verdict)): (i64, &(&str, Verdict))| Attempt {
                revision,
                uid: revision.to_string(),
                name: name.to_owned(),
                verdict,
            };
            let mut attempts: Vec<Attempt> = (0..).zip(earlier).map(attempt).collect();
            attempts.reverse();
            let event = retry_recovered(&job, attempts, at(100));
            assert_eq!(event.map(|event| event.data.was_blocked), expected, "{earlier:?}");
        }
    }
}
