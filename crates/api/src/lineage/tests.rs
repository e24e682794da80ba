//! The rule, on Jobs, on their history records and on the records of CronJobs.

use proto::batch_v1::{CronJob, CronJobStatus, JobOutput, JobSpec, JobStatus};
use proto::meta_v1::ObjectMeta;

use super::*;
use crate::dependency::COMPLETE;
use crate::time::Instant;
use crate::{condition, cron_records, job_summary};

fn at(second: i64) -> Instant {
    Instant::from_timestamp(1_800_000_000 + second, 0).unwrap()
}

/// It ends as Complete, or else fails for that reason.
fn job(name: &str, second: i64, end: &str) -> Job {
    let kind = if end == COMPLETE { COMPLETE } else { FAILED };
    let (uid, conditions) = (format!("{name}@{second}"), vec![condition::job(kind, true, end, "", at(second))]);
    let retry_of = name.split_once("-r").map(|(first, _)| first.to_owned()).unwrap_or_default();
    Job {
        metadata: Some(ObjectMeta { name: name.into(), namespace: "team".into(), uid, ..Default::default() }),
        spec: Some(JobSpec::default()),
        status: Some(JobStatus { conditions, retry_of, ..Default::default() }),
    }
}

fn ok(name: &str, second: i64) -> Job {
    job(name, second, COMPLETE)
}

fn status(job: &mut Job) -> &mut JobStatus {
    job.status.as_mut().unwrap()
}

/// Adds a dependency that `parent` has met, as the Job controller records it.
fn after(mut job: Job, condition: &str, parent: &Job) -> Job {
    let name = retry::known_as(parent).to_owned();
    let cron_job = name.split_once('-').map(|(cron_job, _)| cron_job.to_owned()).unwrap_or_default();
    let on = JobDependency { name: name.clone(), cron_job, condition: condition.into(), ..Default::default() };
    let (uid, indexes) = (parent.uid().to_owned(), if condition == INDEX_COMPLETE { "0" } else { "" }.to_owned());
    let mut known = JobDependencyStatus { name, uid, indexes, state: STATE_MET.into(), ..Default::default() };
    record(&mut known, None, &on, Some(parent));
    job.spec.as_mut().unwrap().depends_on.push(on);
    status(&mut job).dependencies.push(known);
    job
}

fn resuming(mut retry: Job, earlier: &Job) -> Job {
    status(&mut retry).lineage = kept(earlier);
    retry
}

/// "REASON JOB-TO-RERUN" for the last of the Jobs. Their history records must give the same.
#[track_caller]
fn judged(jobs: &[&Job]) -> String {
    let name = retry::known_as(jobs.last().unwrap());
    let records: Vec<Job> = jobs.iter().map(|job| job_record::split(job, at(99), 0).0.job.unwrap()).collect();
    let outdated = among_jobs("team", jobs.iter().copied()).outdated(name, "");
    assert_eq!(among_jobs("team", &records).outdated(name, ""), outdated);
    outdated.map(|it| format!("{} {}", it.reason, it.rerun_job)).unwrap_or_default()
}

#[test]
fn only_a_later_success_replaces_an_input_and_that_passes_downstream() {
    let a = ok("a", 1);
    let b = after(ok("b", 2), COMPLETE, &a);
    let c = after(ok("c", 3), COMPLETE, &b);
    assert_eq!(judged(&[&a, &b, &c]), "");
    assert_eq!(judged(&[&b, &c]), "", "nothing is known of a");
    for end in ["Cancelled", "BackoffLimitExceeded"] {
        assert_eq!(judged(&[&a, &job("a-r1", 4, end), &b]), "");
    }
    for new in [ok("a-r1", 4), ok("a", 4)] {
        assert_eq!(judged(&[&a, &new, &b]), "InputReplaced b");
        assert_eq!(judged(&[&new, &job("a-r2", 5, "Error"), &b, &c]), "InputOutdated b");
        let renewed = after(ok("b-r1", 5), COMPLETE, &new);
        assert_eq!(judged(&[&a, &new, &b, &renewed]), "");
        assert_eq!(judged(&[&a, &new, &b, &renewed, &c]), "InputReplaced c");
    }
    let new = ok("a", 4);
    let command = among_jobs("team", [&new, &b, &c]).outdated("c", "").unwrap().command;
    assert_eq!(command, "raftsman job retry b -n team --uid b@2 --rerun");
}

#[test]
fn the_retry_of_an_earlier_job_of_the_name_replaces_no_input() {
    let a = ok("a", 1);
    let b = after(ok("b", 2), COMPLETE, &a);
    let mut earlier = ok("a-r1", 3);
    retry::mark_name_reused(&mut earlier);
    assert_eq!(judged(&[&a, &earlier, &b]), "");
}

#[test]
fn a_handler_is_current_after_a_failed_rerun_but_not_after_a_cancelled_one() {
    let (old, new) = (ok("a", 1), ok("a", 3));
    let (b, failed) = (after(ok("b", 2), COMPLETE, &old), job("b-r1", 4, "Error"));
    assert_eq!(judged(&[&new, &b, &failed, &after(ok("c", 5), FINISHED, &failed)]), "");
    let cancelled = job("b-r1", 4, "Cancelled");
    assert_eq!(judged(&[&old, &b, &cancelled, &after(ok("c", 5), FINISHED, &cancelled)]), "InputReplaced c");
}

#[test]
fn a_retry_answers_for_the_work_that_it_keeps() {
    let (old, new) = (ok("a", 1), ok("a", 3));
    let first = after(job("b", 2, "Error"), COMPLETE, &old);
    assert_eq!(judged(&[&old, &resuming(after(ok("b-r1", 4), COMPLETE, &old), &first)]), "");
    let second = resuming(after(job("b-r1", 4, "Error"), COMPLETE, &new), &first);
    assert_eq!(judged(&[&new, &resuming(after(ok("b-r2", 5), COMPLETE, &new), &second)]), "KeptWork b-r2");
}

#[test]
fn a_resumed_array_keeps_its_indexes_but_is_a_new_result_as_a_whole() {
    let first = job("a", 1, "Error");
    let resumed = resuming(ok("a-r2", 4), &resuming(job("a-r1", 3, "Error"), &first));
    let reader = |condition| after(ok("b", 2), condition, &first);
    assert_eq!(judged(&[&resumed, &reader(INDEX_COMPLETE)]), "");
    assert_eq!(judged(&[&ok("a-r1", 3), &reader(INDEX_COMPLETE)]), "InputReplaced b");
    assert_eq!(judged(&[&resumed, &reader(FINISHED)]), "InputReplaced b");
    assert_eq!(judged(&[&resumed, &reader(FAILED)]), "");
    assert_eq!(judged(&[&ok("a", 0), &first, &reader(FINISHED)]), "", "it has read the later attempt");
}

#[test]
fn data_without_versions_is_outdated_only_if_the_times_prove_it() {
    let deleted = |result| job_summary::stand_in("a", result, "Deleted", Default::default());
    let b = after(ok("b", 2), COMPLETE, &deleted(COMPLETE));
    assert_eq!(judged(&[&ok("a", 2), &b]), "");
    assert_eq!(judged(&[&ok("a", 3), &b]), "InputReplaced b");
    assert_eq!(judged(&[&ok("a", 2), &after(ok("b", 2), FINISHED, &deleted(FAILED))]), "InputReplaced b");
    let mut by_index = after(ok("b", 2), INDEX_COMPLETE, &job("a", 1, "Error"));
    status(&mut by_index).dependencies[0].version.clear();
    assert_eq!(judged(&[&ok("a-r1", 3), &by_index]), "");
}

#[test]
fn a_record_keeps_inputs_whose_outputs_do_not_fit() {
    let mut b = (0..100).fold(ok("b", 2), |b, number| after(b, COMPLETE, &ok(&format!("a{number}"), 1)));
    status(&mut b).dependencies[0].outputs = vec![JobOutput { index: None, text: "x".repeat(5000) }];
    assert_eq!(judged(&[&ok("a99", 3), &b]), "InputReplaced b");
}

#[test]
fn the_records_of_cron_jobs_suffice() {
    let cron_job = |name: &str, job: &Job| {
        let mut status = CronJobStatus::default();
        cron_records::remember(&mut status.runs, job);
        CronJob { metadata: ok(name, 0).metadata, spec: None, status: Some(status) }
    };
    let (first, second) = (ok("a-30000000", 1), ok("a-30000000", 2));
    let recalled = cron_records::recall(&cron_job("a", &first), first.name()).unwrap();
    let b = cron_job("b", &after(ok("b-30000000", 2), COMPLETE, &recalled));
    let command = |a: &CronJob| Some(among_records("team", [a, &b]).outdated("b-30000000", "b")?.command);
    assert_eq!(command(&cron_job("a", &first)), None);
    let mut without_lineage = cron_job("a", &first);
    without_lineage.status.as_mut().unwrap().runs[0].lineage = None;
    assert_eq!(command(&without_lineage), None);
    let backfill = "raftsman cron backfill b -n team --from 2027-01-15T08:00:00Z --to 2027-01-15T08:00:00Z --rerun";
    assert_eq!(command(&cron_job("a", &second)).unwrap(), backfill);

    let mut runs = vec![b.status.as_ref().unwrap().runs[0].clone(); 10_000];
    trim(&mut runs);
    assert!(runs[0].lineage.is_none() && runs[9_000].lineage.is_some());
}

#[test]
fn long_chains_and_cycles_end() {
    let mut jobs = vec![ok("j0", 1)];
    for number in 1..5_000 {
        jobs.push(after(ok(&format!("j{number}"), 1), COMPLETE, &jobs[number - 1]));
    }
    jobs.push(after(ok("j0", 2), COMPLETE, &jobs[4_999]));
    assert_eq!(among_jobs("team", &jobs).outdated("j4999", "").unwrap().rerun_job, "j1");
}
