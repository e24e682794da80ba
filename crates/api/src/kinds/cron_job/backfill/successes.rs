//! Which times of a schedule have succeeded, also if the schedule has moved since.

use std::collections::{HashMap, HashSet};

use chrono::TimeDelta;
use proto::batch_v1::CronJob;

use super::run;
use crate::job_state::JobState;
use crate::schedule::Schedule;

/// By the name of a run of the current schedule: the name of the run that has done its work. A success of an earlier schedule
/// counts for the nearest time, preferably of the same local date, unless that time has a result of its own.
pub(super) fn of<'a>(cron_job: &'a CronJob, schedule: &Schedule) -> HashMap<String, &'a str> {
    let records = || cron_job.status.iter().flat_map(|status| &status.runs);
    let recorded: HashSet<&str> = records().map(|run| run.name.as_str()).collect();
    let nearest = |name: &str| {
        let at = run::time_of(cron_job, name)?;
        let around = [schedule.latest(at), schedule.next_after(at - TimeDelta::nanoseconds(1))];
        let date = |at| schedule.zone().local(at).date_naive();
        let named = around.into_iter().flatten().map(|time| (time, run::name(cron_job, schedule, time)));
        Some(named.min_by_key(|(time, own)| (own != name, date(*time) != date(at), (*time - at).abs()))?.1)
    };
    let succeeded = records().filter(|run| run.result == JobState::Complete.word()).map(|run| run.name.as_str());
    // A manual run can have any number in its name.
    let plausible = succeeded.filter(|name| run::time_in(name).is_some_and(|at| at.timestamp() < i64::from(u32::MAX)));
    let covered = plausible.filter_map(|name| Some((nearest(name)?, name)));
    covered.filter(|(own, name)| own == name || !recorded.contains(own.as_str())).collect()
}
