//! When a CronJob fires: crontab(5) text, a time zone, and the instants that they name.
//!
//! ```text
//! "30 2 * * 1-5" --crontab.rs--> sets of minutes, hours, ... --cron crate, UTC--> next wall-clock time
//!                                                            --clock.rs, zone--> the instant of that wall-clock time
//!
//! Europe/Berlin, 2026-03-29: 02:00 -> 03:00                2026-10-25: 03:00 -> 02:00
//!   30 2 * * *    once, right after the jump (03:00)         once, the first 02:30
//!   */30 * * * *  01:30, 03:00: real time                    02:00, 02:30, 02:00, 02:30: real time
//! ```
//!
//! The rule for clock changes is crontab's: a schedule whose minute or hour begins with `*` follows real time, any other
//! names fixed times, each of which is run once: not lost where the clock skips it, not doubled where it comes twice. With
//! `clockChange: Kubernetes` all schedules follow real time.

mod clock;
mod crontab;
mod spread;
pub mod tzdb;
mod zone;

use chrono::TimeDelta;
use proto::batch_v1::CronJob;

use crate::meta::Object;
use crate::time::{self, Instant};
use crontab::Crontab;
use spread::spread;
pub use zone::Zone;

/// The most passed times that are listed.
pub const PASSED_MAX: usize = 1_000;
/// The begin of 2100, the last year that the crate `cron` knows.
const CALENDAR_END: i64 = 4_102_444_800;

/// A parsed schedule in its time zone.
#[derive(Clone, Debug)]
pub struct Schedule {
    rule: Rule,
    zone: Zone,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Fixed times of the day, each once.
    Fixed(Crontab),
    /// Each instant at which a clock on the wall shows a time.
    Real(Crontab),
    /// `@every`: in such steps from a time on.
    Every { period: TimeDelta, from: Instant },
}

/// Why there is no schedule; the text says what is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The crontab text.
    #[error("{0}")]
    Text(String),
    /// The zone's name.
    #[error("unknown time zone {0}")]
    Zone(String),
}

/// Times that have passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passed {
    /// The last of them, the earliest first.
    pub times: Vec<Instant>,
    /// How many there were.
    pub count: usize,
}

/// The zone that `name` means: `Europe/Berlin`; UTC when there is no name.
///
/// # Errors
/// When no such zone is known. `Local` is none: it would mean another on each machine.
pub fn zone(name: Option<&str>) -> Result<Zone, ScheduleError> {
    name.map_or(Ok(Zone::UTC), |name| tzdb::zone(name).ok_or_else(|| ScheduleError::Zone(name.to_string())))
}

/// Up to this time all times of the schedule are settled: started, or given up. It is before `lastScheduleTime` only after
/// the clock was set back.
pub fn settled(cron_job: &CronJob) -> Option<Instant> {
    let status = cron_job.status.as_ref();
    let noted = status.and_then(|status| time::opt(&status.settled_time).or(time::opt(&status.last_schedule_time)));
    noted.or_else(|| cron_job.created_at())
}

/// How much later than its times a CronJob starts its Jobs, by its `jitterSeconds`.
pub fn jitter(cron_job: &CronJob) -> TimeDelta {
    let seconds = cron_job.spec.as_ref().and_then(|spec| spec.jitter_seconds).unwrap_or_default();
    let milliseconds = u32::try_from(seconds).unwrap_or_default().saturating_mul(1_000);
    TimeDelta::milliseconds(i64::from(spread(&[&cron_job.key(), "jitter"], milliseconds.max(1))))
}

impl Schedule {
    /// Reads five fields of crontab(5), one of its macros (`@hourly`), or `@every 90m`.
    ///
    /// # Errors
    /// For text that is no schedule, and for unknown zones. A schedule that never fires (`0 0 31 2 *`) is valid.
    pub fn parse(text: &str, zone_name: Option<&str>) -> Result<Self, ScheduleError> {
        Self::read(text, zone_name, "", Instant::UNIX_EPOCH)
    }

    /// The schedule of a CronJob.
    ///
    /// # Errors
    /// As [`Schedule::parse`].
    pub fn of(cron_job: &CronJob) -> Result<Self, ScheduleError> {
        let Some(spec) = &cron_job.spec else { return Self::parse("", None) };
        let key = cron_job.key();
        // The steps of `@every` begin with the CronJob or its last edit, and all settled times lie on them.
        let from = settled(cron_job).unwrap_or_default();
        let mut schedule = Self::read(&spec.schedule, spec.time_zone.as_deref(), &key, from)?;
        if let Rule::Fixed(crontab) = &schedule.rule
            && spec.clock_change.as_deref() == Some("Kubernetes")
        {
            schedule.rule = Rule::Real(crontab.clone());
        }
        Ok(schedule)
    }

    fn read(text: &str, zone_name: Option<&str>, key: &str, from: Instant) -> Result<Self, ScheduleError> {
        let text = crontab::without_zone(text);
        let rule = match text.strip_prefix("@every ") {
            Some(period) => {
                let period = crontab::period(period.trim()).map_err(ScheduleError::Text)?;
                Rule::Every { period, from: Instant::from_timestamp(from.timestamp(), 0).unwrap_or_default() }
            }
            None => match Crontab::parse(text, key).map_err(ScheduleError::Text)? {
                crontab if crontab.follows_real_time() => Rule::Real(crontab),
                crontab => Rule::Fixed(crontab),
            },
        };
        Ok(Schedule { rule, zone: zone(zone_name)? })
    }

    /// The zone in which it is read.
    pub fn zone(&self) -> &Zone {
        &self.zone
    }

    /// The warning for a schedule that fires on other days than it would on Kubernetes.
    pub fn day_warning(&self) -> Option<&'static str> {
        let (Rule::Fixed(crontab) | Rule::Real(crontab)) = &self.rule else { return None };
        crontab.differs_from_kubernetes().then_some(
            "a day field with */N makes it run only on days that match both day fields, as crontab does; Kubernetes runs it \
             on days that match either. To match either, write a range, such as 1-31/2 for */2",
        )
    }

    /// Whether it can fire twice in a minute.
    pub fn is_below_a_minute(&self) -> bool {
        matches!(&self.rule, Rule::Every { period, .. } if *period < TimeDelta::minutes(1))
    }

    /// The first time after `at`, or `None` when there is none any more.
    pub fn next_after(&self, at: Instant) -> Option<Instant> {
        match &self.rule {
            Rule::Every { period, from } => {
                let steps = (at.timestamp() - from.timestamp()).div_euclid(period.num_seconds()) + 1;
                from.checked_add_signed(TimeDelta::try_seconds(steps.checked_mul(period.num_seconds())?)?)
            }
            Rule::Real(crontab) => clock::next_real(crontab, &self.zone, at),
            Rule::Fixed(crontab) => clock::next_fixed(crontab, &self.zone, at),
        }
    }

    /// All times after `at`.
    pub fn times_after(&self, at: Instant) -> impl Iterator<Item = Instant> + '_ {
        std::iter::successors(self.next_after(at), |time| self.next_after(*time))
    }

    /// The times in `(since, now]`: how many, and the last `keep` of them (at most [`PASSED_MAX`]). Costs little however far `since`
    /// lies back.
    pub fn passed(&self, since: Instant, now: Instant, keep: usize) -> Passed {
        // No calendar goes back for ever.
        let since = since.max(Instant::UNIX_EPOCH);
        let mut times: Vec<Instant> = self.between(since, now).take(PASSED_MAX).collect();
        let mut count = times.len();
        if count == PASSED_MAX {
            count = self.count(since, now);
            times = self.last(since, now, keep);
        }
        times.drain(..times.len().saturating_sub(keep));
        Passed { times, count }
    }

    /// The number of times in `(since, now]`. Whole days are counted at once.
    fn count(&self, since: Instant, now: Instant) -> usize {
        let crontab = match &self.rule {
            Rule::Fixed(crontab) | Rule::Real(crontab) => crontab,
            Rule::Every { period, from } => {
                let steps = |at: Instant| (at.timestamp() - from.timestamp()).div_euclid(period.num_seconds());
                return usize::try_from(steps(now) - steps(since)).unwrap_or_default();
            }
        };
        let (mut at, mut count) = (since, 0);
        while let Some(next) = self.next_after(at).filter(|next| *next <= now) {
            let day = clock::end_of_plain_day(&self.zone, at, next).filter(|end| *end <= now);
            count += day.map_or(1, |_| crontab.times_per_day());
            at = day.unwrap_or(next);
        }
        count
    }

    /// The latest time that is not after `at`.
    pub fn latest(&self, at: Instant) -> Option<Instant> {
        // From a later year the search would go back over the end of the calendar, and then walk a century of minutes.
        self.last(Instant::UNIX_EPOCH, at.min(Instant::from_timestamp(CALENDAR_END, 0)?), 1).pop()
    }

    /// At least the last `keep` times in `(since, now]`, if there are so many.
    fn last(&self, since: Instant, now: Instant, keep: usize) -> Vec<Instant> {
        // Looks back in steps that double, so that it walks only the times of the step in which the last ones lie.
        let mut back = TimeDelta::minutes(2);
        loop {
            let from = now.checked_sub_signed(back).map_or(since, |from| from.max(since));
            let times: Vec<Instant> = self.between(from, now).collect();
            if times.len() >= keep || from == since {
                return times;
            }
            back = back * 2;
        }
    }

    fn between(&self, since: Instant, now: Instant) -> impl Iterator<Item = Instant> + '_ {
        self.times_after(since).take_while(move |time| *time <= now)
    }
}

#[cfg(test)]
mod tests;
