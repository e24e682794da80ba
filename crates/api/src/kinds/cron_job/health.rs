//! The health of a CronJob: the verdict of its latest scheduled time that has a final one. It needs only the status.
//!
//! The order in which Jobs end does not matter, so a backfill of old days neither clears nor causes today's failure. A manual
//! run counts at the time of its request, unless it was started with changes. A time that was cancelled or missed shows nothing
//! about the work, so it does not hide an earlier failure.

use proto::batch_v1::{CronJob, CronJobGap, CronJobRun, CronJobStatus, Job, JobVerdict};

use super::{gaps, records, run};
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::verdict::Verdict;
use crate::{clock, why};

/// The final verdict of one scheduled time.
#[derive(Clone, Copy)]
struct Outcome<'a> {
    at: Option<Instant>,
    verdict: Verdict,
    source: Source<'a>,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Gap(&'a CronJobGap),
    Run(&'a CronJobRun),
}

/// The verdict that decides the CronJob's health. `None` if no time has a final verdict yet.
pub fn of(cron_job: &CronJob) -> Option<JobVerdict> {
    let outcome = deciding(cron_job.status.as_ref()?)?;
    Some(match outcome.source {
        Source::Gap(gap) => gaps::verdict(cron_job, gap, outcome.at?),
        Source::Run(run) => records::verdict(cron_job, run),
    })
}

/// The word of [`of`].
pub fn verdict(cron_job: &CronJob) -> Option<Verdict> {
    Some(deciding(cron_job.status.as_ref()?)?.verdict)
}

/// The run that has blocked or skipped the one that decides the health.
pub fn root_cause(cron_job: &CronJob) -> Option<&JobVerdict> {
    match deciding(cron_job.status.as_ref()?)?.source {
        Source::Run(run) => run.root_cause.as_ref(),
        Source::Gap(_) => None,
    }
}

/// The latest of the CronJob's runs that cannot start without a person's help. A run from before the latest success or failure,
/// such as a backfill, does not count, and neither does one that was started with changes.
pub fn obstacle<'a>(cron_job: &CronJob, jobs: impl IntoIterator<Item = &'a Job>, now: Instant) -> Option<JobVerdict> {
    let concluded = cron_job.status.as_ref().and_then(|status| records::time_of(latest_conclusive(&status.runs)?));
    let time = |job: &Job| run::scheduled_time(job).or(job.created_at());
    let is_own = |job: &Job| job.controller().is_some_and(|owner| owner.uid == cron_job.uid());
    let current = jobs.into_iter().filter(|job| is_own(job) && !run::is_trial(job) && time(job) >= concluded);
    let stuck = current.filter(|job| why::obstacle::since(job, now).is_some());
    stuck.max_by_key(|job| time(job)).map(|job| why::verdict::of(job, now))
}

fn deciding(status: &CronJobStatus) -> Option<Outcome<'_>> {
    // A time that the concurrency limit kept out is settled by the run that was in its way, but not by an older backfill.
    let latest = runs(&status.runs).filter_map(|(at, _)| at).max();
    let settling = runs(&status.runs).filter(|(at, run)| run.manual_time.is_none() || *at == latest);
    let last_finish = settling.filter_map(|(_, run)| time::opt(&run.finish_time)).max();
    let gaps = status.gaps.iter().filter_map(|gap| {
        let at = time::opt(&gap.last_time);
        let counts = gap.reason != gaps::CONCURRENCY_LIMIT || at > last_finish;
        counts.then_some(Outcome { at, verdict: gaps::kind(gap), source: Source::Gap(gap) })
    });
    let runs =
        runs(&status.runs).map(|(at, run)| Outcome { at, verdict: records::kind(run), source: Source::Run(run) });
    // Of equal times the last one wins, so a run outranks a gap.
    let all: Vec<Outcome<'_>> = gaps.chain(runs).collect();
    let conclusive = all.iter().filter(|outcome| is_conclusive(outcome.verdict)).max_by_key(|outcome| outcome.at);
    let failure = conclusive.filter(|outcome| outcome.verdict.is_failure());
    failure.or_else(|| all.iter().max_by_key(|outcome| outcome.at)).copied()
}

fn is_conclusive(verdict: Verdict) -> bool {
    verdict.is_failure() || verdict.is_success()
}

/// The records that count, with their times. [`records::trim`] puts those from before a clock step back first, and they do not.
fn runs(runs: &[CronJobRun]) -> impl Iterator<Item = (Option<Instant>, &CronJobRun)> {
    let present = runs.last().and_then(|run| time::opt(&run.finish_time));
    let is_past = move |at: Option<Instant>| at.zip(present).is_none_or(|(at, now)| !clock::is_future(at, now));
    let runs = runs.iter().filter(|run| !run.changed).map(|run| (records::time_of(run), run));
    runs.filter(move |(at, run)| is_past(*at) && is_past(time::opt(&run.finish_time)))
}

/// The latest run that succeeded or failed. The health needs its record.
pub(super) fn latest_conclusive(records: &[CronJobRun]) -> Option<&CronJobRun> {
    let conclusive = runs(records).filter(|(_, run)| is_conclusive(records::kind(run)));
    conclusive.max_by_key(|(at, _)| *at).map(|(_, run)| run)
}

/// The end of a series of failures.
#[derive(Debug, PartialEq)]
pub struct Recovery<'a> {
    /// The run that has succeeded or was not needed.
    pub run: &'a CronJobRun,
    /// The latest of the failures. It has the name of `run` if that was retried.
    pub failure: &'a CronJobRun,
    /// Whether all the failures were those of upstream runs.
    pub was_only_blocked: bool,
}

/// Whether a change of the records from `old` to `new` ends a failure. It does if a failed time has now succeeded or is
/// followed by a success, and no later time is failing.
pub fn recovery<'a>(old: &'a [CronJobRun], new: &'a [CronJobRun]) -> Option<Recovery<'a>> {
    let latest = latest_conclusive(new).filter(|run| records::kind(run).is_success())?;
    let is_failure = |run: &CronJobRun| records::kind(run).is_failure();
    let last_success = runs(old).filter(|(_, run)| records::kind(run).is_success()).map(|(at, _)| at).max();
    // `new` counts too, because one write can record a failure and the success after it.
    let open = runs(old).chain(runs(new)).filter(|(at, run)| is_failure(run) && Some(*at) > last_success);
    let repaired = old.iter().filter(|run| is_failure(run)).filter_map(|failure| {
        let run = new.iter().find(|run| run.name == failure.name).filter(|run| records::kind(run).is_success())?;
        // The first success of a later time was the recovery, unless it came before the failure.
        let later = runs(old).filter(|(at, run)| *at > records::time_of(failure) && records::kind(run).is_success());
        let first = later.map(|(_, run)| time::opt(&run.finish_time)).min();
        first.is_none_or(|first| first <= time::opt(&failure.finish_time)).then_some((failure, run))
    });
    let ended: Vec<(&CronJobRun, &CronJobRun)> = open.map(|(_, failure)| (failure, latest)).chain(repaired).collect();
    let (failure, run) = ended.iter().max_by_key(|(failure, _)| records::time_of(failure))?;
    let was_only_blocked = ended.iter().all(|(failure, _)| records::kind(failure) == Verdict::Blocked);
    Some(Recovery { run, failure, was_only_blocked })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400;

    fn day(day: i64) -> Instant {
        Instant::from_timestamp(20_000 * DAY + day * DAY, 0).unwrap()
    }

    /// Days with their verdicts, in the order in which they finished. A later entry for a day replaces the earlier one.
    fn status(days: &[(i64, Verdict)]) -> CronJobStatus {
        let mut status = CronJobStatus::default();
        for (finish, &(number, verdict)) in (100..).zip(days) {
            let at = Some(time::to_time(day(number)));
            if matches!(verdict, Verdict::Missed | Verdict::Rejected) {
                let reason = verdict.to_string();
                status.gaps.push(CronJobGap { first_time: at, last_time: at, reason, ..CronJobGap::default() });
                continue;
            }
            let name = format!("c-{}", day(number).timestamp() / 60);
            status.runs.retain(|run| run.name != name);
            status.runs.push(CronJobRun {
                name,
                finish_time: Some(time::to_time(day(finish))),
                verdict: Some(JobVerdict { verdict: verdict.to_string(), ..JobVerdict::default() }),
                ..CronJobRun::default()
            });
        }
        status
    }

    #[test]
    fn health_follows_the_latest_scheduled_time_and_recovers_once() {
        use Verdict::{Blocked, Cancelled, Failed, Missed, Rejected, Replaced, Skipped, Succeeded};
        // The days, the health after the last, and whether the last is a recovery, from blocked runs only or not.
        for (days, health, recovers) in [
            (&[(5, Failed), (1, Succeeded)][..], Failed, None),
            (&[(5, Succeeded), (1, Failed)], Succeeded, None),
            (&[(5, Succeeded), (1, Failed), (6, Succeeded)], Succeeded, None),
            (&[(5, Succeeded), (1, Failed), (1, Succeeded)], Succeeded, Some(false)),
            (&[(1, Failed), (5, Failed), (1, Succeeded)], Failed, None),
            (&[(5, Failed), (5, Succeeded)], Succeeded, Some(false)),
            (&[(5, Failed), (6, Succeeded), (5, Succeeded)], Succeeded, None),
            (&[(5, Replaced), (6, Succeeded)], Succeeded, Some(false)),
            (&[(5, Failed), (6, Succeeded), (7, Succeeded)], Succeeded, None),
            (&[(5, Failed), (6, Cancelled), (7, Missed)], Failed, None),
            (&[(5, Failed), (6, Cancelled), (7, Skipped)], Skipped, Some(false)),
            (&[(5, Succeeded), (6, Cancelled)], Cancelled, None),
            (&[(5, Cancelled), (6, Succeeded)], Succeeded, None),
            (&[(5, Skipped), (6, Succeeded)], Succeeded, None),
            (&[(5, Succeeded), (6, Missed)], Missed, None),
            (&[(5, Succeeded), (6, Rejected)], Rejected, None),
            (&[(6, Rejected), (6, Succeeded)], Succeeded, None),
            (&[(5, Blocked), (6, Succeeded)], Succeeded, Some(true)),
            (&[(4, Failed), (5, Blocked), (6, Succeeded)], Succeeded, Some(false)),
        ] {
            let (old, new) = (status(&days[..days.len() - 1]), status(days));
            assert_eq!(deciding(&new).unwrap().verdict, health, "{days:?}");
            assert_eq!(recovery(&old.runs, &new.runs).map(|it| it.was_only_blocked), recovers, "{days:?}");
        }
        assert!(recovery(&[], &status(&[(5, Failed), (6, Succeeded)]).runs).is_some());
    }

    #[test]
    fn a_run_with_changes_and_a_run_from_the_future_decide_nothing() {
        let mut changed = status(&[(5, Verdict::Failed), (6, Verdict::Succeeded)]);
        changed.runs[1].changed = true;
        let future = status(&[(900, Verdict::Succeeded), (5, Verdict::Failed)]);
        for status in [changed, future] {
            assert_eq!(deciding(&status).unwrap().verdict, Verdict::Failed);
        }
    }

    #[test]
    fn a_time_that_was_kept_out_counts_until_the_run_in_its_way_ends() {
        for (missed, expected) in [(6, Verdict::Succeeded), (101, Verdict::Missed)] {
            let mut status = status(&[(5, Verdict::Succeeded), (missed, Verdict::Missed)]);
            status.gaps[0].reason = gaps::CONCURRENCY_LIMIT.to_owned();
            assert_eq!(deciding(&status).unwrap().verdict, expected);
        }
    }

    #[test]
    fn trimming_keeps_the_failure_that_decides() {
        let days: Vec<_> = [(0, Verdict::Failed)].into_iter().chain((1..50).map(|n| (n, Verdict::Cancelled))).collect();
        let mut status = status(&days);
        records::trim(&mut status.runs, false, day(999));
        assert_eq!((status.runs.len(), deciding(&status).unwrap().verdict), (21, Verdict::Failed));
    }

    #[test]
    fn a_backfill_does_not_settle_a_time_that_was_kept_out() {
        let mut status = status(&[(5, Verdict::Succeeded), (101, Verdict::Missed), (1, Verdict::Succeeded)]);
        status.gaps[0].reason = gaps::CONCURRENCY_LIMIT.to_owned();
        status.runs[1].manual_time = Some(time::to_micro_time(day(1)));
        assert_eq!(deciding(&status).unwrap().verdict, Verdict::Missed);
    }
}
