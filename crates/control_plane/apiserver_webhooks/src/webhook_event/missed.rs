//! `missed`: scheduled times that got no run. Pure.
//!
//! The controller gives up all overdue times in one write, so an outage of any length gives one event per CronJob.

use api::advice::Command;
use api::meta::Object;
use api::schedule::{self, Schedule};
use api::time::{self, Instant};
use api::verdict::Verdict;
use api::{cron_gaps, cron_local_time};
use chrono::TimeDelta;
use proto::batch_v1::CronJob;

use super::event::{Details, Event, EventType};
use super::{is_suspended, resumed_at};

/// By how much a write raises `status.counts.missed` and `status.counts.skipped`.
pub fn given_up(old: &CronJob, new: &CronJob) -> (usize, usize) {
    let counts = |cron_job: &CronJob| {
        let counts = cron_job.status.as_ref().and_then(|status| status.counts.as_ref());
        counts.map_or((0, 0), |counts| (counts.missed, counts.skipped))
    };
    let rise = |old: i64, new: i64| usize::try_from(new.saturating_sub(old)).unwrap_or(0);
    let (old, new) = (counts(old), counts(new));
    (rise(old.0, new.0), rise(old.1, new.1))
}

/// The event for the times that a write gives up, without those of a suspension. `old` must have its spec.
pub(super) fn event(old: &CronJob, new: &CronJob, now: Instant) -> Option<Event> {
    if is_suspended(old) {
        return None;
    }
    let (missed, skipped) = given_up(old, new);
    let (schedule, status) = (Schedule::of(old).ok()?, new.status.as_ref()?);
    let since = schedule::settled(old).max(resumed_at(old))?;
    // A write that also starts a run has given up the times before that run.
    let before_start = || time::opt(&status.last_schedule_time)?.checked_sub_signed(TimeDelta::milliseconds(1));
    let until = time::opt(&status.settled_time).or_else(before_start).filter(|until| *until > since)?;
    let passed = schedule.passed(since, until, 1);
    let (first, last) = (schedule.next_after(since)?, *passed.times.last()?);
    let explained = cron_gaps::find(new, last)
        .filter(|gap| cron_gaps::kind(gap) == Verdict::Rejected || gap.reason == cron_gaps::CONCURRENCY_LIMIT);
    let about = Details::of_time(old, Some(first));
    let [from, to] = [first, last].map(|at| cron_local_time::in_zone_of(old, at));
    let (first, last) = (time::rfc3339(first), time::rfc3339(last));
    let count = passed.count.min(missed.saturating_add(skipped));
    let times = match count {
        0 => return None,
        1 => format!("the run scheduled for {from} was missed"),
        _ => format!("{count} runs scheduled from {from} to {to} were missed"),
    };
    let is_edit = new.meta().generation != old.meta().generation && skipped == 0;
    let (reason, cause) = if is_edit { cron_gaps::SCHEDULE_CHANGED } else { cron_gaps::cause(old, skipped > 0) };
    let (verdict, cause) =
        explained.map_or((Verdict::Missed, cause), |gap| (cron_gaps::kind(gap), gap.message.as_str()));
    let backfill = Command::backfill(old.name(), old.namespace(), &from, &to);
    let data = Details {
        last_scheduled_time: Some(last),
        count: Some(count),
        verdict: verdict.word().to_owned(),
        reason: reason.to_owned(),
        message: format!("{times}: {cause}"),
        next_step: format!("Run them later with {backfill}."),
        ..about
    };
    Some(Event::new(EventType::Missed, &[old.uid(), &first], now, data))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{at, cron_job};
    use super::*;

    const HOUR: i64 = 3_600;

    /// The controller's write that gives up `missed` times and starts the run of `started`.
    fn catch_up(old: &CronJob, missed: i64, started: i64) -> Option<Event> {
        let mut new = old.clone();
        let status = new.status.get_or_insert_default();
        status.counts.get_or_insert_default().missed += missed;
        status.last_schedule_time = Some(time::to_time(at(started)));
        event(old, &new, at(started + 1))
    }

    #[test]
    fn an_outage_gives_one_event_with_its_range() {
        let data = catch_up(&cron_job("* * * * *"), 359, 6 * HOUR).unwrap().data;
        assert_eq!(data.count, Some(359));
        assert_eq!(data.scheduled_time, Some(time::rfc3339(at(60))));
        assert_eq!(data.last_scheduled_time, Some(time::rfc3339(at(6 * HOUR - 60))));
        assert_eq!(catch_up(&cron_job("* * * * *"), 0, 60), None);
    }

    #[test]
    fn the_times_of_a_suspension_are_not_missed() {
        let mut resumed = cron_job("* * * * *");
        resumed.status.get_or_insert_default().resumed_time = Some(time::to_time(at(6 * HOUR + 30)));
        assert_eq!(catch_up(&resumed, 359, 6 * HOUR), None);
        assert_eq!(catch_up(&resumed, 360, 6 * HOUR + 60), None);
        assert_eq!(catch_up(&resumed, 362, 6 * HOUR + 180).unwrap().data.count, Some(2), "an outage followed");
        let mut suspended = cron_job("* * * * *");
        suspended.spec.get_or_insert_default().suspend = Some(true);
        assert_eq!(catch_up(&suspended, 359, 6 * HOUR), None);
    }

    #[test]
    fn a_skipped_time_names_the_concurrency_limit() {
        let old = cron_job("0 * * * *");
        let mut new = old.clone();
        let status = new.status.get_or_insert_default();
        status.counts.get_or_insert_default().skipped = 1;
        status.settled_time = Some(time::to_time(at(HOUR)));
        let [first, again] = [2 * HOUR, 3 * HOUR].map(|second| event(&old, &new, at(second)).unwrap());
        assert_eq!((first.data.reason.as_str(), first.data.count), ("ConcurrencyLimit", Some(1)));
        assert_eq!(first.id, again.id);
    }
}
