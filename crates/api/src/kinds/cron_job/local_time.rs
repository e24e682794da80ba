//! Scheduled times as a program sees them in `CRONJOB_SCHEDULED_TIME`. Near midnight, their date is not the one in UTC.

use chrono::{DateTime, FixedOffset, SecondsFormat};
use proto::batch_v1::{CronJob, Job};

use super::run::SCHEDULED_TIMESTAMP;
use crate::meta::Object;
use crate::schedule::Schedule;
use crate::time::Instant;
use crate::verdict;

/// The scheduled time of a run, in the zone that its CronJob had then. In UTC if its record has lost the annotation.
pub fn of(job: &Job) -> Option<DateTime<FixedOffset>> {
    let utc = verdict::scheduled_time(job)?;
    let local = job.annotation(SCHEDULED_TIMESTAMP).and_then(|text| DateTime::parse_from_rfc3339(text).ok());
    Some(local.unwrap_or(utc.fixed_offset()))
}

/// The text of [`of`].
pub fn text(job: &Job) -> Option<String> {
    of(job).map(rfc3339)
}

/// The text for a time that has no Job.
pub fn in_zone_of(cron_job: &CronJob, at: Instant) -> String {
    rfc3339(Schedule::of(cron_job).map_or(at.fixed_offset(), |schedule| schedule.zone().local(at)))
}

fn rfc3339(at: DateTime<FixedOffset>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Secs, true)
}
