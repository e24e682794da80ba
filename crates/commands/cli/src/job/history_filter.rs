//! The flags of `raftsman job history` that select and order records.

use std::time::Duration;

use api::job_record::{COMPLETE, VERDICTS};
use api::schedule::{self, Zone};
use api::time::{self, Instant};
use api::verdict::Verdict;
use chrono::{NaiveDate, NaiveDateTime, NaiveTime, SubsecRound, TimeDelta};
use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser};
use exit_code::Failure;
use pacing::duration;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::{HistoryListRequest, JobRecord};

use crate::connection::Session;
use crate::name;

#[derive(Debug, Default, Args)]
pub struct Filter {
    /// Show only the Jobs of this name, and their retries
    #[arg(value_name = "NAME", value_parser = name::parse::<Job>)]
    name: Option<String>,
    /// Show only the runs of this CronJob
    #[arg(long, value_name = "NAME", value_parser = name::parse::<CronJob>)]
    cron: Option<String>,
    /// Show only the Jobs that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Show only failures: the verdicts Failed, Blocked and Replaced
    #[arg(long, conflicts_with = "verdict")]
    pub failed: bool,
    /// Show only these verdicts, separated by commas; Complete is the same as Succeeded
    #[arg(long, value_name = "VERDICTS", value_delimiter = ',', ignore_case = true)]
    #[arg(value_parser = PossibleValuesParser::new(VERDICTS.map(Verdict::word).into_iter().chain([COMPLETE])))]
    verdict: Vec<String>,
    /// Show only the Jobs with one of these causes, such as OOMKilled, separated by commas
    #[arg(long, value_name = "CAUSES", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    cause: Vec<String>,
    /// Show only the Jobs that ended since then: 90m or 2d ago, 2026-12-01, 2026-12-01T09:30 or 2026-12-01T08:30:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<When>,
    /// Show only the Jobs that ended until then; a date includes its whole day
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<When>,
    /// Show only the runs that were scheduled for this day or time, as in their $CRONJOB_SCHEDULED_TIME
    #[arg(long, value_name = "TIME", value_parser = parse_date, conflicts_with_all = ["scheduled_from", "scheduled_to"])]
    scheduled: Option<When>,
    /// Show only the runs that were scheduled for this time or later
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    scheduled_from: Option<When>,
    /// Show only the runs that were scheduled for this time or earlier; a date includes its whole day
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    scheduled_to: Option<When>,
    /// The time zone of times without an offset [default: for scheduled times, each run's own; otherwise that of the CronJob of
    /// --cron, else UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Show only the Jobs that ran for at least this long
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    min_duration: Option<Duration>,
    /// Show only the Jobs that ran for at most this long
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    max_duration: Option<Duration>,
    /// Order by the end or by the scheduled time, latest first [default: ended]
    #[arg(long, value_name = "TIME", value_parser = ["ended", "scheduled"])]
    sort_by: Option<String>,
}

/// A time as a person writes it.
#[derive(Clone, Copy, Debug)]
enum When {
    Ago(Duration),
    Exact(Instant),
    /// A day, a minute or a second without an offset: its start and its length.
    Local(NaiveDateTime, TimeDelta),
}

/// No time zone is further from UTC.
const OFFSET_MAX: TimeDelta = TimeDelta::hours(14);

const FORMATS: &str = "2026-12-01, 2026-12-01T09:30 or 2026-12-01T08:30:00Z";

fn parse_date(text: &str) -> Result<When, String> {
    let day =
        || Some(When::Local(NaiveDate::parse_from_str(text, "%F").ok()?.and_time(NaiveTime::MIN), TimeDelta::days(1)));
    let local = |format, seconds| {
        Some(When::Local(
            NaiveDateTime::parse_from_str(&text.replace(' ', "T"), format).ok()?,
            TimeDelta::seconds(seconds),
        ))
    };
    let found = time::parse_rfc3339(text).map(When::Exact).or_else(day).or(local("%FT%R", 60)).or(local("%FT%T", 1));
    // The parser would read 01-12-26 as a day of the year 1.
    let has_year = text.split('-').next().is_some_and(|year| year.len() == 4);
    found.filter(|_| has_year).ok_or_else(|| format!("expected {FORMATS}"))
}

fn parse_time(text: &str) -> Result<When, String> {
    let ago =
        || duration::parse(text).map(When::Ago).map_err(|error| format!("{error}; a time is written as {FORMATS}"));
    parse_date(text).or_else(|_| ago())
}

impl When {
    /// Its first and its last second.
    fn span(self, zone: &Zone, now: Instant) -> (Instant, Instant) {
        // A daylight saving transition can skip a local time, even midnight. The time after the gap stands in for it.
        let instant = |local: NaiveDateTime| {
            let mut later = (0..=1_440).map(|minutes| local + TimeDelta::minutes(minutes));
            later.find_map(|local| zone.instants(local).earliest()).unwrap_or(local.and_utc())
        };
        match self {
            When::Ago(ago) => (now - ago, now - ago),
            When::Exact(at) => (at, at),
            When::Local(start, length) => (instant(start), instant(start + length) - TimeDelta::seconds(1)),
        }
    }
}

impl Filter {
    /// The zone of times without an offset.
    pub async fn zone(&self, session: &Session, all_namespaces: bool) -> Result<Zone, Failure> {
        if self.time_zone.is_some() {
            return schedule::zone(self.time_zone.as_deref())
                .map_err(|error| Failure::Usage(format!("--time-zone: {error}")));
        }
        let times = [self.since, self.until];
        let is_needed = !all_namespaces && times.iter().any(|time| matches!(time, Some(When::Local(..))));
        let Some(name) = self.cron.as_ref().filter(|_| is_needed) else { return Ok(Zone::UTC) };
        match session.client.get::<CronJob>(&session.namespace, name).await {
            Ok(cron_job) => {
                let zone = schedule::Schedule::of(&cron_job).map_err(Failure::failed)?.zone().clone();
                if zone.to_string() != "UTC" {
                    eprintln!("Times without an offset are in {zone}, the time zone of CronJob {name}.");
                }
                Ok(zone)
            }
            Err(error) if error.is_not_found() || error.reason() == "Forbidden" => {
                eprintln!(
                    "Times without an offset are in UTC, because CronJob {name} cannot be read; see --time-zone."
                );
                Ok(Zone::UTC)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The first and the last scheduled second, as far as they are meant in each run's own time zone.
    fn local_range(&self) -> (Option<NaiveDateTime>, Option<NaiveDateTime>) {
        let local = |when: Option<When>| match self.scheduled.or(when)? {
            When::Local(start, length) if self.time_zone.is_none() => {
                Some((start, start + length - TimeDelta::seconds(1)))
            }
            _ => None,
        };
        (local(self.scheduled_from).map(|(first, _)| first), local(self.scheduled_to).map(|(_, last)| last))
    }

    /// Whether the [request](Filter::request) covers all time zones, so that its records must pass [`Filter::keeps`].
    pub fn is_by_local_time(&self) -> bool {
        self.local_range() != (None, None)
    }

    pub fn keeps(&self, record: &JobRecord) -> bool {
        let Some(at) = record.job.as_ref().and_then(api::cron_local_time::of) else { return true };
        let (at, (first, last)) = (at.naive_local().trunc_subsecs(0), self.local_range());
        first.is_none_or(|first| first <= at) && last.is_none_or(|last| at <= last)
    }

    pub fn request(&self, zone: &Zone, now: Instant) -> Result<HistoryListRequest, Failure> {
        let range = |flags: &str, from: Option<When>, to: Option<When>| {
            let (from, to) = (from.map(|from| from.span(zone, now).0), to.map(|to| to.span(zone, now).1));
            match from.zip(to).filter(|(from, to)| from > to) {
                Some((from, to)) => {
                    Err(Failure::Usage(format!("{flags}: {} is after {}", time::rfc3339(from), time::rfc3339(to))))
                }
                None => Ok((from.map(time::to_time), to.map(time::to_time))),
            }
        };
        let (since_time, until_time) = range("--since and --until", self.since, self.until)?;
        let (from, to) = (self.scheduled.or(self.scheduled_from), self.scheduled.or(self.scheduled_to));
        let (scheduled_from, scheduled_to) = range("the range of scheduled times", from, to)?;
        let (first, last) = self.local_range();
        let scheduled_from = first.map(|first| time::to_time(first.and_utc() - OFFSET_MAX)).or(scheduled_from);
        let scheduled_to = last.map(|last| time::to_time(last.and_utc() + OFFSET_MAX)).or(scheduled_to);
        if self.min_duration.zip(self.max_duration).is_some_and(|(min, max)| min > max) {
            return Err(Failure::Usage("--min-duration is longer than --max-duration".to_owned()));
        }
        let seconds = |duration: Duration| duration.as_secs_f64().ceil() as i64;
        // The server's clock decides what is recent.
        let since_seconds = if let Some(When::Ago(ago)) = self.since { Some(seconds(ago)) } else { None };
        let failures = VERDICTS.into_iter().filter(|verdict| self.failed && verdict.is_failure());
        let verdict = |word: &String| match word.eq_ignore_ascii_case(COMPLETE) {
            true => Verdict::Succeeded.to_string(),
            false => word.clone(),
        };
        Ok(HistoryListRequest {
            name: self.name.clone().unwrap_or_default(),
            cron_job: self.cron.clone().unwrap_or_default(),
            label_selector: self.selector.clone().unwrap_or_default(),
            verdicts: failures.map(|verdict| verdict.to_string()).chain(self.verdict.iter().map(verdict)).collect(),
            causes: self.cause.iter().map(|cause| cause.trim().to_owned()).collect(),
            since_time: since_time.filter(|_| since_seconds.is_none()),
            since_seconds,
            until_time,
            scheduled_from,
            scheduled_to,
            min_duration_seconds: self.min_duration.map(seconds),
            max_duration_seconds: self.max_duration.map(seconds),
            order_by: self.sort_by.clone().filter(|order| order != "ended").unwrap_or_default(),
            ..HistoryListRequest::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(text: &str, zone: &str) -> String {
        let now = time::parse_rfc3339("2026-12-03T00:00:00Z").unwrap();
        let (first, last) = parse_time(text).unwrap().span(&schedule::zone(Some(zone)).unwrap(), now);
        format!("{} {}", time::rfc3339(first), time::rfc3339(last))
    }

    #[test]
    fn a_time_covers_its_whole_day_or_minute_in_the_zone() {
        for (text, zone, expected) in [
            ("2026-12-01", "Europe/Berlin", "2026-11-30T23:00:00Z 2026-12-01T22:59:59Z"),
            ("2026-10-25", "Europe/Berlin", "2026-10-24T22:00:00Z 2026-10-25T22:59:59Z"),
            ("2026-03-08", "America/Havana", "2026-03-08T05:00:00Z 2026-03-09T03:59:59Z"),
            ("2026-12-01 09:30", "UTC", "2026-12-01T09:30:00Z 2026-12-01T09:30:59Z"),
            ("2026-12-01T09:30:00+02:00", "Asia/Tokyo", "2026-12-01T07:30:00Z 2026-12-01T07:30:00Z"),
            ("2d", "Asia/Tokyo", "2026-12-01T00:00:00Z 2026-12-01T00:00:00Z"),
        ] {
            assert_eq!(span(text, zone), expected, "{text}");
        }
        for text in ["yesterday", "01/12/2026", "01-12-26", "2026-02-30", ""] {
            assert!(parse_time(text).is_err(), "{text}");
        }
        assert!(parse_date("2d").is_err());
    }

    #[test]
    fn a_range_may_be_one_day_but_not_reversed() {
        let request = |since, until| {
            let filter = Filter { since: parse_time(since).ok(), until: parse_time(until).ok(), ..Filter::default() };
            filter.request(&Zone::UTC, Instant::default())
        };
        assert!(request("2026-12-01", "2026-12-01").is_ok() && request("2d", "1d").is_ok());
        assert!(request("2026-12-02", "2026-12-01").is_err() && request("1d", "2d").is_err());
    }
}
