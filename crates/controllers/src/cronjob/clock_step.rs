//! Keeps a CronJob running after the clock was set back.
//!
//! Either the earlier or the present clock is wrong, and nothing says which. So the schedule continues from the present in
//! `settledTime`, and `lastScheduleTime` holds how far it had got. Once the clock passes that, everything up to it is settled again:
//! correcting a clock that was behind must not repeat those runs as missed ones.

use api::proto::batch_v1::CronJob;
use api::time::{self, Instant};
use api::{clock, schedule};

pub enum Step {
    /// The schedule is settled up to this time, which is in the future.
    Back(Instant),
    /// The clock has passed `reached`, where it was before it was set back.
    CaughtUp { settled: Instant, reached: Instant },
}

pub fn detect(cron_job: &CronJob, now: Instant) -> Option<Step> {
    let settled = schedule::settled(cron_job)?;
    if clock::is_future(settled, now) {
        return Some(Step::Back(settled));
    }
    let reached = time::opt(&cron_job.status.as_ref()?.last_schedule_time)?;
    (settled < reached && reached <= now - schedule::jitter(cron_job)).then_some(Step::CaughtUp { settled, reached })
}
