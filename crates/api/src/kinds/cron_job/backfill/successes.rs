//! Which times of a schedule have succeeded, also if the schedule has moved since.

use std::collections::{HashMap, HashSet};

use chrono::TimeDelta;
use proto::batch_v1::CronJob;

use super::run;
use crate::job_state::JobState;
use crate::schedule::Schedule;
use crate::time::Instant;

/// By the name of a run of the current schedule: the name of the run that has done its work. A success of an earlier schedule
/// can count for the nearest time, unless that has a result of its own.
pub(super) fn of<'a>(cron_job: &'a CronJob, schedule: &Schedule) -> HashMap<String, &'a str> {
    let records = || cron_job.status.iter().flat_map(|status| &status.runs);
    let recorded: HashSet<&str> = records().map(|run| run.name.as_str()).collect();
    let (date, name_of) = (|at| schedule.zone().local(at).date_naive(), |at| run::name(cron_job, schedule, at));
    let mut by_nearest = HashMap::<Instant, Vec<(Instant, &str)>>::new();
    for name in records().filter(|run| run.result == JobState::Complete.word()).map(|run| run.name.as_str()) {
        // A manual run can have any number in its name.
        let Some(at) = run::time_of(cron_job, name).filter(|at| at.timestamp() < i64::from(u32::MAX)) else { continue };
        let around = [schedule.latest(at), schedule.next_after(at - TimeDelta::nanoseconds(1))].into_iter().flatten();
        if let Some(time) =
            around.min_by_key(|time| (name_of(*time) != name, date(*time) != date(at), (*time - at).abs()))
        {
            by_nearest.entry(time).or_default().push((at, name));
        }
    }
    let cover = |(time, successes): (Instant, Vec<(Instant, &'a str)>)| {
        let own = name_of(time);
        let (at, name) = *successes.iter().min_by_key(|(at, name)| (*name != own, (time - *at).abs()))?;
        // Another date counts only if the schedule has shifted. If it has dropped days, their runs did other work.
        let has_moved = || {
            date(at) == date(time) || (successes.len() == 1 && Some((time - at).abs() * 2) < interval(schedule, time))
        };
        (name == own || (!recorded.contains(own.as_str()) && has_moved())).then_some((own, name))
    };
    by_nearest.into_iter().filter_map(cover).collect()
}

/// The distance from a time of the schedule to its nearest neighbour.
fn interval(schedule: &Schedule, time: Instant) -> Option<TimeDelta> {
    let neighbours = [schedule.latest(time - TimeDelta::seconds(1)), schedule.next_after(time)];
    neighbours.into_iter().flatten().map(|other| (other - time).abs()).min()
}

#[cfg(test)]
mod tests {
    use super::super::tests::cron_job;
    use super::*;

    #[test]
    fn saturdays_success_counts_for_a_weekly_friday_but_not_for_a_weekday() {
        for (schedule, expected) in [("0 0 * * 5", Some("extract-11520")), ("0 0 * * 1-5", None)] {
            let mut cron_job = cron_job("extract", schedule, &[]);
            // 10 January 1970.
            cron_job.status.as_mut().unwrap().runs[0].name = "extract-12960".to_owned();
            let covered = of(&cron_job, &Schedule::of(&cron_job).unwrap());
            assert_eq!(covered.keys().next().map(String::as_str), expected);
        }
    }
}
