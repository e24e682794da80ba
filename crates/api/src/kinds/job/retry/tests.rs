//! Which Jobs a retry makes, and which Job a name means.

use proto::batch_v1::{JobDependency, JobSpec};

use super::*;
use crate::condition;
use crate::time::to_time;

fn at(seconds: i64) -> Instant {
    chrono::DateTime::from_timestamp(seconds, 0).expect("in range")
}

/// A Job that was made at this second; `ended`: its condition and the reason.
fn job(name: &str, made: i64, ended: Option<(&str, &str)>) -> Job {
    let metadata = ObjectMeta {
        name: name.into(),
        uid: format!("uid-{name}"),
        creation_timestamp: Some(to_time(at(made))),
        ..Default::default()
    };
    let conditions =
        ended.map(|(kind, reason)| condition::job(kind, true, reason, "", at(made + 5))).into_iter().collect();
    let spec = JobSpec { completions: Some(5), ..Default::default() };
    let status = JobStatus { conditions, ..Default::default() };
    Job { metadata: Some(metadata), spec: Some(spec), status: Some(status) }
}

/// It depends on `on`, and this is known of it: state, and uid of the Job that was seen.
fn after(mut job: Job, on: &str, state: &str, uid: &str) -> Job {
    let dependency = JobDependency { name: on.into(), ..Default::default() };
    job.spec.get_or_insert_default().depends_on.push(dependency);
    let known = JobDependencyStatus { name: on.into(), state: state.into(), uid: uid.into(), ..Default::default() };
    job.status.get_or_insert_default().dependencies.push(known);
    job
}

fn retry_of(mut job: Job, first: &str) -> Job {
    job.status.get_or_insert_default().retry_of = first.into();
    job
}

const BROKE: Option<(&str, &str)> = Some(("Failed", "BackoffLimitExceeded"));
const FELL: Option<(&str, &str)> = Some(("Failed", "DependencyFailed"));

/// extract has failed after three successes, and with it transform and load. alarm has run because of that.
fn night() -> Vec<Job> {
    let mut extract = after(job("extract", 0, BROKE), "prepare", "Met", "uid-gone");
    extract.status.get_or_insert_default().succeeded = 3;
    vec![
        extract,
        after(job("transform", 0, FELL), "extract", "Failed", "uid-extract"),
        after(job("load", 0, FELL), "transform", "Failed", "uid-transform"),
        after(job("alarm", 0, Some(("Complete", ""))), "extract", "Met", "uid-extract"),
        after(job("other", 0, FELL), "elsewhere", "Failed", "uid-elsewhere"),
    ]
}

fn names(jobs: &Result<Vec<Job>, String>) -> Vec<&str> {
    jobs.as_ref().expect("it can be run again").iter().map(|job| job.name()).collect()
}

#[test]
fn what_failed_runs_again_with_all_that_hung_on_it() {
    let jobs = night();
    let again = again(&jobs[0], &jobs);
    assert_eq!(names(&again), ["extract-r1", "transform-r1", "load-r1"]);
    let again = again.expect("seen");
    let status = again[0].status.as_ref().expect("it has begun");
    assert_eq!((status.retry_of.as_str(), status.succeeded, status.failed), ("extract", 3, 0));
    assert_eq!(status.dependencies[0].uid, "uid-gone", "what was met stays so, though that Job is gone");
    assert!(again[1].status.as_ref().expect("it has begun").dependencies.is_empty(), "it waits again");
}

/// A Job that ran because `on` had Finished.
fn handler(name: &str, on: &str) -> Job {
    let mut job = after(job(name, 0, Some(("Complete", ""))), on, "Met", &format!("uid-{on}"));
    job.spec.get_or_insert_default().depends_on[0].condition = FINISHED.into();
    job.status.get_or_insert_default().succeeded = 5;
    job
}

#[test]
fn handlers_start_over_with_what_followed_them() {
    let mut jobs = night();
    jobs.push(after(handler("cleanup", "load"), "prepare", "Met", "uid-gone"));
    jobs.push(after(job("report", 0, Some(("Complete", ""))), "cleanup", "Met", "uid-cleanup"));
    let mut waiting = handler("later", "extract");
    let status = waiting.status.get_or_insert_default();
    (status.conditions, status.succeeded) = (Vec::new(), 0);
    jobs.push(waiting);
    let again = again(&jobs[0], &jobs);
    assert_eq!(names(&again), ["extract-r1", "transform-r1", "load-r1", "cleanup-r1", "report-r1"]);
    let cleanup = again.unwrap().remove(3).status.unwrap();
    let kept: Vec<&str> = cleanup.dependencies.iter().map(|known| known.name.as_str()).collect();
    assert_eq!((cleanup.succeeded, kept), (0, vec!["prepare"]));
}

#[test]
fn later_runs_of_a_chained_backfill_are_not_handlers() {
    let owner = meta::controller_reference(&proto::batch_v1::CronJob::default());
    let mut jobs = [job("day-1", 0, BROKE), handler("day-2", "day-1")];
    jobs.iter_mut().for_each(|job| job.metadata.get_or_insert_default().owner_references = vec![owner.clone()]);
    assert_eq!(names(&again(&jobs[0], &jobs)), ["day-1-r1"]);
}

#[test]
fn a_retry_that_failed_is_what_runs_again() {
    let mut jobs = night();
    jobs.push(retry_of(job("extract-r1", 10, None), "extract"));
    let refused = again(&jobs[0], &jobs).expect_err("it runs");
    assert_eq!(refused, "its retry extract-r1 is Running, and only a failed Job can be retried");
    jobs[5] = retry_of(job("extract-r1", 10, BROKE), "extract");
    jobs.push(retry_of(after(job("transform-r1", 10, FELL), "extract", "Failed", "uid-extract-r1"), "transform"));
    for asked in [&jobs[0], &jobs[5]] {
        assert_eq!(names(&again(asked, &jobs)), ["extract-r2", "transform-r2"], "{}", asked.name());
    }
}

#[test]
fn what_cannot_run_again_says_why() {
    let jobs = night();
    let refused = |job: &Job| again(job, &jobs).expect_err("refused");
    assert_eq!(refused(&jobs[3]), "it is Complete, and only a failed Job can be retried");
    assert_eq!(
        refused(&jobs[1]),
        "it failed because its dependency extract failed; retry extract, which also retries this Job"
    );
    assert_eq!(names(&again(&jobs[4], &jobs)), ["other-r1"], "the Job that it waited for is gone");
}

#[test]
fn a_name_means_the_latest_retry_of_this_run() {
    let (first, retry) = (job("a", 10, BROKE), |made, ended| retry_of(job("a-r1", made, ended), "a"));
    let meant = |first: Option<&Job>, retries: Vec<&Job>, asked| {
        latest(first, retries, Some(at(asked))).map(|job| job.name().to_string())
    };
    assert_eq!(meant(Some(&first), vec![&retry(20, None)], 0).as_deref(), Some("a-r1"));
    assert_eq!(meant(Some(&first), vec![&retry(5, None)], 0).as_deref(), Some("a"), "the name was reused since");
    assert_eq!(meant(None, vec![&retry(20, None)], 99).as_deref(), Some("a-r1"));
    assert_eq!(meant(None, vec![&retry(20, BROKE)], 99), None, "it had ended long before");
    let (ninth, tenth) = (retry_of(job("a-r9", 20, BROKE), "a"), retry_of(job("a-r10", 20, BROKE), "a"));
    assert_eq!(meant(Some(&first), vec![&tenth, &ninth], 0).as_deref(), Some("a-r10"));
}

#[test]
fn long_names_are_cut_and_stay_apart() {
    let long = |end: &str| job(&format!("{}{end}", "x".repeat(61)), 0, BROKE);
    let (a, b) = (name(&long("a"), 12), name(&long("b"), 12));
    assert_eq!((a.len(), a.ends_with("-r12"), a == b), (63, true, false));
    let mut indexed = long("");
    let spec = indexed.spec.get_or_insert_default();
    (spec.completion_mode, spec.completions) = (Some("Indexed".into()), Some(1000));
    assert_eq!(name(&indexed, 1).len(), 59);
}

#[test]
fn a_gang_of_all_completions_starts_over() {
    for (min_count, kept) in [(5, 0), (2, 3)] {
        let mut failed = job("train", 0, BROKE);
        failed.status.get_or_insert_default().succeeded = 3;
        let scheduling = failed.spec.get_or_insert_default().scheduling.get_or_insert_default();
        scheduling.scheduling_policy.get_or_insert_default().gang.get_or_insert_default().min_count = Some(min_count);
        let retries = again(&failed, std::slice::from_ref(&failed)).expect("it has failed");
        assert_eq!(retries[0].status.as_ref().map(|status| status.succeeded), Some(kept), "minCount {min_count}");
    }
}
