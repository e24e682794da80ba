//! Keeps a CronJob running after the clock was set back.
//!
//! Either the earlier or the present clock is wrong, and nothing says which. So the schedule continues from the present in
//! `settledTime`, while `lastScheduleTime` stays in the future. Once the clock passes that, everything up to it is settled again:
//! correcting a clock that was behind must not repeat those runs as missed ones.

use api::meta::Object;
use api::proto::batch_v1::CronJob;
use api::time::{self, Instant};
use api::{clock, schedule};

pub enum Step {
    /// The schedule is settled up to this time, which is in the future.
    Back(Instant),
    /// The clock has returned to where it was before it was set back.
    CaughtUp,
}

pub fn detect(cron_job: &CronJob, now: Instant) -> Option<Step> {
    let settled = schedule::settled(cron_job)?;
    if clock::is_future(settled, now) {
        return Some(Step::Back(settled));
    }
    let reached = time::opt(&cron_job.status.as_ref()?.last_schedule_time).or(cron_job.created_at())?;
    (settled < reached && reached <= now).then_some(Step::CaughtUp)
}
