//! Which time of a schedule is due now, if any.
//!
//! ```text
//!   settled            deadline's edge        now
//!   ----|-----x-----x-------|-----x-----x------|----x---->     x: times of the schedule
//!             missed, too late    ?     due         next
//! ```
//!
//! Of the times that have passed since the last start only the latest is started, or with `catchUp: All` each in order. A time is
//! started only if it lies within `startingDeadlineSeconds`.

use api::proto::batch_v1::CronJobSpec;
use api::schedule::Schedule;
use api::time;
use chrono::{DateTime, TimeDelta, Utc};

/// Kubernetes warns from here on.
const MISSED_MANY: usize = 100;
/// How many missed times are started, unless the CronJob says so.
const CATCH_UP: i32 = 100;
/// With `catchUp: None` a start may be so late, for another process may have to take over first.
const ON_TIME_SECONDS: i64 = 60;

#[derive(Debug, PartialEq, Eq)]
pub struct Due {
    /// The time to start now.
    pub at: Option<DateTime<Utc>>,
    /// So many times before it are given up.
    pub given_up: usize,
    /// The last of them.
    pub last_given_up: Option<DateTime<Utc>>,
    /// More than a hundred times have passed within the deadline, and not all of them are started.
    pub missed_many: bool,
}

/// `settled`: up to then nothing is to be started any more.
pub fn due(schedule: &Schedule, settled: DateTime<Utc>, spec: &CronJobSpec, now: DateTime<Utc>) -> Due {
    let (limit, on_time) = match spec.catch_up.as_deref() {
        Some("All") => (spec.catch_up_limit.unwrap_or(CATCH_UP), None),
        Some("None") => (1, Some(ON_TIME_SECONDS)),
        _ => (1, None),
    };
    let limit = usize::try_from(limit).unwrap_or(1);
    let deadline = spec.starting_deadline_seconds.or(on_time).and_then(TimeDelta::try_seconds);
    let edge = deadline.and_then(|deadline| now.checked_sub_signed(deadline));
    // `passed` looks for times after `from`, but one exactly at the edge is still in time: so `from` is a little earlier.
    let before = edge.and_then(|edge| edge.checked_sub_signed(TimeDelta::milliseconds(1)));
    let from = before.map_or(settled, |before| settled.max(before));
    let until = time::opt(&spec.stop_after).map_or(now, |stop| now.min(stop));
    let late = schedule.passed(settled, until.min(from), 1);
    // One more than is started: it is the last that is given up.
    let mut passed = schedule.passed(from, until, limit + 1);
    let beyond = (passed.times.len() > limit).then(|| passed.times.remove(0));
    Due {
        at: passed.times.first().copied(),
        given_up: late.count + passed.count - passed.times.len(),
        missed_many: passed.count > MISSED_MANY && beyond.is_some(),
        last_given_up: beyond.or(late.times.first().copied()),
    }
}
