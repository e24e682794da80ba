use proto::batch_v1::{JobCondition, JobStatus};
use proto::meta_v1::{ObjectMeta, OwnerReference};

use super::*;
use crate::time;

/// The UID is `NAME@CREATED`. `state` is Waiting, Running, Complete, or the reason of a failure.
fn job(name: &str, created: i64, state: &str) -> Job {
    let creation_timestamp = Instant::from_timestamp(created, 0).map(time::to_time);
    let uid = format!("{name}@{created}");
    let metadata = ObjectMeta { name: name.into(), uid, creation_timestamp, ..ObjectMeta::default() };
    let end = |kind: &str| JobCondition {
        r#type: kind.into(),
        status: "True".into(),
        reason: state.into(),
        ..JobCondition::default()
    };
    let status = JobStatus {
        retry_of: name.rsplit_once("-r").map(|(first, _)| first.to_owned()).unwrap_or_default(),
        start_time: creation_timestamp.filter(|_| state != "Waiting"),
        conditions: match state {
            "Waiting" | "Running" => Vec::new(),
            "Complete" => vec![end("Complete")],
            _ => vec![end("Failed")],
        },
        ..JobStatus::default()
    };
    Job { metadata: Some(metadata), status: Some(status), ..Job::default() }
}

fn annotated(mut job: Job, key: &str, value: &str) -> Job {
    job.metadata.get_or_insert_default().annotations.insert(key.into(), value.into());
    job
}

fn marked(mut job: Job) -> Job {
    retry::mark_name_reused(&mut job);
    job
}

fn of_cron(mut job: Job) -> Job {
    let owner =
        OwnerReference { kind: "CronJob".into(), name: "c".into(), controller: Some(true), ..Default::default() };
    job.metadata.get_or_insert_default().owner_references.push(owner);
    job
}

fn uids(run: &Run<&Job>) -> String {
    Vec::from_iter(run.attempts().map(|job| job.uid())).join(" ")
}

#[test]
fn a_reused_name_starts_another_run() {
    let jobs = [
        job("a-r2", 30, "Running"),
        job("a", 20, "Error"),
        marked(job("a-r1", 20, "Error")),
        job("a", 10, "Error"),
        marked(annotated(job("a-r3", 25, "Error"), retry::FIRST_ATTEMPT, "a@10")),
    ];
    assert_eq!(Vec::from_iter(group(&jobs).iter().map(uids)), ["a@10 a-r1@20 a-r3@25", "a@20 a-r2@30"]);
    assert_eq!(uids(&named(&jobs, "a").unwrap()), "a@20 a-r2@30");
    assert_eq!(containing(&jobs, "a@10").unwrap().latest().name(), "a-r3");
    assert!(named(&jobs, "a-r2").is_none() && named(&jobs[2..3], "a").is_none());
}

#[test]
fn a_retry_of_an_earlier_job_takes_the_name_back() {
    let retry = annotated(job("a-r1", 30, "Running"), retry::FIRST_ATTEMPT, "a@10");
    let jobs = [job("a", 10, "Error"), job("a", 20, "Complete"), retry];
    assert_eq!(uids(&named(&jobs, "a").unwrap()), "a@10 a-r1@30");
    assert_eq!(uids(&named(&jobs[1..], "a").unwrap()), "a-r1@30");
}

#[test]
fn a_selector_means_the_latest_attempts_and_the_unfinished_ones() {
    let jobs = [
        job("a", 1, "Error"),
        job("a-r1", 1, "Running"),
        job("a-r2", 1, "Waiting"),
        marked(job("b-r1", 1, "Error")),
        job("b", 2, "Error"),
        marked(job("c-r1", 1, "Error")),
    ];
    assert_eq!(superseded(&jobs), HashSet::from(["a@1".to_owned(), "b-r1@1".to_owned()]));
}

#[test]
fn a_live_job_replaces_its_record_and_keeps_its_place() {
    let live = [job("c", 1, "Running"), job("a", 1, "Complete")];
    let recorded = [job("b", 1, "Error"), job("a", 1, "Error"), job("b", 1, "Error")];
    assert_eq!(merge(&live, &recorded), [&live[1], &recorded[0], &live[0]]);
}

#[test]
fn a_success_stands_beside_a_rerun_that_has_not_succeeded() {
    for (rerun, standing, success) in [
        ("Error", "a-r1", Some("a")),
        ("Running", "a-r1", Some("a")),
        ("Cancelled", "a", Some("a")),
        ("Complete", "a-r1", None),
    ] {
        let run = named([job("a", 1, "Complete"), job("a-r1", 1, rerun)], "a").unwrap();
        assert_eq!(run.latest().name(), "a-r1");
        assert_eq!(run.standing().name(), standing, "{rerun}");
        assert_eq!(run.earlier_success().map(|job| job.name()), success, "{rerun}");
    }
}

#[test]
fn runs_are_ordered_by_scheduled_time_and_manual_ones_by_creation() {
    let meant = |jobs: &[Job]| {
        let runs = group(jobs);
        let all = [Wanted::Finished, Wanted::Started, Wanted::Unfinished];
        all.map(|wanted| of_cron_job(&runs, wanted).map_or("", |job| job.name())).join(" ")
    };
    let mut jobs = vec![of_cron(job("c-10", 600, "Waiting"))];
    assert_eq!(meant(&jobs), " c-10 c-10");
    jobs = vec![of_cron(job("c-10", 600, "Complete")), of_cron(job("c-1", 610, "Error"))];
    jobs.push(of_cron(job("c-1-r1", 620, "Complete")));
    assert_eq!(meant(&jobs), "c-10 c-10 c-10");
    let with_rerun = [jobs.clone(), vec![of_cron(job("c-10-r1", 625, "Waiting"))]].concat();
    assert_eq!(meant(&with_rerun), "c-10 c-10 c-10-r1");
    jobs.push(annotated(of_cron(job("try-2", 630, "Complete")), cron_run::INSTANTIATE, "manual"));
    assert_eq!(meant(&jobs), "try-2 try-2 try-2");
    jobs.push(of_cron(job("c-12", 720, "Waiting")));
    assert_eq!(meant(&jobs), "try-2 try-2 c-12");
    jobs.push(of_cron(job("c-11", 660, "Running")));
    assert_eq!(meant(&jobs), "try-2 c-11 c-11");
}

#[test]
fn a_time_that_is_run_again_under_its_first_name_is_the_same_run() {
    let jobs = [job("c-60", 10, "Error"), job("c-60-r1", 20, "Complete"), job("c-60", 30, "Cancelled")].map(of_cron);
    let runs = group(&jobs);
    assert_eq!(Vec::from_iter(runs.iter().map(uids)), ["c-60@10 c-60-r1@20 c-60@30"]);
    assert_eq!(of_cron_job(&runs, Wanted::Finished).unwrap().uid(), "c-60-r1@20");
}
