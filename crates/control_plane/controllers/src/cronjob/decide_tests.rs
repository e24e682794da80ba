//! Scenarios, each written down as what a CronJob does; then what must hold at any time.

use std::sync::Arc;

use api::condition;
use api::job_state::JobState;
use api::kind::Kind;
use api::proto::batch_v1::{CronJob, CronJobRun, CronJobSpec, CronJobStatus, Job, JobSpec, JobStatus, JobTemplateSpec};
use api::proto::meta_v1::ObjectMeta;
use api::proto::raftsman_v1::{object, write::Op};
use api::{meta, time};
use chrono::{DateTime, TimeDelta, Utc};
use proptest::prelude::*;

use super::Snapshot;
use crate::runtime::plan::Plan;
use crate::runtime::rejected::Target;

/// 2027-01-15 08:00:00 UTC and so many seconds.
fn at(seconds: i64) -> DateTime<Utc> {
    DateTime::from_timestamp(1_800_000_000, 0).unwrap() + TimeDelta::seconds(seconds)
}

/// `* * * * *`, created at second 0.
fn every_minute() -> CronJob {
    CronJob {
        metadata: Some(ObjectMeta {
            namespace: "default".into(),
            name: "hello".into(),
            uid: "cron".into(),
            resource_version: "7".into(),
            creation_timestamp: Some(time::to_time(at(0))),
            ..Default::default()
        }),
        spec: Some(CronJobSpec {
            schedule: "* * * * *".into(),
            concurrency_policy: "Allow".into(),
            job_template: Some(JobTemplateSpec { spec: Some(JobSpec::default()), ..Default::default() }),
            successful_jobs_history_limit: Some(3),
            failed_jobs_history_limit: Some(1),
            ..Default::default()
        }),
        status: None,
    }
}

fn spec(cron_job: &mut CronJob) -> &mut CronJobSpec {
    cron_job.spec.get_or_insert_default()
}

/// A Job of the CronJob that started at second `started`; `ended` is its terminal condition.
fn job(cron_job: &CronJob, name: &str, started: i64, ended: Option<&str>) -> Job {
    let conditions = ended.map(|kind| condition::job(kind, true, "", "", at(started + 5))).into_iter().collect();
    let complete = ended == Some("Complete");
    Job {
        metadata: Some(ObjectMeta {
            namespace: "default".into(),
            name: name.into(),
            uid: format!("uid-{name}"),
            owner_references: vec![meta::controller_reference(cron_job)],
            ..Default::default()
        }),
        spec: None,
        status: Some(JobStatus {
            conditions,
            start_time: Some(time::to_time(at(started))),
            completion_time: complete.then(|| time::to_time(at(started + 5))),
            ..Default::default()
        }),
    }
}

/// The CronJob with these Jobs running and listed, the last start at second `last`.
fn running(mut cron_job: CronJob, last: i64, jobs: &[Job]) -> CronJob {
    let active = jobs.iter().map(meta::object_reference).collect();
    let last_schedule_time = Some(time::to_time(at(last)));
    cron_job.status = Some(CronJobStatus { active, last_schedule_time, ..Default::default() });
    cron_job
}

fn snapshot(cron_job: &CronJob, jobs: &[Job], now: i64) -> Snapshot {
    Snapshot {
        cron_job: Arc::new(cron_job.clone()),
        jobs: jobs.iter().cloned().map(Arc::new).collect(),
        now: at(now),
        uid: "fresh".into(),
        rejected: Default::default(),
        is_awaited: false,
    }
}

fn decide(snapshot: &Snapshot) -> Plan {
    super::decide(snapshot, &|_| false)
}

fn plan(cron_job: &CronJob, jobs: &[Job], now: i64) -> Plan {
    decide(&snapshot(cron_job, jobs, now))
}

/// The CronJob as the Plan leaves it.
fn noted(cron_job: &CronJob, plan: &Plan) -> CronJob {
    let Op::UpdateStatus(object) = plan.writes[0].op() else { panic!("its status comes first") };
    let Some(object::Object::CronJob(written)) = &object.object else { panic!("the CronJob") };
    CronJob { spec: cron_job.spec.clone(), ..*written.clone() }
}

/// A Plan as lines: writes, events, when to look again.
fn written(plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    for write in &plan.writes {
        lines.push(match write.op() {
            Op::Create(object) => match &object.object {
                Some(object::Object::Job(job)) => format!("create {}", job.metadata.as_ref().unwrap().name),
                other => format!("create {other:?}"),
            },
            Op::UpdateStatus(object) => match &object.object {
                Some(object::Object::CronJob(cron_job)) => {
                    let status = cron_job.status.as_ref().unwrap();
                    let active: Vec<&str> = status.active.iter().map(|active| active.name.as_str()).collect();
                    let last = time::opt(&status.last_schedule_time).map(|last| (last - at(0)).num_seconds());
                    format!("status active={active:?} last={last:?}")
                }
                other => format!("status {other:?}"),
            },
            Op::Delete(delete) => format!("delete {}", delete.name),
            other => format!("{other:?}"),
        });
    }
    lines.extend(plan.events.iter().map(|event| {
        format!("{} {}: {}", if event.warning { "Warning" } else { "Normal" }, event.reason, event.message)
    }));
    if let Some(after) = plan.requeue_after {
        lines.push(format!("again in {} s", after.as_secs_f64()));
    }
    lines
}

#[test]
fn replace_waits_for_a_retry() {
    let mut cron_job = every_minute();
    spec(&mut cron_job).concurrency_policy = "Replace".into();
    let mut retry = job(&cron_job, "hello-29999999-r1", 0, None);
    retry.status.get_or_insert_default().retry_of = "hello-29999999".into();
    let jobs = [retry];
    assert_eq!(plan(&running(cron_job, 0, &jobs), &jobs, 60).why, "the previous Job is still running");
}

#[test]
fn a_retry_expires_after_its_name_was_reused() {
    let mut retry = job(&every_minute(), "manual-r1", 0, Some("Complete"));
    retry.status.get_or_insert_default().retry_of = "manual".into();
    api::retry::mark_name_reused(&mut retry);
    assert_eq!(crate::cronjob::history::expired(&[retry.into()], Some(0), None, at(60)).len(), 1);
}

#[test]
fn it_waits_for_its_minute() {
    let first = plan(&every_minute(), &[], 12);
    assert_eq!(written(&first), ["status active=[] last=None", "again in 48 s"]);
    let noted = noted(&every_minute(), &first);
    let next: Vec<_> = noted.status.as_ref().unwrap().next_schedule_times.iter().map(time::from_time).collect();
    assert_eq!(next, [Some(at(60)), Some(at(120)), Some(at(180))]);
    assert_eq!(written(&plan(&noted, &[], 20)), ["again in 40 s"]);
}

#[test]
fn a_start_and_its_status_are_one_group() {
    let plan = plan(&every_minute(), &[], 60);
    assert_eq!(
        written(&plan),
        [
            "status active=[\"hello-30000001\"] last=Some(60)",
            "create hello-30000001",
            "Normal SuccessfulCreate: Created job hello-30000001",
            "again in 60 s",
        ]
    );
    let Op::Create(object) = plan.writes[1].op() else { panic!("a create") };
    let Some(object::Object::Job(job)) = &object.object else { panic!("a Job") };
    let metadata = job.metadata.as_ref().unwrap();
    assert_eq!(metadata.annotations["batch.kubernetes.io/cronjob-scheduled-timestamp"], "2027-01-15T08:01:00Z");
    assert_eq!(metadata.owner_references[0].kind, "CronJob");
    assert_eq!(metadata.owner_references[0].controller, Some(true));
}

#[test]
fn a_time_zone_moves_the_schedule_and_the_annotation() {
    let mut daily = every_minute();
    spec(&mut daily).schedule = "5 9 * * *".into();
    spec(&mut daily).time_zone = Some("Europe/Berlin".into());
    let plan = plan(&daily, &[], 300);
    let Op::Create(object) = plan.writes[1].op() else { panic!("a create") };
    let Some(object::Object::Job(job)) = &object.object else { panic!("a Job") };
    let annotations = &job.metadata.as_ref().unwrap().annotations;
    assert_eq!(annotations["batch.kubernetes.io/cronjob-scheduled-timestamp"], "2027-01-15T09:05:00+01:00");
    spec(&mut daily).time_zone = Some("Mars/Olympus".into());
    let events = super::decide_tests::plan(&daily, &[], 300).events;
    assert_eq!(events[0].reason, "UnknownTimeZone");
}

#[test]
fn of_all_missed_times_only_the_latest_is_started() {
    let lines = written(&plan(&every_minute(), &[], 10 * 60 + 7));
    assert_eq!(lines[1], "create hello-30000010");
    assert!(lines[2].starts_with("Warning MissSchedule") && lines[2].ends_with("08:09:00 +0000, and 8 before it"));
    assert_eq!(lines.len(), 5);
}

#[test]
fn more_than_a_hundred_missed_times_are_warned_of_and_started() {
    let lines = written(&plan(&every_minute(), &[], 200 * 60));
    assert_eq!(lines[1], "create hello-30000200");
    assert!(lines[2].starts_with("Warning TooManyMissedTimes: too many missed start times."), "{lines:?}");
}

#[test]
fn who_catches_up_with_all_is_not_warned_at_each_start() {
    let mut all = every_minute();
    spec(&mut all).catch_up = Some("All".into());
    spec(&mut all).catch_up_limit = Some(500);
    let lines = written(&plan(&all, &[], 200 * 60));
    assert_eq!(lines[1..3], ["create hello-30000001", "Normal SuccessfulCreate: Created job hello-30000001"]);
}

#[test]
fn a_start_beyond_its_deadline_is_given_up() {
    let mut hourly = every_minute();
    spec(&mut hourly).schedule = "1 * * * *".into();
    spec(&mut hourly).starting_deadline_seconds = Some(10);
    assert_eq!(written(&plan(&hourly, &[], 60 + 10))[1], "create hello-30000001");
    let missed = plan(&hourly, &[], 60 + 12);
    assert_eq!(
        written(&missed),
        [
            "status active=[] last=None",
            "Warning MissSchedule: Missed scheduled time to start a job: Fri, 15 Jan 2027 08:01:00 +0000",
            "again in 3588 s",
        ]
    );
    assert_eq!(written(&plan(&noted(&hourly, &missed), &[], 60 + 13)), ["again in 3587 s"], "it is told once");
}

#[test]
fn a_schedule_that_names_no_date_is_told() {
    let mut never = every_minute();
    spec(&mut never).schedule = "0 0 31 2 *".into();
    let told = ["Warning InvalidSchedule: invalid schedule: 0 0 31 2 * : it matches no date"];
    assert_eq!(written(&plan(&never, &[], 60)), told);
}

#[test]
fn below_a_minute_each_time_has_a_name_of_its_own() {
    let mut often = every_minute();
    spec(&mut often).schedule = "@every 20s".into();
    let first = plan(&often, &[], 20);
    assert_eq!(
        written(&first)[1..],
        ["create hello-1800000020", "Normal SuccessfulCreate: Created job hello-1800000020", "again in 20 s"]
    );
    assert_eq!(written(&plan(&noted(&often, &first), &[], 40))[1], "create hello-1800000040");
}

#[test]
fn suspended_it_starts_nothing() {
    let mut suspended = every_minute();
    spec(&mut suspended).suspend = Some(true);
    assert!(written(&plan(&suspended, &[], 600)).is_empty());
}

#[test]
fn forbid_waits_for_the_job_before_and_then_starts_at_once() {
    let mut forbidding = every_minute();
    spec(&mut forbidding).concurrency_policy = "Forbid".into();
    let first = job(&forbidding, "hello-30000001", 60, None);
    let forbidding = running(forbidding, 60, std::slice::from_ref(&first));
    let waits = plan(&forbidding, std::slice::from_ref(&first), 120);
    assert_eq!(
        written(&waits),
        [
            "status active=[\"hello-30000001\"] last=Some(60)",
            "Normal JobAlreadyActive: Not starting job because prior execution is running and concurrency policy is Forbid",
            "again in 60 s",
        ]
    );
    let forbidding = noted(&forbidding, &waits);
    assert_eq!(written(&plan(&forbidding, std::slice::from_ref(&first), 130)), ["again in 50 s"], "it is told once");
    let ended = job(&forbidding, "hello-30000001", 60, Some("Complete"));
    assert_eq!(
        written(&plan(&forbidding, &[ended], 140)),
        [
            "status active=[\"hello-30000002\"] last=Some(120)",
            "create hello-30000002",
            "Normal SawCompletedJob: Saw completed job: hello-30000001, condition: Complete",
            "Normal SuccessfulCreate: Created job hello-30000002",
            "again in 40 s",
        ]
    );
}

#[test]
fn replace_deletes_the_job_before_in_the_same_group() {
    let mut replacing = every_minute();
    spec(&mut replacing).concurrency_policy = "Replace".into();
    let first = job(&replacing, "hello-30000001", 60, None);
    let replacing = running(replacing, 60, std::slice::from_ref(&first));
    assert_eq!(
        written(&plan(&replacing, &[first], 120)),
        [
            "status active=[\"hello-30000002\"] last=Some(120)",
            "delete hello-30000001",
            "create hello-30000002",
            "Normal SuccessfulDelete: Deleted job hello-30000001",
            "Normal SuccessfulCreate: Created job hello-30000002",
            "again in 60 s",
        ]
    );
}

#[test]
fn a_start_is_decided_ahead_of_its_time_unless_it_replaces_another() {
    for (policy, not_before) in [("Allow", Some(at(120))), ("Replace", None)] {
        let mut cron_job = every_minute();
        spec(&mut cron_job).concurrency_policy = policy.into();
        let first = [job(&cron_job, "hello-30000001", 60, None)];
        let cron_job = running(cron_job, 60, &first);
        let cron_job = noted(&cron_job, &plan(&cron_job, &first, 61));
        let ahead = super::ahead(snapshot(&cron_job, &first, 117), &|_| false);
        assert_eq!((ahead.not_before, ahead.writes.is_empty()), (not_before, not_before.is_none()), "{policy}");
    }
}

#[test]
fn the_history_keeps_the_latest() {
    let cron_job = every_minute();
    let mut jobs: Vec<Job> =
        (1..=5).map(|minute| job(&cron_job, &format!("c{minute}"), minute * 60, Some("Complete"))).collect();
    jobs.extend((1..=2).map(|minute| job(&cron_job, &format!("f{minute}"), minute * 60, Some("Failed"))));
    let cron_job = running(cron_job, 600, &[]);
    let lines = written(&plan(&cron_job, &jobs, 610));
    assert_eq!(&lines[1..4], ["delete c1", "delete c2", "delete f1"]);
    let mut keeps_none = cron_job;
    spec(&mut keeps_none).successful_jobs_history_limit = Some(0);
    assert_eq!(written(&plan(&keeps_none, &jobs, 610)).iter().filter(|line| line.starts_with("delete c")).count(), 5);
}

#[test]
fn a_job_that_it_did_not_start_is_told_and_never_blocks() {
    let mut forbidding = every_minute();
    spec(&mut forbidding).concurrency_policy = "Forbid".into();
    let manual = job(&forbidding, "by-hand", 30, None);
    let lines = written(&plan(&forbidding, &[manual], 60));
    assert_eq!(lines[1], "create hello-30000001");
    assert_eq!(lines[2], "Warning UnexpectedJob: Saw a job that the controller did not create or forgot: by-hand");
}

#[test]
fn a_job_that_is_gone_is_struck_off() {
    let cron_job = every_minute();
    let gone = job(&cron_job, "hello-30000001", 60, None);
    let cron_job = running(cron_job, 60, &[gone]);
    let lines = written(&plan(&cron_job, &[], 70));
    assert_eq!(lines[0], "status active=[] last=Some(60)");
    assert_eq!(lines[1], "Normal MissingJob: Active job went missing: hello-30000001");
}

#[test]
fn a_wiped_status_starts_no_minute_twice() {
    let cron_job = every_minute();
    let there = job(&cron_job, "hello-30000001", 60, None);
    let lines = written(&plan(&cron_job, &[there], 70));
    assert_eq!(lines[0], "status active=[\"hello-30000001\"] last=Some(60)");
    assert!(!lines.iter().any(|line| line.starts_with("create")), "{lines:?}");
}

#[test]
fn what_a_backfill_has_run_is_not_run_again() {
    let mut cron_job = every_minute();
    let run = CronJobRun { name: "hello-30000001".into(), result: "Complete".into(), ..Default::default() };
    cron_job.status.get_or_insert_default().runs.push(run);
    assert_eq!(written(&plan(&cron_job, &[], 70)), ["status active=[] last=Some(60)", "again in 50 s"]);
}

#[test]
fn where_the_new_job_is_refused_the_rest_is_noted_without_it() {
    let cron_job = every_minute();
    let ended = [job(&cron_job, "hello-30000001", 60, Some("Complete"))];
    let rejected = [Target::create(Job::INFO)].into_iter().collect();
    let cron_job = running(cron_job, 60, &ended);
    let first = decide(&Snapshot { rejected, ..snapshot(&cron_job, &ended, 120) });
    let lines = [
        "status active=[] last=Some(60)",
        "Normal SawCompletedJob: Saw completed job: hello-30000001, condition: Complete",
        "again in 60 s",
    ];
    assert_eq!(written(&first), lines);
    let again = plan(&noted(&cron_job, &first), &ended, 121);
    assert_eq!(written(&again)[1], "create hello-30000002", "after the back-off");
}

#[test]
fn a_rejected_delete_of_an_old_job_does_not_block_the_next_run() {
    let cron_job = running(every_minute(), 60, &[]);
    let jobs: Vec<Job> = (1..=3).map(|number| job(&cron_job, &format!("f{number}"), number, Some("Failed"))).collect();
    let rejected = [Target::object(Job::INFO, "default", "f1")].into_iter().collect();
    let lines = written(&decide(&Snapshot { rejected, ..snapshot(&cron_job, &jobs, 120) }));
    assert_eq!(lines[1..3], ["delete f2", "create hello-30000002"]);
}

#[test]
fn a_finalizer_that_was_not_seen_cannot_keep_a_replaced_run_going() {
    let mut replacing = every_minute();
    spec(&mut replacing).concurrency_policy = "Replace".into();
    let mut first = job(&replacing, "hello-30000001", 60, None);
    first.metadata.get_or_insert_default().resource_version = "9".into();
    first.spec.get_or_insert_default().parallelism = Some(50);
    let replacing = running(replacing, 60, std::slice::from_ref(&first));
    for (now, propagation, version) in [(120, "Background", Some("9")), (123, "Foreground", None)] {
        let plan = plan(&replacing, std::slice::from_ref(&first), now);
        let Op::Delete(delete) = plan.writes[1].op() else { panic!("the run is deleted") };
        let options = delete.options.clone().unwrap();
        assert_eq!(options.propagation_policy.as_deref(), Some(propagation));
        assert_eq!(options.preconditions.unwrap().resource_version.as_deref(), version);
    }
}

#[test]
fn a_job_that_counts_does_not_wake_its_cron_job() {
    let runs = job(&every_minute(), "hello-30000001", 60, None);
    let mut counts = runs.clone();
    counts.status.get_or_insert_default().succeeded = 7;
    assert_eq!(super::matters(&runs), super::matters(&counts));
    let ended = job(&every_minute(), "hello-30000001", 60, Some("Complete"));
    assert_ne!(super::matters(&runs), super::matters(&ended));
}

proptest! {
    /// However often and at whatever moments it is looked at, each minute is started at most once, in order, never before
    /// its time, and with Forbid never beside another.
    #[test]
    fn each_minute_at_most_once(steps in prop::collection::vec((1_i64..150, any::<bool>()), 1..60), forbid in any::<bool>()) {
        let mut cron_job = every_minute();
        spec(&mut cron_job).concurrency_policy = if forbid { "Forbid".into() } else { "Allow".into() };
        let mut jobs: Vec<Job> = Vec::new();
        let mut started: Vec<String> = Vec::new();
        let mut now = 0;
        for (pause, ends) in steps {
            now += pause;
            if ends && let Some(running) = jobs.iter_mut().find(|job| !JobState::of(job).is_finished()) {
                running.status.as_mut().unwrap().conditions.push(condition::job("Complete", true, "", "", at(now)));
            }
            let plan = plan(&cron_job, &jobs, now);
            for write in &plan.writes {
                match write.op() {
                    Op::UpdateStatus(object) => {
                        let Some(object::Object::CronJob(updated)) = &object.object else { panic!("the root") };
                        cron_job.status.clone_from(&updated.status);
                    }
                    Op::Create(object) => {
                        let Some(object::Object::Job(job)) = &object.object else { panic!("a Job") };
                        let name = job.metadata.as_ref().unwrap().name.clone();
                        let minute: i64 = name["hello-".len()..].parse().unwrap();
                        prop_assert!(minute * 60 <= at(now).timestamp());
                        let unfinished = jobs.iter().filter(|job| !JobState::of(job).is_finished()).count();
                        prop_assert!(!forbid || unfinished == 0);
                        started.push(name.clone());
                        jobs.push(super::decide_tests::job(&cron_job, &name, now, None));
                    }
                    Op::Delete(delete) => jobs.retain(|job| job.metadata.as_ref().unwrap().name != delete.name),
                    other => panic!("{other:?}"),
                }
            }
        }
        let mut ordered = started.clone();
        ordered.sort();
        ordered.dedup();
        prop_assert_eq!(ordered, started);
    }
}

#[test]
fn a_deadline_that_no_calendar_holds_is_none() {
    let mut cron_job = every_minute();
    let edges = (at(65).timestamp() - DateTime::<Utc>::MIN_UTC.timestamp()) + 1;
    for seconds in [i64::MAX, i64::MAX / 1000, edges, edges - 1, edges - 2] {
        spec(&mut cron_job).starting_deadline_seconds = Some(seconds);
        assert_eq!(plan(&cron_job, &[], 65).writes.len(), 2, "it starts, with a deadline of {seconds} s");
    }
}

#[test]
fn runs_continue_after_the_clock_was_set_back_and_are_not_repeated_when_it_returns() {
    let mut cron_job = running(every_minute(), 86_400, &[]);
    spec(&mut cron_job).catch_up = Some("All".into());
    let mut reconcile = |now| {
        let plan = plan(&cron_job, &[], now);
        cron_job = noted(&cron_job, &plan);
        written(&plan).join("\n")
    };
    assert!(reconcile(30).contains("Warning ClockSetBack"));
    assert!(reconcile(60).contains("create hello-30000001"));
    assert!(reconcile(120).contains("create hello-30000002"));
    assert!(reconcile(86_460).contains("Not starting 1438 scheduled time(s)"));
    let returned = reconcile(86_460);
    assert!(returned.contains("create hello-30001441") && !returned.contains("Warning"), "{returned}");
}

#[test]
fn runs_that_are_dated_in_the_future_do_not_displace_new_ones() {
    let cron_job = every_minute();
    let complete = |name: &str, started| job(&cron_job, name, started, Some("Complete"));
    let mut jobs: Vec<Job> = (0..25).map(|run| complete(&format!("early-{run}"), 86_400 + run)).collect();
    jobs.push(complete("new", 10));
    let plan = plan(&cron_job, &jobs, 30);
    assert!(!written(&plan).contains(&"delete new".to_owned()));
    let status = noted(&cron_job, &plan).status.unwrap();
    assert_eq!(status.runs.len(), 21, "a new record displaces none that prevents a second start");
    assert_eq!(status.runs.last().unwrap().name, "new");
    assert_eq!(time::opt(&status.last_successful_time), Some(at(15)));
}

#[test]
fn a_clock_that_is_behind_starts_no_recorded_run_and_forgets_no_settled_time() {
    let mut cron_job = running(every_minute(), 60, &[]);
    spec(&mut cron_job).catch_up = Some("All".into());
    let status = cron_job.status.get_or_insert_default();
    status.settled_time = Some(time::to_time(at(86_400)));
    status.resumed_time = Some(time::to_time(at(86_000)));
    status.runs.push(CronJobRun { name: "hello-30000001".into(), result: "Complete".into(), ..Default::default() });
    for now in [30, 60, 86_410] {
        let plan = plan(&cron_job, &[], now);
        assert_eq!(plan.writes.len(), 1, "only the status at {now}");
        cron_job = noted(&cron_job, &plan);
        assert_eq!(cron_job.status.as_ref().unwrap().resumed_time, None);
    }
    assert!(written(&plan(&cron_job, &[], 86_460)).contains(&"create hello-30001441".to_owned()));
}

#[test]
fn a_clock_that_is_behind_all_records_starts_nothing_and_warns() {
    let mut cron_job = running(every_minute(), 86_400, &[]);
    let status = cron_job.status.get_or_insert_default();
    status.counts.get_or_insert_default().started = 1440;
    status.runs.push(CronJobRun { name: "hello-30001420".into(), result: "Complete".into(), ..Default::default() });
    let behind = plan(&cron_job, &[], 60);
    assert!(behind.writes.is_empty() && written(&behind).concat().contains("may have run"));
    assert!(written(&plan(&cron_job, &[], 1420 * 60)).concat().contains("the schedule continues"));
}
