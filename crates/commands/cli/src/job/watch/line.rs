//! The JSON lines of `job watch --stdin`.

use api::indexes::{FAILURES, IGNORED_FAILURES, INDEX};
use api::job_state::{INTERRUPTED, JobState};
use api::meta::Object;
use api::time::Instant;
use api::why::explanation::{self, Evidence};
use api::{job_record, why};
use exit_code::output::advice;
use proto::batch_v1::{Job, JobFailure};
use proto::core_v1::Pod;
use serde_json::{Value, json};

use crate::job::obstacles;

const NOT_FOUND: &str = "NotFound";

/// A line without `failures`. `job` is `None` if neither the Job nor a record of it exists.
pub fn state(request: &str, (name, uid): (&str, &str), job: Option<&Job>, now: Instant) -> Value {
    let (status, why) = (job.and_then(|job| job.status.as_ref()), job.map(|job| why::of(job, now)));
    let why = why.as_ref();
    let waits = why.filter(|why| matches!(why.state, JobState::Waiting | JobState::Suspended | JobState::Terminating));
    json!({
        "type": "job",
        "request": request,
        "name": name,
        "uid": uid,
        "labels": job.map(|job| job.meta().labels.clone()).unwrap_or_default(),
        "state": why.map_or(NOT_FOUND, |why| why.state.word()),
        "end": job.map_or(Some(NOT_FOUND), job_record::result),
        "completions": job.and_then(|job| job.spec.as_ref()?.completions),
        "uploads": job.map(api::job_changes::uploads).unwrap_or_default(),
        "running": why.map_or(0, |why| why.running),
        "completedIndexes": status.map_or("", |status| &status.completed_indexes),
        "failedIndexes": status.map_or("", |status| status.failed_indexes()),
        "reason": why.map_or(NOT_FOUND, |why| &why.reason),
        "message": why.map_or("the Job does not exist, and the history has no record of it", |why| &why.line),
        "nextStep": advice(why.map_or("", |why| &why.next_step)),
        "waiting": waits.map_or("", |why| &why.line),
        "obstacle": job.and_then(why::obstacle::notice).as_ref().map(obstacles::describe).unwrap_or_default(),
    })
}

/// Why the last attempt of a failed index failed. `None` if its Pod is gone and the Job has several causes.
pub fn cause(job: &Job, index: i32, pods: &[Pod]) -> Option<JobFailure> {
    let groups = decisive(job);
    let named = groups.iter().copied().find(|group| group.last_index == Some(index)).cloned();
    // If the last Pod was evicted or deleted, only earlier attempts are left. Their cause has decided nothing.
    let is_decisive =
        |own: &JobFailure| groups.iter().any(|it| [&*own.reason, why::reason::OTHER].contains(&&*it.reason));
    let cause = named.or_else(|| of_last_pod(job, index, pods).filter(is_decisive)).or_else(|| {
        let [only] = groups[..] else { return None };
        let message = if only.messages_differ { String::new() } else { only.message.clone() };
        Some(JobFailure { message, last_pod: String::new(), last_node: String::new(), ..only.clone() })
    })?;
    Some(JobFailure { pods: 1, last_index: Some(index), messages_differ: false, ..cause })
}

/// An entry of `failures`.
pub fn failure(job: &Job, index: i32, pods: &[Pod], now: Instant) -> Value {
    let failure = cause(job, index, pods).unwrap_or_else(|| {
        let causes = Vec::from_iter(decisive(job).into_iter().map(why::describe)).join("; ");
        let message = format!("its Pod cannot be read; the Job's tasks failed with: {causes}");
        JobFailure { reason: "Unknown".to_owned(), message, last_index: Some(index), ..JobFailure::default() }
    });
    let group = explanation::of(job, now, vec![Evidence { failure, logs: Vec::new() }]).failures.pop();
    let (cause, step) = group.map(|group| (group.failure.unwrap_or_default(), group.next_step)).unwrap_or_default();
    json!({
        "index": index,
        "pod": cause.last_pod,
        "reason": cause.reason,
        "exitCode": cause.exit_code,
        "message": why::describe(&cause),
        "nextStep": advice(&step),
    })
}

fn of_last_pod(job: &Job, index: i32, pods: &[Pod]) -> Option<JobFailure> {
    let number = |pod: &Pod, key: &str| pod.annotation(key)?.parse::<i32>().ok();
    let attempts = pods.iter().filter(|pod| number(pod, INDEX) == Some(index));
    let pod = attempts.max_by_key(|pod| (number(pod, FAILURES), number(pod, IGNORED_FAILURES), pod.created_at()))?;
    let (limits, spec) = (job.spec.as_ref()?, pod.spec.as_ref()?);
    let can_be_last = limits.pod_failure_policy.is_some() || number(pod, FAILURES) >= limits.backoff_limit_per_index;
    let cause = why::pod::failure(spec, pod.status.as_ref()?, pod.annotation(INTERRUPTED).is_some())?.cause;
    let cause = why::failure::attribute_to_oom_kill(job, job.status.as_ref()?, cause);
    can_be_last.then(|| JobFailure { last_pod: pod.name().to_owned(), last_node: spec.node_name.clone(), ..cause })
}

fn decisive(job: &Job) -> Vec<&JobFailure> {
    job.status.iter().flat_map(|status| &status.failures).filter(|group| group.decisive_pods > 0).collect()
}
