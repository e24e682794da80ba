//! The Job of one run of a CronJob, and which run a dependency means.

use chrono::SecondsFormat;
use proto::batch_v1::{CronJob, Job};
use proto::meta_v1::ObjectMeta;

use super::slot;
use crate::kinds::job::retry;
use crate::meta::{Object, controller_reference};
use crate::schedule::{self, Schedule, Zone};
use crate::time::{self, Instant};
use crate::{repair, rerun};

/// The annotation that says for which time a Job was started.
pub const SCHEDULED_TIMESTAMP: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// The annotation of a Job that somebody started by hand. Its value is `manual`, as kubectl writes it.
pub const INSTANTIATE: &str = "cronjob.kubernetes.io/instantiate";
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
    let local = schedule.zone().local(scheduled).to_rfc3339_opts(SecondsFormat::Secs, true);
    job(cron_job, name(cron_job, schedule, scheduled), (SCHEDULED_TIMESTAMP, local))
}

/// A Job that somebody wants now.
pub fn by_hand(cron_job: &CronJob, name: String) -> Job {
    let mut job = job(cron_job, name, (INSTANTIATE, "manual".to_owned()));
    slot::require(&mut job);
    job
}

/// The same, with a name that the server generates.
pub fn unnamed(cron_job: &CronJob) -> Job {
    let mut job = by_hand(cron_job, String::new());
    job.metadata.get_or_insert_default().generate_name = format!("{}-", cron_job.name());
    job
}

/// Whether a user started this run, or backfilled it.
pub fn is_manual(job: &Job) -> bool {
    job.annotation(INSTANTIATE).is_some()
}

/// Whether this is a manual run or a retry, and so not started by the schedule.
pub fn is_by_user(job: &Job) -> bool {
    is_manual(job) || retry::known_as(job) != job.name()
}

/// Whether this is a backfill or a retry that was created when a later scheduled time had already come.
pub fn is_for_earlier_time(cron_job: &CronJob, job: &Job) -> bool {
    let at = scheduled_time(job).filter(|_| is_by_user(job));
    let next = at.and_then(|at| Schedule::of(cron_job).ok()?.next_after(at));
    next.is_some_and(|next| Some(next) <= job.created_at())
}

/// Whether this is a manual run with changes, such as `--dry-run`. It shows nothing about the CronJob's own work.
pub fn is_trial(job: &Job) -> bool {
    job.status.as_ref().is_some_and(|status| status.retry_of.is_empty() && !status.changes.is_empty())
}

/// Gives a new manual run the present as its scheduled time. The milliseconds order runs that follow each other closely.
pub fn stamp(job: &mut Job, cron_job: &CronJob, now: Instant) {
    let zone = schedule::zone(cron_job.spec.as_ref().and_then(|spec| spec.time_zone.as_deref()));
    let local = zone.unwrap_or(Zone::UTC).local(now).to_rfc3339_opts(SecondsFormat::Millis, true);
    job.metadata.get_or_insert_default().annotations.insert(SCHEDULED_TIMESTAMP.to_owned(), local);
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
    let named = cron_job.and_then(|cron_job| latest_scheduled(cron_job, at));
    named.map_or_else(|| format!("{cron_job_name}-{}", at.timestamp().div_euclid(60)), |(_, name)| name)
}

fn latest_scheduled(cron_job: &CronJob, at: Instant) -> Option<(Instant, String)> {
    let schedule = Schedule::of(cron_job).ok()?;
    let latest = schedule.latest(at)?;
    let latest = before_edit(cron_job, latest, at).unwrap_or(latest);
    Some((latest, name(cron_job, &schedule, latest)))
}

/// The name of a CronJob's latest manual run, if that is later than its latest scheduled run. `jobs` are the manual runs of
/// the namespace that still exist.
pub fn latest_manual(cron_job: &CronJob, jobs: &[Job], now: Instant) -> Option<String> {
    let owned = jobs.iter().filter(|job| job.controller().is_some_and(|owner| owner.uid == cron_job.uid()));
    let live = owned.filter_map(|job| Some((scheduled_time(job).or(job.created_at())?, retry::known_as(job))));
    let records = cron_job.status.iter().flat_map(|status| &status.runs);
    let recorded = records.filter_map(|run| Some((time::from_micro_time(run.manual_time.as_ref()?)?, &*run.name)));
    let (at, name) = live.chain(recorded).filter(|(at, _)| !crate::clock::is_future(*at, now)).max()?;
    // While a CronJob is paused, the latest time of its schedule has no run.
    let is_paused = cron_job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true));
    let has_passed = |scheduled: Instant| !is_paused || Some(scheduled) <= schedule::settled(cron_job);
    let scheduled = latest_scheduled(cron_job, now).map(|(at, _)| at).filter(|at| has_passed(*at));
    let started = cron_job.status.as_ref().and_then(|status| time::opt(&status.last_schedule_time));
    scheduled.or(started.filter(|at| *at <= now)).is_none_or(|scheduled| scheduled < at).then(|| name.to_owned())
}

/// The last run before the schedule was edited, if `latest` lies before that edit: the new schedule has started nothing then.
fn before_edit(cron_job: &CronJob, latest: Instant, at: Instant) -> Option<Instant> {
    let status = cron_job.status.as_ref()?;
    // Times that were given up settle up to a time of the schedule, and `latest` is not before that one.
    let edited = time::opt(&status.settled_time).filter(|edited| latest < *edited && *edited <= at);
    edited.and(time::opt(&status.last_schedule_time)).filter(|last| *last <= at)
}

/// The time of the scheduled run with this name; `None` if `cron_job` does not name its runs so.
pub fn time_of(cron_job: &CronJob, name: &str) -> Option<Instant> {
    time_in(name).filter(|_| name.rsplit_once('-').is_some_and(|(base, _)| base == cron_job.name()))
}

/// The time that the name of a run tells.
pub fn time_in(name: &str) -> Option<Instant> {
    let number: i64 = name.rsplit_once('-')?.1.parse().ok()?;
    Instant::from_timestamp(if number < FIRST_SECOND { number.checked_mul(60)? } else { number }, 0)
}

/// The labels and annotations that runs get. A template that was copied from a retry has some that concern only that Job.
pub(crate) fn template_metadata(cron_job: &CronJob) -> ObjectMeta {
    let template = cron_job.spec.as_ref().and_then(|spec| spec.job_template.as_ref());
    let mut metadata = template.and_then(|template| template.metadata.clone()).unwrap_or_default();
    for key in [retry::FIRST_ATTEMPT, rerun::ANNOTATION, rerun::WAITING_SINCE, repair::tasks::SKIP_ANNOTATION] {
        metadata.annotations.remove(key);
    }
    super::backfill::progress::remove_from(&mut metadata.labels);
    metadata
}

fn job(cron_job: &CronJob, name: String, (annotation, value): (&str, String)) -> Job {
    let spec = cron_job.spec.as_ref().and_then(|spec| spec.job_template.as_ref()?.spec.clone());
    let ObjectMeta { labels, mut annotations, .. } = template_metadata(cron_job);
    annotations.insert(annotation.to_owned(), value);
    let metadata = ObjectMeta {
        name,
        namespace: cron_job.namespace().to_owned(),
        labels,
        annotations,
        owner_references: vec![controller_reference(cron_job)],
        ..Default::default()
    };
    Job { metadata: Some(metadata), spec, status: None }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::{CronJobSpec, CronJobStatus};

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
    fn a_manual_run_counts_until_the_next_scheduled_one() {
        let mut night = extract("0 2 * * *", 100 * DAY + 2 * 3_600);
        let run = |name: &str, hour: i64| {
            let mut job = by_hand(&night, name.to_owned());
            stamp(&mut job, &night, at(100 * DAY + hour * 3_600));
            job
        };
        let jobs = [run("early", 1), run("second", 4), run("first", 3)];
        let named = |cron_job: &CronJob, jobs, hour: i64| latest_manual(cron_job, jobs, at(100 * DAY + hour * 3_600));
        assert_eq!(named(&night, &jobs, 5).as_deref(), Some("second"));
        assert_eq!([named(&night, &jobs[..1], 5), named(&night, &jobs, 26)], [None, None]);
        night.spec.get_or_insert_default().suspend = Some(true);
        assert_eq!(named(&night, &jobs, 26).as_deref(), Some("second"));
        assert_eq!(named(&night, &jobs[..1], 26), None, "the schedule has started a later time");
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
    fn a_name_tells_its_time() {
        for (text, time) in [("* * * * *", 30 * DAY), ("@every 5s", 20_000 * DAY + 5)] {
            let cron_job = extract(text, time);
            let schedule = Schedule::of(&cron_job).expect("a schedule");
            assert_eq!(time_of(&cron_job, &name(&cron_job, &schedule, at(time))), Some(at(time)), "{text}");
        }
    }

    #[test]
    fn a_manual_run_that_is_dated_in_the_future_is_not_the_latest() {
        let cron_job = extract("0 0 * * *", DAY);
        let jobs = [("right", DAY + 10), ("ahead", 9 * DAY)].map(|(name, second)| {
            let mut job = by_hand(&cron_job, name.into());
            stamp(&mut job, &cron_job, at(second));
            job
        });
        assert_eq!(latest_manual(&cron_job, &jobs, at(DAY + 20)).as_deref(), Some("right"));
    }
}
