//! Which manual runs, backfilled runs and retries get a slot next; see [`api::cron_slot`].

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use api::job_state::{JobState, ended_at};
use api::meta::Object;
use api::proto::batch_v1::{CronJob, CronJobStatus, Job, JobCondition};
use api::time::{self, Instant};
use api::{cron_run, cron_slot};

/// The Job's request for a slot. A suspended Job would hold one without using it.
pub fn request(job: &Job) -> Option<&JobCondition> {
    let request = cron_slot::request(job).filter(|request| request.reason != api::retry::WAITING_FOR_ATTEMPT);
    request.filter(|_| job.spec.as_ref().is_none_or(|spec| spec.suspend != Some(true)))
}

/// One of the runs that held all slots from the scheduled time `at` until its starting deadline. They may have ended since.
pub fn holder<'a>(cron_job: &'a CronJob, jobs: &[Arc<Job>], at: Instant) -> Option<&'a str> {
    let (spec, status) = (cron_job.spec.as_ref()?, cron_job.status.as_ref()?);
    let deadline = at.checked_add_signed(chrono::TimeDelta::try_seconds(spec.starting_deadline_seconds?)?)?;
    let replaces = spec.concurrency_policy == "Replace";
    let held = |name: &&str| {
        jobs.iter().find(|job| job.name() == *name).map_or(!replaces, |job| {
            (!replaces || cron_run::is_by_user(job))
                && job.created_at() <= Some(at)
                && ended_at(job).is_none_or(|ended| ended >= deadline)
        })
    };
    status.active.iter().map(|active| active.name.as_str()).filter(held).nth(cron_slot::limit(spec)?.checked_sub(1)?)
}

/// The Jobs that can start as soon as they have a slot, each with the time since when. The longest waiting comes first.
pub fn queue<'a>(jobs: &'a [Arc<Job>], status: &CronJobStatus) -> Vec<(Option<Instant>, &'a Job)> {
    let active: HashSet<&str> = status.active.iter().map(|active| active.name.as_str()).collect();
    let asks = |job: &'a Job| {
        let request = request(job).filter(|_| !active.contains(job.name()))?;
        Some((time::opt(&request.last_transition_time), job))
    };
    let (mut queue, mut backfills) = (Vec::new(), BTreeMap::<_, Vec<&Job>>::new());
    for job in jobs.iter().filter(|job| !job.is_deleting() && !JobState::of(job).is_finished()) {
        match cron_slot::backfill(job) {
            Some(backfill) => backfills.entry(backfill).or_default().push(job),
            None => queue.extend(asks(job)),
        }
    }
    // A backfill joins the queue again after each run. Otherwise a long one would starve the schedule.
    let manual = status.runs.iter().filter(|run| run.manual_time.is_some());
    let last_finish = manual.filter_map(|run| time::opt(&run.finish_time)).max();
    for ((_, parallelism), mut runs) in backfills {
        runs.sort_by_cached_key(|job| cron_run::scheduled_time(job));
        let free = parallelism.saturating_sub(runs.iter().filter(|job| active.contains(job.name())).count());
        let next = runs.into_iter().take(parallelism).filter_map(asks).take(free);
        queue.extend(next.map(|(since, job)| (since.max(last_finish), job)));
    }
    queue.sort_by_cached_key(|&(since, job)| (since, cron_run::scheduled_time(job), job.name()));
    queue
}
