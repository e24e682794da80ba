use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use proto::batch_v1::{JobDependency, JobDependencyStatus, JobFailure, JobOutput};
use proto::core_v1::{Container, PodSpec, PodTemplateSpec};
use proto::meta_v1::OwnerReference;

use super::*;
use crate::kind::Kind;

fn at(seconds: i64) -> Instant {
    Instant::from_timestamp(seconds, 0).unwrap()
}

/// As the server stores it.
fn job(name: &str, argument: &str) -> Job {
    let container = Container { name: "main".into(), args: vec![argument.into()], ..Default::default() };
    let template = PodTemplateSpec {
        metadata: Some(ObjectMeta { labels: [("team".into(), "data".into())].into(), ..Default::default() }),
        spec: Some(PodSpec { containers: vec![container], ..Default::default() }),
    };
    let mut job = Job {
        metadata: Some(ObjectMeta { name: name.into(), uid: format!("uid-of-{name}"), ..Default::default() }),
        spec: Some(JobSpec { template: Some(template), ..Default::default() }),
        status: None,
    };
    job.prepare_create();
    job.set_defaults();
    job
}

fn ended(mut job: Job, kind: &str, reason: &str) -> Job {
    job.status.get_or_insert_default().conditions.push(condition::job(kind, true, reason, "", at(100)));
    job
}

fn joined(job: &Job) -> JobRecord {
    let (mut record, template) = split(job, at(200), TEMPLATE_MAX);
    if let Some(template) = template {
        join(record.job.as_mut().unwrap(), Job::decode(&template[..]).unwrap());
    }
    record
}

fn every_other(count: i32) -> String {
    (0..count).map(|index| (index * 2).to_string()).collect::<Vec<_>>().join(",")
}

#[test]
fn the_result_and_the_end_time_follow_the_last_condition() {
    let of = |job: &Job, now| {
        let record = split(job, at(now), TEMPLATE_MAX).0;
        assert_eq!(result(record.job.as_ref().unwrap()), Some(record.result.as_str()));
        (record.result, time::opt(&record.end_time).unwrap().timestamp())
    };
    let running = job("a", "");
    assert_eq!(of(&ended(running.clone(), "Complete", ""), 200), (COMPLETE.into(), 100));
    assert_eq!(of(&ended(running.clone(), "Failed", "DeadlineExceeded"), 200), (FAILED.into(), 100));
    assert_eq!(of(&ended(running.clone(), "Failed", "Cancelled"), 200), (CANCELLED.into(), 100));
    assert_eq!(of(&ended(running.clone(), "Complete", ""), 50), (COMPLETE.into(), 50), "never in the future");
    assert_eq!(of(&running, 200), (CANCELLED.into(), 200));
}

#[test]
fn jobs_that_differ_only_in_what_is_theirs_share_a_template() {
    let template = |name: &str, argument: &str| {
        let mut job = job(name, argument);
        job.metadata.get_or_insert_default().annotations.insert(cron_run::SCHEDULED_TIMESTAMP.into(), name.into());
        job.spec.as_mut().unwrap().depends_on.push(JobDependency { name: format!("{name}-in"), ..Default::default() });
        split(&job, at(0), TEMPLATE_MAX).1.unwrap()
    };
    assert_eq!(template("a", "x"), template("b", "x"));
    assert_ne!(template("a", "x"), template("a", "y"));
}

#[test]
fn the_annotations_that_relate_attempts_stay_in_the_record_beside_many_others() {
    let mut retry = ended(job("a-r1", ""), "Failed", "");
    let own = [crate::retry::FIRST_ATTEMPT, crate::retry::NAME_REUSED];
    let keys = (0..200).map(|number| format!("a{number}")).chain(own.map(str::to_owned));
    retry.metadata.get_or_insert_default().annotations = keys.map(|key| (key, "value".into())).collect();
    let recorded = split(&retry, at(200), TEMPLATE_MAX).0.job.unwrap();
    assert_eq!(own.map(|key| recorded.annotation(key)), [Some("value"); 2]);
    assert_eq!(recorded.annotation("a99"), None);
}

#[test]
fn a_large_template_is_cut_and_cannot_be_retried() {
    let record = joined(&ended(job("a", &"x".repeat(900_000)), "Failed", ""));
    assert_eq!(record.cut, [CUT_TEMPLATE]);
    assert!(record.encoded_len() < 400, "{}", record.encoded_len());
    assert!(for_retry(record).unwrap_err().contains("too large"));
}

#[test]
fn a_retry_repeats_only_the_indexes_that_were_cut() {
    let mut job = ended(job("a", ""), "Failed", "FailedIndexes");
    let status = job.status.as_mut().unwrap();
    (status.succeeded, status.completed_indexes) = (100_000, every_other(100_000));
    let record = joined(&job);
    assert!(loses_progress(&record));
    let status = for_retry(record).unwrap().status.unwrap();
    assert!(status.succeeded > 500);
    assert_eq!(status.completed_indexes, every_other(status.succeeded));
}

#[test]
fn a_retry_starts_over_if_outputs_were_cut() {
    let mut job = ended(job("a", ""), "Failed", "");
    let status = job.status.as_mut().unwrap();
    (status.succeeded, status.completed_indexes) = (10, "0-9".into());
    status.outputs = (0..10).map(|index| JobOutput { index: Some(index), text: "x".repeat(1000) }).collect();
    let status = for_retry(joined(&job)).unwrap().status.unwrap();
    assert_eq!((status.succeeded, status.completed_indexes.as_str(), status.outputs.len()), (0, "", 0));
}

/// Lengths on both sides of every bound, in characters of two bytes.
fn text() -> impl Strategy<Value = String> {
    prop::sample::select(vec![0, 5, 400, 600, 3000, 70_000]).prop_map(|length| "ä".repeat(length))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_record_is_bounded_and_names_all_that_it_loses(
        texts in prop::collection::vec(text(), 8),
        counts in prop::collection::vec(prop::sample::select(vec![0usize, 1, 3, 12]), 6),
        failed in prop::sample::select(vec![0, 10, 3000]),
    ) {
        let mut job = ended(job("a", &texts[0]), "Failed", "");
        let meta = job.metadata.get_or_insert_default();
        meta.annotations = (0..counts[0]).map(|key| (key.to_string(), texts[1].clone())).collect();
        meta.owner_references = vec![OwnerReference { name: texts[2].clone(), ..Default::default() }; counts[1]];
        let on = JobDependency { name: "x".repeat(200), ..Default::default() };
        job.spec.as_mut().unwrap().depends_on = vec![on; counts[2]];
        let status = job.status.as_mut().unwrap();
        status.conditions[0].message = texts[3].clone();
        status.failures = vec![JobFailure { message: texts[4].clone(), ..Default::default() }; counts[3]];
        status.outputs = vec![JobOutput { index: None, text: texts[5].clone() }; counts[4]];
        status.dependencies = vec![JobDependencyStatus { indexes: texts[6].clone(), ..Default::default() }; counts[5]];
        status.created_by = texts[7].clone();
        (status.completed_indexes, status.failed_indexes) = (every_other(failed), Some(every_other(failed)));

        prop_assert!(split(&job, at(200), TEMPLATE_MAX).0.encoded_len() <= RECORD_MAX);
        let record = joined(&job);
        let kept = record.job.as_ref().unwrap();
        let (before, after) = (job.status.as_ref().unwrap(), kept.status.as_ref().unwrap());
        let differences = [
            ("metadata.annotations", kept.meta().annotations != job.meta().annotations),
            ("metadata.ownerReferences", kept.meta().owner_references != job.meta().owner_references),
            ("spec.dependsOn", dependency::of(kept) != dependency::of(&job)),
            (CUT_TEMPLATE, kept.spec != job.spec || kept.meta().labels != job.meta().labels),
            ("status.conditions", after.conditions[0].message != before.conditions[0].message),
            ("status.failures", after.failures != before.failures),
            (CUT_OUTPUTS, after.outputs != before.outputs),
            ("status.dependencies", after.dependencies != before.dependencies),
            (CUT_COMPLETED, after.completed_indexes != before.completed_indexes),
            ("status.failedIndexes", after.failed_indexes != before.failed_indexes),
        ];
        for (path, differs) in differences {
            prop_assert_eq!(record.cut.iter().any(|cut| cut == path), differs, "{}", path);
        }
    }
}

#[test]
fn scattered_skipped_indexes_return_from_the_overflow() {
    let mut job = ended(job("sweep", ""), "Complete", "IndexesSkipped");
    let skipped = Vec::from_iter((0..1000).map(|index| (2 * index).to_string())).join(",");
    job.status.as_mut().unwrap().skipped_indexes.clone_from(&skipped);
    let mut record = split(&job, at(200), TEMPLATE_MAX).0;
    let mut template = Vec::new();
    overflow::append(&job, &mut record, &mut template, overflow::BYTES_MAX, |_| "hash".to_owned());
    overflow::restore(&mut record, Job::decode(&template[..]).unwrap().status.unwrap());
    assert_eq!(record.cut, [""; 0]);
    assert_eq!(record.job.unwrap().status.unwrap().skipped_indexes, skipped);
}
