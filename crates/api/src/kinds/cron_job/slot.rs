//! How manual runs, backfills and retries share a CronJob's concurrency limit.
//!
//! ```text
//!  Job controller:      dependencies are met, no slot  -->  condition SlotAvailable=False, no Pods
//!  CronJob controller:  a slot is free                 -->  the Job is added to status.active
//!  Job controller:      listed there                   -->  SlotAvailable=True, Pods
//! ```
//!
//! Scheduled runs are added to the same list by the same controller, so the limit holds for all of them together.

use proto::batch_v1::{CronJob, CronJobSpec, Job, JobCondition};

use crate::condition;
use crate::meta::Object;

/// The annotation of a Job that starts only when its CronJob has a free slot.
pub const WAIT: &str = "raftsman.io/wait-for-slot";
/// The condition that tells whether it has one.
pub const CONDITION: &str = "raftsman.io/SlotAvailable";
/// The annotation that identifies the backfill to which a run belongs.
pub const BACKFILL: &str = "raftsman.io/backfill";
/// The annotation that says how many runs of that backfill run at once.
pub const BACKFILL_PARALLELISM: &str = "raftsman.io/backfill-parallelism";

/// How many Jobs of a CronJob may run at once; `None`: any number.
pub fn limit(spec: &CronJobSpec) -> Option<usize> {
    match spec.max_concurrent_runs {
        Some(max) => Some(usize::try_from(max).unwrap_or(1)),
        None => (spec.concurrency_policy != "Allow").then_some(1),
    }
}

/// Makes a run of a CronJob wait for a slot. Other Jobs are left as they are.
pub fn require(job: &mut Job) {
    if cron_job_of(job).is_some() {
        job.metadata.get_or_insert_default().annotations.insert(WAIT.to_owned(), "true".to_owned());
    }
}

/// The name of the CronJob that must give this Job a slot before it starts.
pub fn needed_from(job: &Job) -> Option<&str> {
    let has_started = job.status.as_ref().is_some_and(|status| status.start_time.is_some());
    cron_job_of(job).filter(|_| job.annotation(WAIT).is_some() && !has_started)
}

fn cron_job_of(job: &Job) -> Option<&str> {
    job.controller().filter(|owner| owner.kind == "CronJob").map(|owner| owner.name.as_str())
}

/// The condition by which a Job asks for a slot.
pub fn request(job: &Job) -> Option<&JobCondition> {
    condition::find(&job.status.as_ref()?.conditions, CONDITION).filter(|condition| condition.status == "False")
}

/// The backfill of a run, and how many of its runs may run at once.
pub fn backfill(job: &Job) -> Option<(&str, usize)> {
    let parallelism = job.annotation(BACKFILL_PARALLELISM).and_then(|text| text.parse().ok());
    Some((job.annotation(BACKFILL)?, parallelism.unwrap_or(1).max(1)))
}

/// Whether a Job that needs a slot from `cron_job` may start. If its CronJob is gone, it waits until the garbage collector
/// deletes it or removes its owner.
pub fn is_granted(cron_job: Option<&CronJob>, job: &Job) -> bool {
    let owns = |cron_job: &&CronJob| job.controller().is_some_and(|owner| owner.uid == cron_job.uid());
    let Some(cron_job) = cron_job.filter(owns) else { return false };
    let is_unlimited = cron_job.spec.as_ref().and_then(limit).is_none() && backfill(job).is_none();
    is_unlimited || cron_job.status.iter().flat_map(|status| &status.active).any(|active| active.uid == job.uid())
}
