//! Which Jobs a retry makes, and which Job a name means.

use proto::batch_v1::{JobDependency, JobDependencyStatus, JobSpec};

use super::names::name;
use super::*;
use crate::condition;
use crate::dependency::{FAILED, FINISHED, INDEX_COMPLETE};
use crate::meta;
use crate::time::to_time;

fn plan(start: &Job, jobs: &[Job], rerun: bool) -> Plan {
    plan_in(start, jobs, &Scope { rerun, ..Scope::default() })
}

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

fn again(named: &Job, jobs: &[Job]) -> Result<Vec<Job>, String> {
    Ok(plan(start(named, jobs, false).map_err(|error| error.to_string())?, jobs, false).retries)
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
    assert_eq!(
        refused,
        "its retry extract-r1 is Running, and only a failed Job can be retried; wait until it has finished, or cancel it"
    );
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
    assert_eq!(refused(&jobs[3]), "it is Complete, and only a failed Job can be retried; use --rerun to repeat it");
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
fn a_reused_name_never_means_an_earlier_retry_again() {
    let newer = job("a", 10, BROKE);
    let mut earlier = retry_of(job("a-r1", 10, BROKE), "a");
    mark_name_reused(&mut earlier);
    assert_eq!(latest(Some(&newer), vec![&earlier], None), Some(&newer), "both were created in one second");
    assert_eq!(latest(None, vec![&earlier], None), None);

    let dependent = after(job("b", 10, BROKE), "a", "Failed", earlier.uid());
    assert_eq!(crate::upstream::resolve(&dependent, "a", [&newer, &earlier], []), Some(&earlier));

    assert!(order(&earlier) < order(&newer));

    let mut second = retry_of(job("a-r2", 10, BROKE), "a");
    mark_name_reused(&mut second);
    let jobs = [earlier.clone(), second.clone(), newer];
    assert_eq!(start(&earlier, &jobs, false), Err(Error::NameReused("a".into())));
    assert_eq!(start(&earlier, &jobs[..2], false), Ok(&second));
    let planned = plan(&second, &jobs[..2], false);
    assert_eq!(planned.retries[0].annotation(NAME_REUSED), None);
    assert!(planned.warnings[0].contains("a newer Job a was deleted"));
}

#[test]
fn a_retry_knows_which_job_of_its_name_it_continues() {
    let earlier = job("a", 0, BROKE);
    let mut newer = job("a", 10, BROKE);
    newer.metadata.get_or_insert_default().uid = "newer".into();
    let first = retry(&earlier, "a-r1".into(), Vec::new(), false);
    let second = retry(&first, "a-r2".into(), Vec::new(), false);
    assert!(are_unrelated(&second, &newer));
    assert!(!are_unrelated(&second, &earlier) && !are_unrelated(&second, &first));
    assert!(!are_unrelated(&retry_of(job("a-r3", 20, None), "a"), &newer), "an older server created it");
}

#[test]
fn a_deleted_job_does_not_repeat_the_work_of_a_retry_that_has_lost_the_name() {
    let mut running = retry_of(job("a-r1", 10, None), "a");
    mark_name_reused(&mut running);
    let mut jobs = vec![running];
    assert_eq!(add_deleted(&job("a", 0, BROKE), &mut jobs), Err(Error::NameReused("a-r1".into())));
    assert_eq!(add_deleted(&job("a", 10, BROKE), &mut jobs), Ok(()), "the Job that took the name");
}

/// Two failed Jobs that have had the name `a` within one second, each with a retry.
fn namesakes() -> [[Job; 2]; 2] {
    [("earlier", "a-r1"), ("newer", "a-r2")].map(|(uid, name)| {
        let mut first = job("a", 0, BROKE);
        first.metadata.get_or_insert_default().uid = uid.into();
        let mut second = retry(&first, name.into(), Vec::new(), false);
        let metadata = second.metadata.get_or_insert_default();
        metadata.uid = name.into();
        metadata.creation_timestamp = first.meta().creation_timestamp;
        [first, second]
    })
}

#[test]
fn a_deleted_job_is_not_retried_through_another_jobs_retry_or_beside_its_own() {
    let [[earlier, mut own], [newer, other]] = namesakes();
    assert_eq!(add_deleted(&earlier, &mut vec![other]), Err(Error::NameReused("a-r2".into())));
    assert_eq!(add_deleted(&own, &mut vec![newer.clone()]), Err(Error::NameReused("a".into())));
    mark_name_reused(&mut own);
    let refused = add_deleted(&earlier, &mut vec![own.clone()]);
    assert!(matches!(&refused, Err(Error::Unfinished(subject, _)) if subject == "its retry a-r1"), "{refused:?}");
    assert_eq!(add_deleted(&newer, &mut vec![own]), Ok(()));
}

#[test]
fn a_retry_that_is_created_after_a_new_job_of_its_name_is_marked() {
    let [[earlier, mut own], [newer, _]] = namesakes();
    mark_if_taken(&mut own, &earlier);
    assert!(!is_name_reused(&own));
    mark_if_taken(&mut own, &newer);
    assert!(is_name_reused(&own));
}

#[test]
fn a_template_that_was_copied_from_a_retry_relates_no_run_to_that_retry() {
    let [[earlier, mut own], [_, other]] = namesakes();
    let job_template = proto::batch_v1::JobTemplateSpec { metadata: other.metadata, spec: other.spec };
    let spec = proto::batch_v1::CronJobSpec { job_template: Some(job_template), ..Default::default() };
    let cron_job = proto::batch_v1::CronJob { spec: Some(spec), ..Default::default() };
    template::renew(&mut own, &cron_job);
    assert!(are_related(&own, &earlier));
    assert_eq!(crate::cron_run::unnamed(&cron_job).annotation(FIRST_ATTEMPT), None);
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

#[test]
fn followers_keep_their_results_only_if_their_inputs_stay() {
    use proto::core_v1::{FilesVolumeSource, Volume, VolumeSource};
    for (min_count, expected) in [(5, ["", ""]), (2, ["uid-extract", "uid-transform"])] {
        let mut jobs = night()[..2].to_vec();
        jobs.iter_mut().for_each(|job| job.status.get_or_insert_default().results_id = job.uid().to_owned());
        let spec = jobs[0].spec.get_or_insert_default();
        let files = Some(FilesVolumeSource { collect: vec!["out".into()], ..Default::default() });
        let volume = Volume { volume_source: Some(VolumeSource { files, ..Default::default() }), ..Default::default() };
        spec.template.get_or_insert_default().spec.get_or_insert_default().volumes.push(volume);
        let policy = spec.scheduling.get_or_insert_default().scheduling_policy.get_or_insert_default();
        policy.gang.get_or_insert_default().min_count = Some(min_count);
        let retries = again(&jobs[0], &jobs).expect("it has failed");
        assert_eq!(
            Vec::from_iter(retries.iter().map(|job| crate::files::results_id(job).unwrap_or_default())),
            expected
        );
    }
}

fn with_dependency(mut job: Job, change: impl Fn(&mut JobDependency)) -> Job {
    change(&mut job.spec.get_or_insert_default().depends_on[0]);
    job
}

const DONE: Option<(&str, &str)> = Some(("Complete", ""));

#[test]
fn a_follower_that_recorded_no_uid_is_found_by_name() {
    let by_index = |name, made| {
        with_dependency(after(job(name, made, FELL), "extract", "Waiting", ""), |on| {
            on.condition = INDEX_COMPLETE.into()
        })
    };
    let mut cut = after(job("cut", 10, FELL), "extract", "", "");
    cut.status.get_or_insert_default().dependencies.clear();
    let elsewhere = after(by_index("elsewhere", 10), "other", "Failed", "uid-other");
    let jobs = [job("extract", 10, BROKE), by_index("load", 10), by_index("of-yesterday", 0), cut, elsewhere];
    assert_eq!(names(&again(&jobs[0], &jobs)), ["extract-r1", "cut-r1", "load-r1"]);
    assert!(again(&jobs[1], &jobs).unwrap_err().contains("retry extract"));
}

#[test]
fn all_jobs_of_a_scheduled_time_are_one_run() {
    let blocked = |name, uid| {
        with_dependency(after(job(name, 0, FELL), "extract-60", "Failed", uid), |on| on.cron_job = "extract".into())
    };
    let jobs = [job("extract-60", 99, BROKE), blocked("missed-60", ""), blocked("replaced-60", "uid-deleted")];
    assert_eq!(names(&again(&jobs[0], &jobs)), ["extract-60-r1", "missed-60-r1", "replaced-60-r1"]);
}

#[test]
fn a_rerun_repeats_all_that_follows_without_its_results() {
    let mut extract = after(job("extract", 0, DONE), "prepare", "Met", "uid-gone");
    let status = extract.status.get_or_insert_default();
    (status.succeeded, status.changes) = (5, vec!["memory=8Gi".into()]);
    let skipped = after(job("alarm", 0, FELL), "extract", "Failed", "uid-extract");
    let jobs = [extract, with_dependency(skipped, |on| on.condition = FAILED.into()), job("other", 0, DONE)];
    let deleted = [after(job("load", 0, DONE), "extract", "Met", ""), after(job("x", 0, DONE), "other", "Met", "")];
    assert_eq!(deleted_followers(&jobs[0], &jobs, &deleted, false), [] as [&Job; 0]);
    assert_eq!(deleted_followers(&jobs[0], &jobs, &deleted, true), [&deleted[0]]);
    let jobs = [&jobs[..], &deleted[..1]].concat();
    let retries = plan(start(&jobs[0], &jobs, true).unwrap(), &jobs, true).retries;
    let shown = |job: &Job| {
        let status = job.status.as_ref().unwrap();
        format!("{} {} {} {:?}", job.name(), status.succeeded, status.dependencies.len(), status.changes)
    };
    let expected = [r#"extract-r1 0 1 ["memory=8Gi"]"#, "alarm-r1 0 0 []", "load-r1 0 0 []"];
    assert_eq!(retries.iter().map(shown).collect::<Vec<_>>(), expected);
}

#[test]
fn what_a_retry_does_not_repair_is_named() {
    let doomed = after(job("load", 0, None), "extract", "Partial", "uid-extract");
    let mut doomed = with_dependency(doomed, |on| on.condition = INDEX_COMPLETE.into());
    doomed.status.get_or_insert_default().failed_indexes = Some("0".into());
    let report = after(after(job("report", 0, FELL), "extract", "Failed", "uid-extract"), "gone", "Waiting", "");
    let jobs = [job("extract", 0, BROKE), doomed, report];
    let warnings = plan(&jobs[0], &jobs, false).warnings;
    assert!(warnings[0].starts_with("load has not finished, but will fail because of extract"), "{warnings:?}");
    assert!(warnings[1].starts_with("the retry of report waits for the Job gone"), "{warnings:?}");
}
