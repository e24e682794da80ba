//! The Job of one run of a CronJob, and what is known of a run without it.

use chrono::SecondsFormat;
use proto::batch_v1::{CronJob, CronJobRun, Job, JobStatus};
use proto::meta_v1::ObjectMeta;

use crate::condition;
use crate::kinds::job::retry;
use crate::kinds::job::state::JobState;
use crate::meta::{Object, controller_reference};
use crate::schedule::{self, Schedule};
use crate::time::{self, Instant};

/// The annotation that says for which time a Job was started.
pub const SCHEDULED_TIMESTAMP: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// The annotation of a Job that somebody started by hand. Its value is `manual`, as kubectl writes it.
pub const INSTANTIATE: &str = "cronjob.kubernetes.io/instantiate";
/// So many runs that have ended are remembered.
const REMEMBERED: usize = 20;
/// Smaller numbers in the names of runs are minutes, others are seconds. Both count from 1970.
const FIRST_SECOND: i64 = 1_000_000_000;

/// `<cronjob>-<minutes since 1970>`: one name for each time, so the name itself forbids a second start. Where a schedule fires more
/// than once a minute, the seconds are counted.
pub fn name(cron_job: &CronJob, schedule: &Schedule, scheduled: Instant) -> String {
    let unit = if schedule.is_below_a_minute() { 1 } else { 60 };
    format!("{}-{}", cron_job.name(), scheduled.timestamp().div_euclid(unit))
}

/// The Job for `scheduled`.
pub fn scheduled(cron_job: &CronJob, schedule: &Schedule, scheduled: Instant) -> Job {
    let local = scheduled.with_timezone(&schedule.zone()).to_rfc3339_opts(SecondsFormat::Secs, true);
    job(cron_job, name(cron_job, schedule, scheduled), (SCHEDULED_TIMESTAMP, local))
}

/// A Job that somebody wants now.
pub fn by_hand(cron_job: &CronJob, name: String) -> Job {
    job(cron_job, name, (INSTANTIATE, "manual".to_owned()))
}

/// The Job for `at`, when somebody starts it after that time.
pub fn backfilled(cron_job: &CronJob, schedule: &Schedule, at: Instant) -> Job {
    let mut job = scheduled(cron_job, schedule, at);
    job.metadata.get_or_insert_default().annotations.insert(INSTANTIATE.to_owned(), "manual".to_owned());
    job
}

/// For which time of a schedule a Job was started.
pub fn scheduled_time(job: &Job) -> Option<Instant> {
    job.annotation(SCHEDULED_TIMESTAMP).and_then(time::parse_rfc3339)
}

/// The name of a CronJob's latest run that is not later than `at`. `cron_job` is that CronJob, where there is one already.
pub fn latest(cron_job_name: &str, cron_job: Option<&CronJob>, at: Instant) -> String {
    let known = cron_job.and_then(|cron_job| Some((cron_job, Schedule::of(cron_job).ok()?)));
    let named = known.and_then(|(cron_job, schedule)| {
        let latest = schedule.latest(at)?;
        Some(name(cron_job, &schedule, before_edit(cron_job, latest, at).unwrap_or(latest)))
    });
    named.unwrap_or_else(|| format!("{cron_job_name}-{}", at.timestamp().div_euclid(60)))
}

/// The last run before the schedule was edited, if `latest` lies before that edit: the new schedule has started nothing then.
fn before_edit(cron_job: &CronJob, latest: Instant, at: Instant) -> Option<Instant> {
    let status = cron_job.status.as_ref()?;
    // Times that were given up settle up to a time of the schedule, and `latest` is not before that one.
    let edited = time::opt(&status.settled_time).filter(|edited| latest < *edited && *edited <= at);
    edited.and(time::opt(&status.last_schedule_time)).filter(|last| *last <= at)
}

/// Notes how a run has ended. The run of the latest time stays the last, so a backfill of old ones does not push it out.
pub fn remember(runs: &mut Vec<CronJobRun>, job: &Job) {
    let (name, result) = (retry::known_as(job), JobState::of(job).word().to_owned());
    match runs.iter_mut().find(|run| run.name == name) {
        // Only what has failed is run again. So this is about an earlier try.
        Some(run) if run.result == JobState::Complete.word() => {}
        Some(run) => run.result = result,
        None => {
            let is_older = runs.last().is_some_and(|last| started_by(name) < started_by(&last.name));
            runs.insert(runs.len() - usize::from(is_older), CronJobRun { name: name.to_owned(), result });
        }
    }
    runs.drain(..runs.len().saturating_sub(REMEMBERED));
}

/// A Job in place of one that is gone. It tells how that run has ended, or that it failed, if nothing is known of it. `None`: the run is
/// still to come, or has just begun.
pub fn recalled(cron_job: &CronJob, name: &str) -> Option<Job> {
    let status = cron_job.status.clone().unwrap_or_default();
    if status.active.iter().any(|active| active.name == name) {
        return None;
    }
    let (result, reason) = match status.runs.iter().find(|run| run.name == name) {
        Some(run) => (run.result.as_str(), "Deleted"),
        None if started_by(name)? <= schedule::settled(cron_job)? => ("Failed", "NotFound"),
        None => return None,
    };
    let ended = condition::job(result, true, reason, "", Instant::default());
    let metadata = ObjectMeta { name: name.to_owned(), ..Default::default() };
    Some(Job {
        metadata: Some(metadata),
        spec: None,
        status: Some(JobStatus { conditions: vec![ended], ..Default::default() }),
    })
}

/// The time that the name of a run tells.
fn started_by(name: &str) -> Option<Instant> {
    let number: i64 = name.rsplit_once('-')?.1.parse().ok()?;
    Instant::from_timestamp(if number < FIRST_SECOND { number.checked_mul(60)? } else { number }, 0)
}

fn job(cron_job: &CronJob, name: String, (annotation, value): (&str, String)) -> Job {
    let template = cron_job.spec.as_ref().and_then(|spec| spec.job_template.clone()).unwrap_or_default();
    let ObjectMeta { labels, mut annotations, .. } = template.metadata.unwrap_or_default();
    annotations.insert(annotation.to_owned(), value);
    let metadata = ObjectMeta {
        name,
        namespace: cron_job.namespace().to_owned(),
        labels,
        annotations,
        owner_references: vec![controller_reference(cron_job)],
        ..Default::default()
    };
    Job { metadata: Some(metadata), spec: template.spec, status: None }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::{CronJobSpec, CronJobStatus};
    use proto::core_v1::ObjectReference;

    use super::*;

    const DAY: i64 = 86_400;

    fn at(seconds: i64) -> Instant {
        Instant::from_timestamp(seconds, 0).expect("in range")
    }

    /// It has started all up to this time.
    fn extract(schedule: &str, settled: i64) -> CronJob {
        let metadata = ObjectMeta { name: "extract".into(), ..Default::default() };
        let spec = CronJobSpec { schedule: schedule.into(), ..Default::default() };
        let status = CronJobStatus { last_schedule_time: Some(time::to_time(at(settled))), ..Default::default() };
        CronJob { metadata: Some(metadata), spec: Some(spec), status: Some(status) }
    }

    #[test]
    fn the_latest_run_is_that_of_the_same_night() {
        let night = extract("0 2 * * *", 0);
        let named = |cron_job: Option<&CronJob>, hour: i64| latest("extract", cron_job, at(100 * DAY + hour * 3_600));
        assert_eq!(named(Some(&night), 3), format!("extract-{}", (100 * 24 + 2) * 60));
        assert_eq!(named(Some(&night), 2), named(Some(&night), 25), "its own minute counts");
        assert_eq!(named(Some(&night), 1), format!("extract-{}", (99 * 24 + 2) * 60));
        assert_eq!(named(None, 1), format!("extract-{}", (100 * 24 + 1) * 60), "it may be created later");
    }

    #[test]
    fn a_run_is_known_when_its_job_is_gone() {
        let mut cron_job = extract("0 0 * * *", 30 * DAY);
        let run = |day: i64| format!("extract-{}", day * 24 * 60);
        let how = |cron_job: &CronJob, day| recalled(cron_job, &run(day)).map(|job| JobState::of(&job));
        let status = cron_job.status.get_or_insert_default();
        status.active.push(ObjectReference { name: run(30), ..Default::default() });
        for day in 0..30 {
            let ended = condition::job(if day == 29 { "Failed" } else { "Complete" }, true, "", "", at(0));
            let metadata = ObjectMeta { name: run(day), ..Default::default() };
            let job_status = JobStatus { conditions: vec![ended], ..Default::default() };
            remember(&mut status.runs, &Job { metadata: Some(metadata), spec: None, status: Some(job_status) });
        }
        assert_eq!(status.runs.len(), REMEMBERED);
        assert_eq!((how(&cron_job, 28), how(&cron_job, 29)), (Some(JobState::Complete), Some(JobState::Failed)));
        assert_eq!((how(&cron_job, 30), how(&cron_job, 31)), (None, None), "one runs, the other is to come");
        assert_eq!(how(&cron_job, 5), Some(JobState::Failed), "nothing is known of it");
    }

    #[test]
    fn after_an_edit_the_latest_run_is_that_of_the_old_schedule() {
        let mut extract = extract("0 3 * * *", 100 * DAY + 2 * 3_600);
        let named = |cron_job: &CronJob, hour: i64| latest("extract", Some(cron_job), at(100 * DAY + hour * 3_600));
        let run = |hour: i64| format!("extract-{}", (100 * 24 + hour) * 60);
        let settle = |cron_job: &mut CronJob, hour: i64| {
            cron_job.status.get_or_insert_default().settled_time = Some(time::to_time(at(100 * DAY + hour * 3_600)));
        };
        settle(&mut extract, 10);
        assert_eq!((named(&extract, 11), named(&extract, 27)), (run(2), run(27)));
        settle(&mut extract, 3);
        assert_eq!(named(&extract, 11), run(3), "this one was given up");
    }

    #[test]
    fn a_run_that_is_complete_stays_so_and_the_latest_is_never_pushed_out() {
        let ended = |name: &str, retry_of: &str, how: &str| {
            let metadata = ObjectMeta { name: name.into(), ..Default::default() };
            let conditions = vec![condition::job(how, true, "", "", at(0))];
            let status = JobStatus { conditions, retry_of: retry_of.into(), ..Default::default() };
            Job { metadata: Some(metadata), spec: None, status: Some(status) }
        };
        let mut runs = Vec::new();
        remember(&mut runs, &ended("extract-5000", "", "Failed"));
        remember(&mut runs, &ended("extract-5000-r1", "extract-5000", "Complete"));
        // The first try is deleted after its retry.
        remember(&mut runs, &ended("extract-5000", "", "Failed"));
        assert_eq!((runs.len(), runs[0].result.as_str()), (1, "Complete"));
        for minute in 1000..1030 {
            remember(&mut runs, &ended(&format!("extract-{minute}"), "", "Complete"));
        }
        let names: Vec<&str> = runs.iter().map(|run| run.name.as_str()).collect();
        assert_eq!((names.len(), names[0], names[19]), (REMEMBERED, "extract-1011", "extract-5000"));
    }

    #[test]
    fn a_name_tells_its_time() {
        for (text, time) in [("* * * * *", 30 * DAY), ("@every 5s", 20_000 * DAY + 5)] {
            let cron_job = extract(text, time);
            let schedule = Schedule::of(&cron_job).expect("a schedule");
            assert_eq!(started_by(&name(&cron_job, &schedule, at(time))), Some(at(time)), "{text}");
        }
    }
}
