//! Keeps a CronJob running after the clock was set back.
//!
//! Either the earlier or the present clock is wrong, and nothing says which. So the schedule continues from the present in
//! `settledTime`, and `lastScheduleTime` holds how far it had got. Once the clock passes that, everything up to it is settled again:
//! correcting a clock that was behind must not repeat those runs as missed ones.

use api::proto::batch_v1::CronJob;
use api::time::{self, Instant};
use api::{clock, cron_run, schedule};

pub enum Step {
    /// The schedule is settled up to this time, which is in the future.
    Back(Instant),
    /// The same, but the coming times may have run already: the records do not reach back to the present.
    BeforeRecords(Instant),
    /// The clock has passed `reached`, where it was before it was set back.
    CaughtUp { settled: Instant, reached: Instant },
}

pub fn detect(cron_job: &CronJob, now: Instant) -> Option<Step> {
    let settled = schedule::settled(cron_job)?;
    if clock::is_future(settled, now) {
        return Some(if knows_runs_since(cron_job, now) { Step::Back(settled) } else { Step::BeforeRecords(settled) });
    }
    let reached = time::opt(&cron_job.status.as_ref()?.last_schedule_time)?;
    (settled < reached && reached <= now - schedule::jitter(cron_job)).then_some(Step::CaughtUp { settled, reached })
}

fn knows_runs_since(cron_job: &CronJob, since: Instant) -> bool {
    let Some(status) = &cron_job.status else { return true };
    let mut recorded = status.runs.iter().filter(|run| run.manual_time.is_none());
    let started = status.counts.as_ref().map_or(0, |counts| counts.started);
    usize::try_from(started).is_ok_and(|started| started <= recorded.clone().count() + status.active.len())
        || recorded.any(|run| cron_run::time_of(cron_job, &run.name).is_some_and(|at| at <= since))
}
