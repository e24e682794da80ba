//! `status.gaps`: the scheduled times that got no Job, and why.

use chrono::TimeDelta;
use proto::batch_v1::{CronJob, CronJobGap, CronJobStatus, JobVerdict};

use super::run;
use crate::meta::Object;
use crate::schedule::Schedule;
use crate::time::{self, Instant};
use crate::verdict::{MESSAGE_MAX, Verdict};
use crate::{clock, text};

const GAPS_MAX: usize = 100;

/// The reason of times that were skipped because other runs were active.
pub const CONCURRENCY_LIMIT: &str = "ConcurrencyLimit";
/// The reason of times whose Job could not be created.
pub const REJECTED: &str = "Rejected";
/// The reason of the times in `status.pauses`.
pub const SUSPENDED: &str = "Suspended";
/// The reason and message of times that were still waiting when the schedule was edited.
pub const SCHEDULE_CHANGED: (&str, &str) = ("ScheduleChanged", "the schedule was changed first");

/// The reason and message of times that the controller gives up. `is_skipped`: because other runs are active.
pub fn cause(cron_job: &CronJob, is_skipped: bool) -> (&'static str, &'static str) {
    if is_skipped {
        (CONCURRENCY_LIMIT, "an earlier run was still active")
    } else if cron_job.spec.as_ref().is_some_and(|spec| spec.starting_deadline_seconds.is_some()) {
        ("StartingDeadlineExceeded", "no Job could be created within startingDeadlineSeconds")
    } else {
        ("NotStarted", "the controllers were down, or the Job could not be created")
    }
}

/// The first and the last time of a gap.
pub fn span(gap: &CronJobGap) -> Option<(Instant, Instant)> {
    time::opt(&gap.first_time).zip(time::opt(&gap.last_time))
}

/// Records the times after `since` up to `until`, without those of a suspension and those that have a cause already.
pub fn record(
    status: &mut CronJobStatus,
    schedule: &Schedule,
    (since, until): (Instant, Instant),
    (reason, message): (&str, &str),
) {
    let known = status.gaps.last().and_then(span).map(|(_, last)| last).filter(|last| *last <= until);
    // The run that catches up on a suspension is due like any other.
    let resumed = time::opt(&status.resumed_time).filter(|_| reason != REJECTED);
    let since = [known, resumed].into_iter().flatten().fold(since, Instant::max);
    let Some((first, last)) = schedule.next_after(since).zip(schedule.latest(until)).filter(|(a, b)| a <= b) else {
        return;
    };
    let (last_time, message) = (Some(time::to_time(last)), text::line(message, MESSAGE_MAX));
    match status.gaps.last_mut() {
        Some(gap) if gap.reason == reason && known.and_then(|known| schedule.next_after(known)) == Some(first) => {
            (gap.last_time, gap.message) = (last_time, message);
        }
        _ => {
            let first_time = Some(time::to_time(first));
            status.gaps.push(CronJobGap { first_time, last_time, reason: reason.to_owned(), message });
        }
    }
    status.gaps.drain(..status.gaps.len().saturating_sub(GAPS_MAX));
}

/// Records those of the times after `since` up to `until` that [`record`] leaves out, because they precede the last resume.
pub fn record_pause(status: &mut CronJobStatus, schedule: &Schedule, (since, until): (Instant, Instant)) {
    let last = time::opt(&status.resumed_time).and_then(|resumed| schedule.latest(resumed.min(until)));
    let Some((first, last)) = schedule.next_after(since).zip(last).filter(|(first, last)| first <= last) else {
        return;
    };
    let (first_time, last_time) = (Some(time::to_time(first)), Some(time::to_time(last)));
    status.pauses.push(CronJobGap { first_time, last_time, reason: SUSPENDED.to_owned(), message: String::new() });
    status.pauses.drain(..status.pauses.len().saturating_sub(GAPS_MAX));
}

/// Whether a scheduled time falls into the current suspension or a recorded one.
pub fn is_paused(cron_job: &CronJob, at: Instant) -> bool {
    let is_suspended = cron_job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true));
    let mut pauses = cron_job.status.iter().flat_map(|status| &status.pauses).filter_map(span);
    (is_suspended && Some(at) > crate::schedule::settled(cron_job))
        || pauses.any(|(first, last)| (first..=last).contains(&at))
}

/// Drops a rejected time whose Job was accepted later and has finished, and gaps from before the clock was set back.
pub fn trim(status: &mut CronJobStatus, cron_job: &CronJob, now: Instant) {
    let runs = &status.runs;
    status.gaps.retain_mut(|gap| {
        let Some((first, last)) = span(gap).filter(|(_, last)| !clock::is_future(*last, now)) else { return false };
        if gap.reason != REJECTED || runs.iter().all(|run| run::time_in(&run.name) != Some(last)) {
            return true;
        }
        let before = Schedule::of(cron_job).ok().and_then(|schedule| schedule.latest(last - TimeDelta::seconds(1)));
        gap.last_time = before.filter(|before| *before >= first).map(time::to_time);
        gap.last_time.is_some()
    });
}

/// The gap that contains a scheduled time.
pub fn find(cron_job: &CronJob, at: Instant) -> Option<&CronJobGap> {
    let mut gaps = cron_job.status.iter().flat_map(|status| &status.gaps);
    gaps.rfind(|gap| span(gap).is_some_and(|(first, last)| (first..=last).contains(&at)))
}

/// The latest `limit` times of a gap that are not after `until`, oldest first. If the schedule has been edited since, only
/// its ends are known.
pub fn times(gap: &CronJobGap, schedule: &Schedule, until: Instant, limit: usize) -> Vec<Instant> {
    let Some((first, last)) = span(gap) else { return Vec::new() };
    let mut times = if [first, last].iter().all(|end| schedule.latest(*end) == Some(*end)) {
        schedule.passed(first - TimeDelta::milliseconds(1), last.min(until), limit).times
    } else {
        vec![first, last]
    };
    times.dedup();
    times.retain(|at| *at <= until);
    times
}

pub fn kind(gap: &CronJobGap) -> Verdict {
    if gap.reason == REJECTED { Verdict::Rejected } else { Verdict::Missed }
}

/// The verdict for the time `at` of a gap.
pub fn verdict(cron_job: &CronJob, gap: &CronJobGap, at: Instant) -> JobVerdict {
    JobVerdict {
        verdict: kind(gap).word().to_owned(),
        job: Schedule::of(cron_job).map(|schedule| run::name(cron_job, &schedule, at)).unwrap_or_default(),
        uid: String::new(),
        cron_job: cron_job.name().to_owned(),
        scheduled_time: Some(time::to_time(at)),
        reason: gap.reason.clone(),
        message: gap.message.clone(),
        causes: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(minute: i64) -> Instant {
        Instant::from_timestamp(1_800_000_000 + minute * 60, 0).unwrap()
    }

    #[test]
    fn consecutive_times_with_one_cause_form_one_gap_and_keep_their_first_cause() {
        let (schedule, mut status) = (Schedule::parse("* * * * *", None).unwrap(), CronJobStatus::default());
        status.resumed_time = Some(time::to_time(minute(2)));
        for (since, until, reason) in [
            (0, 1, "NotStarted"),
            (0, 3, "NotStarted"),
            (3, 4, REJECTED),
            (3, 4, "NotStarted"),
            (4, 5, REJECTED),
            (4, 8, "NotStarted"),
            (9, 10, "NotStarted"),
        ] {
            record(&mut status, &schedule, (minute(since), minute(until)), (reason, ""));
        }
        let found: Vec<_> = status.gaps.iter().map(|gap| (span(gap).unwrap(), kind(gap))).collect();
        let (missed, rejected) = (Verdict::Missed, Verdict::Rejected);
        let expected = [(3, 3, missed), (4, 5, rejected), (6, 8, missed), (10, 10, missed)];
        assert_eq!(found, expected.map(|(first, last, kind)| ((minute(first), minute(last)), kind)));
        assert_eq!(times(&status.gaps[2], &schedule, minute(7), 9), [minute(6), minute(7)]);
    }
}
