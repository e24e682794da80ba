//! Months and years of a CronJob in a moment: a world that holds the CronJob and its Jobs, and jumps to when it is to be looked at.

use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object;
use api::proto::batch_v1::{CronJob, CronJobCounts, CronJobSpec, Job, JobSpec, JobTemplateSpec};
use api::proto::meta_v1::ObjectMeta;
use api::proto::raftsman_v1::{object, write::Op};
use api::{condition, cron_run, time};
use chrono::{DateTime, TimeDelta, Utc};
use proptest::prelude::*;

use super::{Snapshot, decide};

fn at(text: &str) -> DateTime<Utc> {
    time::parse_rfc3339(text).unwrap()
}

struct World {
    cron_job: CronJob,
    jobs: Vec<Job>,
    now: DateTime<Utc>,
    /// The times for which Jobs were started, in that order.
    started: Vec<DateTime<Utc>>,
    /// Jobs end as soon as they are started.
    ends: bool,
}

impl World {
    fn new(schedule: &str, now: &str, set: impl FnOnce(&mut CronJobSpec)) -> World {
        let mut spec = CronJobSpec {
            schedule: schedule.into(),
            job_template: Some(JobTemplateSpec { spec: Some(JobSpec::default()), ..Default::default() }),
            ..Default::default()
        };
        set(&mut spec);
        let now = at(now);
        let metadata = ObjectMeta {
            namespace: "default".into(),
            name: "c".into(),
            uid: "cron".into(),
            creation_timestamp: Some(time::to_time(now)),
            ..Default::default()
        };
        let mut cron_job = CronJob { metadata: Some(metadata), spec: Some(spec), status: None };
        cron_job.set_defaults();
        cron_job.prepare_create();
        World { cron_job, jobs: Vec::new(), now, started: Vec::new(), ends: true }
    }

    /// Looks until nothing is left to do. Answers when it wants to look again.
    fn look(&mut self) -> Option<DateTime<Utc>> {
        loop {
            let plan = decide(
                &Snapshot {
                    cron_job: Arc::new(self.cron_job.clone()),
                    jobs: self.jobs.iter().cloned().map(Arc::new).collect(),
                    now: self.now,
                    uid: "fresh".into(),
                    rejected: Default::default(),
                    is_awaited: false,
                },
                &|_| false,
            );
            if plan.writes.is_empty() {
                return plan.requeue_after.map(|after| self.now + TimeDelta::from_std(after).unwrap());
            }
            for write in &plan.writes {
                match write.op() {
                    Op::UpdateStatus(object) => {
                        let Some(object::Object::CronJob(written)) = &object.object else { panic!("the CronJob") };
                        self.cron_job.status.clone_from(&written.status);
                    }
                    Op::Create(object) => {
                        let Some(object::Object::Job(job)) = &object.object else { panic!("a Job") };
                        self.create(*job.clone());
                    }
                    Op::Delete(delete) => self.jobs.retain(|job| job.name() != delete.name),
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    fn create(&mut self, mut job: Job) {
        assert!(self.jobs.iter().all(|other| other.name() != job.name()), "{} is there", job.name());
        let scheduled = at(job.annotation(cron_run::SCHEDULED_TIMESTAMP).unwrap());
        assert!(scheduled <= self.now, "{scheduled} is started at {}", self.now);
        self.started.push(scheduled);
        let status = job.status.get_or_insert_default();
        status.start_time = Some(time::to_time(self.now));
        if self.ends {
            status.conditions = vec![condition::job("Complete", true, "", "", self.now)];
        }
        self.jobs.push(job);
    }

    /// Looks whenever the CronJob asks for it.
    fn run_until(&mut self, end: &str) {
        let end = at(end);
        while let Some(next) = self.look().filter(|next| *next <= end) {
            self.now = next;
        }
        self.now = end;
    }

    /// Nobody looks, and then somebody does.
    fn away_until(&mut self, end: &str) {
        self.now = at(end);
        self.look();
    }

    fn counts(&self) -> CronJobCounts {
        self.cron_job.status.as_ref().and_then(|status| status.counts).unwrap_or_default()
    }

    fn started(&self) -> Vec<String> {
        self.started.iter().map(|at| time::rfc3339(*at)).collect()
    }
}

#[test]
fn a_year_of_hours_has_each_of_them_once() {
    let mut world = World::new("@hourly", "2027-01-01T00:30:00Z", |_| {});
    world.run_until("2028-01-01T00:30:00Z");
    let hours: Vec<_> = (0..365 * 24).map(|hour| at("2027-01-01T01:00:00Z") + TimeDelta::hours(hour)).collect();
    assert!(world.started == hours, "{} starts, from {:?}", world.started.len(), world.started.first());
    assert_eq!(world.counts(), CronJobCounts { started: 365 * 24, ..Default::default() });
    assert_eq!(world.jobs.len(), 3, "the history");
}

#[test]
fn of_a_hundred_missed_times_as_many_are_started_as_it_says() {
    let minutes = |from: i64, to: i64| -> Vec<_> {
        (from..=to).map(|minute| at("2027-01-01T00:00:00Z") + TimeDelta::minutes(minute)).collect()
    };
    for (rule, limit, expected, missed) in [
        (None, None, minutes(100, 100), 99),
        (Some("All"), None, minutes(1, 100), 0),
        (Some("All"), Some(7), minutes(94, 100), 93),
        (Some("None"), None, minutes(100, 100), 99),
    ] {
        let mut world = World::new("* * * * *", "2027-01-01T00:00:00Z", |spec| {
            spec.catch_up = rule.map(str::to_owned);
            spec.catch_up_limit = limit;
        });
        world.away_until("2027-01-01T01:40:20Z");
        assert_eq!((&world.started, world.counts().missed), (&expected, missed), "{rule:?} {limit:?}");
        world.run_until("2027-01-01T01:41:00Z");
        assert_eq!(world.started.len(), expected.len() + 1, "and it goes on");
    }
    let mut none = World::new("0 * * * *", "2027-01-01T00:00:00Z", |spec| spec.catch_up = Some("None".into()));
    none.away_until("2027-01-01T05:01:01Z");
    assert_eq!((none.started.len(), none.counts().missed), (0, 5), "a minute late is too late");
}

#[test]
fn months_end_and_leap_years_come() {
    let mut world = World::new("0 12 L * *", "2027-12-31T12:00:00Z", |_| {});
    world.run_until("2028-05-01T00:00:00Z");
    let ends = ["2028-01-31T12:00:00Z", "2028-02-29T12:00:00Z", "2028-03-31T12:00:00Z", "2028-04-30T12:00:00Z"];
    assert_eq!(world.started(), ends);
    let mut long = World::new("0 0 31 * *", "2027-01-01T00:00:00Z", |_| {});
    long.run_until("2028-01-01T00:00:00Z");
    assert_eq!(long.started.len(), 7);
    let mut leap = World::new("0 0 29 2 *", "2027-01-01T00:00:00Z", |_| {});
    leap.run_until("2036-01-01T00:00:00Z");
    assert_eq!(leap.started(), ["2028-02-29T00:00:00Z", "2032-02-29T00:00:00Z"]);
}

#[test]
fn what_waits_for_a_job_is_started_in_the_order_that_it_says() {
    let mut world = World::new("* * * * *", "2027-01-01T00:00:00Z", |spec| {
        spec.max_concurrent_runs = Some(2);
        spec.catch_up = Some("All".into());
    });
    world.ends = false;
    world.run_until("2027-01-01T00:05:30Z");
    assert_eq!(world.started(), ["2027-01-01T00:01:00Z", "2027-01-01T00:02:00Z"]);
    world.ends = true;
    let ended = condition::job("Complete", true, "", "", world.now);
    world.jobs[0].status.as_mut().unwrap().conditions.push(ended);
    world.look();
    assert_eq!(world.started()[2..], ["2027-01-01T00:03:00Z", "2027-01-01T00:04:00Z", "2027-01-01T00:05:00Z"]);

    for (rule, skipped, then) in [("Latest", 3, vec!["2027-01-01T00:05:00Z"]), ("None", 4, vec![])] {
        let mut world = World::new("* * * * *", "2027-01-01T00:00:00Z", |spec| {
            spec.concurrency_policy = "Forbid".into();
            spec.catch_up = Some(rule.into());
        });
        world.ends = false;
        world.run_until("2027-01-01T00:05:30Z");
        assert_eq!(world.counts(), CronJobCounts { started: 1, skipped, ..Default::default() }, "{rule}");
        let ended = condition::job("Complete", true, "", "", world.now);
        world.jobs[0].status.as_mut().unwrap().conditions.push(ended);
        world.look();
        assert_eq!(world.started()[1..], then, "{rule}");
    }
}

#[test]
fn replace_keeps_as_many_as_may_run() {
    let mut world = World::new("* * * * *", "2027-01-01T00:00:00Z", |spec| {
        spec.concurrency_policy = "Replace".into();
        spec.max_concurrent_runs = Some(2);
    });
    world.ends = false;
    world.run_until("2027-01-01T00:04:00Z");
    assert_eq!(world.started.len(), 4);
    assert_eq!(world.jobs.len(), 2);
}

#[test]
fn jitter_delays_each_start_alike_and_a_stop_ends_them() {
    let mut world = World::new("0 * * * *", "2027-01-01T00:00:00Z", |spec| {
        spec.jitter_seconds = Some(600);
        spec.stop_after = Some(time::to_time(at("2027-01-01T03:00:00Z")));
    });
    let mut delays = Vec::new();
    while let Some(next) = world.look() {
        world.now = next;
        delays.push(next - at("2027-01-01T00:00:00Z"));
    }
    let first = delays[0] - TimeDelta::hours(1);
    assert!(first > TimeDelta::zero() && first <= TimeDelta::seconds(600), "{first}");
    assert_eq!(delays, [1, 2, 3].map(|hour| TimeDelta::hours(hour) + first));
    assert_eq!(world.started(), ["2027-01-01T01:00:00Z", "2027-01-01T02:00:00Z", "2027-01-01T03:00:00Z"]);
    assert_eq!(world.counts().late, 0);
}

proptest! {
    /// Whenever it is edited, and whenever it is looked at: what the new schedule would have started before is not started, and all
    /// after it is.
    #[test]
    fn another_schedule_begins_when_it_is_set(
        hours in prop::collection::vec((0u32..24, 0u32..60, 1i64..3_000), 1..6),
        created in 0i64..1_440,
    ) {
        let begin = at("2027-01-01T00:00:00Z") + TimeDelta::minutes(created);
        let mut world = World::new("0 8 * * *", &time::rfc3339(begin), |_| {});
        let mut expected = Vec::new();
        let (mut hour, mut minute) = (8, 0);
        for (next_hour, next_minute, minutes) in hours {
            let (from, to) = (world.now, world.now + TimeDelta::minutes(minutes) + TimeDelta::seconds(30));
            world.run_until(&time::rfc3339(to));
            let days = (0..5).map(|day| from.date_naive() + TimeDelta::days(day));
            let times = days.map(|day| day.and_hms_opt(hour, minute, 0).unwrap().and_utc());
            expected.extend(times.filter(|at| *at > from && *at <= to));
            prop_assert_eq!(&world.started, &expected);

            let old = world.cron_job.clone();
            (hour, minute) = (next_hour, next_minute);
            world.cron_job.spec.as_mut().unwrap().schedule = format!("{minute} {hour} * * *");
            world.cron_job.note_change(&old, world.now);
            world.look();
            prop_assert_eq!(&world.started, &expected, "an edit starts nothing");
        }
    }
}
