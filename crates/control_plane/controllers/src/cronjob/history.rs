//! Which finished Jobs a CronJob keeps, and which one is its last success.
//!
//! A run and its retries count as one, with the result of the latest, and are deleted together. Otherwise the run's name would
//! come to mean a failed try again.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::job_state::JobState;
use api::meta::Object;
use api::proto::batch_v1::{CronJob, CronJobStatus, Job};
use api::{clock, cron_records, cron_run, cron_slot, rerun, retry, time};

/// Advances `lastSuccessfulTime`. A trial or a run for an earlier time shows nothing about the CronJob's current work.
pub fn note_success(status: &mut CronJobStatus, cron_job: &CronJob, job: &Job, now: time::Instant) {
    let completed = job.status.as_ref().and_then(|status| time::opt(&status.completion_time));
    let is_past = |at: &time::Instant| !clock::is_future(*at, now);
    if JobState::of(job) == JobState::Complete
        && completed.filter(is_past) > time::opt(&status.last_successful_time).filter(is_past)
        && !cron_run::is_trial(job)
        && !cron_run::is_for_earlier_time(cron_job, job)
    {
        status.last_successful_time = completed.map(time::to_time);
    }
}

/// The finished Jobs beyond the limits, oldest start first. No limit: all are kept. Failed runs of backfills have a limit of
/// their own, so that each can be inspected and retried. Withdrawn attempts are not kept, so that their names mean the earlier ones.
pub fn expired(
    jobs: &[Arc<Job>],
    successful_limit: Option<i32>,
    failed_limit: Option<i32>,
    now: time::Instant,
) -> Vec<&Job> {
    let is_withdrawn = |job: &&Job| rerun::is_withdrawn(job) && JobState::of(job).is_finished();
    let all = || jobs.iter().map(|job| &**job);
    let jobs = || all().filter(|job| !is_withdrawn(job));
    let limit = |limit: Option<i32>| limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    let (mut complete, mut failed, mut failed_backfills) = (Vec::new(), Vec::new(), Vec::new());
    let mut latest = retry::by_name(jobs());
    // Retries that no name means any more must expire too.
    for job in jobs().filter(|job| retry::is_name_reused(job)) {
        let known = latest.entry(retry::known_as(job)).or_insert(job);
        *known = std::cmp::max_by_key(*known, job, |job| retry::order(job));
    }
    for job in latest.into_values().filter(|job| !job.is_deleting()) {
        match JobState::of(job) {
            JobState::Complete => complete.push(job),
            JobState::Failed if cron_slot::backfill(job).is_some() => failed_backfills.push(job),
            JobState::Failed => failed.push(job),
            _ => {}
        }
    }
    let mut earlier: BTreeMap<&str, Vec<&Job>> = BTreeMap::new();
    for job in jobs().filter(|job| !job.is_deleting() && JobState::of(job).is_finished()) {
        earlier.entry(retry::known_as(job)).or_default().push(job);
    }
    let runs = beyond(complete, limit(successful_limit), now)
        .chain(beyond(failed, limit(failed_limit), now))
        .chain(beyond(failed_backfills, cron_records::MANY, now));
    let tries = runs.flat_map(|latest| {
        let earlier = earlier.remove(retry::known_as(latest)).unwrap_or_default();
        earlier.into_iter().filter(|job| job.name() != latest.name()).chain([latest])
    });
    all().filter(|job| is_withdrawn(job) && !job.is_deleting()).chain(tries).collect()
}

fn beyond(mut jobs: Vec<&Job>, limit: usize, now: time::Instant) -> impl Iterator<Item = &Job> {
    // Never started counts as newest, and a start in the future as oldest; equal starts go by name.
    jobs.sort_by_key(|&job| {
        let started = job.status.as_ref().and_then(|status| time::opt(&status.start_time));
        (started.is_none(), started.filter(|at| !clock::is_future(*at, now)), started, job.name())
    });
    // Backfills and retries of earlier times start later, but must not push out the run of the latest time.
    let times = jobs.iter().map(|job| cron_run::scheduled_time(job).filter(|at| !clock::is_future(*at, now)));
    if let Some((Some(_), latest)) = times.zip(0..).max() {
        jobs[latest..].rotate_left(1);
    }
    let surplus = jobs.len().saturating_sub(limit);
    jobs.into_iter().take(surplus)
}
