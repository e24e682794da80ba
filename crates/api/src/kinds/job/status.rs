//! What a Job's status may say, and how it may change. The controller obeys these rules; they stand against others that
//! write a Job's status (`managedBy`) and against faults of ours.

use std::collections::BTreeSet;

use chrono::SubsecRound;
use proto::batch_v1::{Job, JobQueueStatus, JobStatus};
use proto::meta_v1::Time;

use super::demand::{INTERRUPTION_NODES_MAX, INTERRUPTIONS_MAX};
use super::state::JobState;
use crate::condition::{is_false, is_true};
use crate::field::{Error, Errors, Omitted, Path};
use crate::indexes::{Indexes, is_indexed};
use crate::quantity::Quantity;
use crate::time::{self, Instant};
use crate::validate::{IMMUTABLE, non_negative};

const TEXT_MAX: usize = 1024;
const HOLD_NODES_MAX: usize = 64;

/// The new status of a Job. Most rules hold only for what changes, so that a Job that breaks one by a changed spec can
/// still be written.
pub(super) fn status(new: &Job, old: &Job, errors: &mut Errors) {
    let (after, before) = (new.status.clone().unwrap_or_default(), old.status.clone().unwrap_or_default());
    counters(&after, errors);
    conditions(&after, &before, errors);
    times(new, &after, &before, errors);
    if JobState::of(new).is_finished() {
        finished(new, &after, &before, JobState::of(old).is_finished(), errors);
    }
    more_ready_than_active(&after, &before, errors);
    indexes(new, &after, &before, errors);
    never_back(new, &after, &before, errors);
    causes(&after, errors);
    crate::avoidance::validate_status(&after, errors);
    super::memory::validate_status(&after, errors);
    queue(&after, errors);
}

/// Bounds `status.queue`, from which the quota in use is derived.
fn queue(status: &JobStatus, errors: &mut Errors) {
    let Some(queue) = &status.queue else { return };
    let at = Path::new("status.queue");
    non_negative(Some(i64::from(queue.evictions)), &at.child("evictions"), errors);
    non_negative(Some(queue.past_execution_seconds), &at.child("pastExecutionSeconds"), errors);
    non_negative(Some(i64::from(queue.requeues)), &at.child("requeues"), errors);
    hold_and_interruptions(queue, &at, errors);
    if let Some(eviction) = &queue.eviction {
        let texts = [("eviction.reason", &eviction.reason), ("eviction.message", &eviction.message)];
        let too_long = texts.into_iter().filter(|(_, text)| text.len() > TEXT_MAX);
        errors.extend(too_long.map(|(name, _)| Error::too_long(&at.child(name), TEXT_MAX)));
    }
    let Some(admission) = &queue.admission else { return };
    let at = at.child("admission");
    if admission.cluster_queue.is_empty() {
        errors.push(Error::required(&at.child("clusterQueue"), ""));
    }
    for (name, number) in [
        ("count", Some(admission.count.into())),
        ("minCount", Some(admission.min_count.into())),
        ("pending", Some(admission.pending.into())),
        ("storing", Some(admission.storing.into())),
        ("granted", Some(admission.granted)),
        ("runSeconds", admission.run_seconds),
        ("requeueAfterSeconds", admission.requeue_after_seconds),
        ("maxGraceSeconds", admission.max_grace_seconds),
    ] {
        non_negative(number, &at.child(name), errors);
    }
    for (name, amount) in &admission.requests {
        if !Quantity::try_from(amount).is_ok_and(|amount| amount.signum() >= 0) {
            let detail = "must be greater than or equal to 0";
            errors.push(Error::invalid(&at.child("requests").key(name), &amount.string, detail));
        }
    }
}

fn hold_and_interruptions(queue: &JobQueueStatus, at: &Path<'_>, errors: &mut Errors) {
    let too_many = |at: &Path<'_>, count: usize, most: usize| (count > most).then(|| Error::too_many(at, count, most));
    if let Some(hold) = &queue.hold {
        non_negative(Some(i64::from(hold.count)), &at.child("hold.count"), errors);
        errors.extend(too_many(&at.child("hold.nodes"), hold.nodes.len(), HOLD_NODES_MAX));
    }
    let at = at.child("interruptions");
    errors.extend(too_many(&at, queue.interruptions.len(), INTERRUPTIONS_MAX));
    for (i, it) in queue.interruptions.iter().take(INTERRUPTIONS_MAX).enumerate() {
        let at = at.index(i);
        non_negative(Some(i64::from(it.pods)), &at.child("pods"), errors);
        non_negative(Some(it.run_seconds), &at.child("runSeconds"), errors);
        errors.extend(too_many(&at.child("nodes"), it.nodes.len(), INTERRUPTION_NODES_MAX));
        let is_long = it.nodes.iter().chain([&it.reason, &it.message]).any(|text| text.len() > TEXT_MAX);
        errors.extend(is_long.then(|| Error::too_long(&at, TEXT_MAX)));
    }
}

/// Bounds `waiting` and `failures`, which are copied into records, events and tables.
fn causes(status: &JobStatus, errors: &mut Errors) {
    const FAILURES_MAX: usize = crate::why::failure::GROUPS_MAX + 1;
    let mut check = |at: &Path<'_>, pods: i32, texts: &[(&str, &String)]| {
        non_negative(Some(i64::from(pods)), &at.child("pods"), errors);
        let too_long = texts.iter().filter(|(_, text)| text.len() > TEXT_MAX);
        errors.extend(too_long.map(|(name, _)| Error::too_long(&at.child(name), TEXT_MAX)));
    };
    if let Some(it) = &status.waiting {
        check(&Path::new("status.waiting"), it.pods, &[("reason", &it.reason), ("message", &it.message)]);
    }
    let mut too_many = Vec::new();
    for (path, groups) in [("status.failures", &status.failures), ("status.incidents", &status.incidents)] {
        let at = Path::new(path);
        for (i, it) in groups.iter().take(FAILURES_MAX).enumerate() {
            let cause = [("reason", &it.reason), ("container", &it.container), ("message", &it.message)];
            let place = [("lastPod", &it.last_pod), ("lastNode", &it.last_node)];
            check(&at.index(i), it.pods, &[&cause[..], &place[..]].concat());
        }
        too_many.extend((groups.len() > FAILURES_MAX).then(|| Error::too_many(&at, groups.len(), FAILURES_MAX)));
    }
    errors.extend(too_many);
}

fn counters(status: &JobStatus, errors: &mut Errors) {
    let at = Path::new("status");
    let counts = [
        (Some(status.active), "active"),
        (Some(status.succeeded), "succeeded"),
        (Some(status.failed), "failed"),
        (status.ready, "ready"),
        (status.terminating, "terminating"),
    ];
    for (count, name) in counts {
        non_negative(count.map(i64::from), &at.child(name), errors);
    }
    let Some(uncounted) = &status.uncounted_terminated_pods else { return };
    let at = at.child("uncountedTerminatedPods");
    let mut seen = BTreeSet::new();
    for (uids, name) in [(&uncounted.succeeded, "succeeded"), (&uncounted.failed, "failed")] {
        let at = at.child(name);
        for (i, uid) in uids.iter().enumerate() {
            if uid.is_empty() {
                errors.push(Error::invalid(&at.index(i), uid, "must not be empty"));
            } else if !seen.insert(uid) {
                errors.push(Error::duplicate(&at.index(i), uid));
            }
        }
    }
}

fn conditions(new: &JobStatus, old: &JobStatus, errors: &mut Errors) {
    let at = Path::new("status.conditions");
    let is = |kind: &str| is_true(&new.conditions, kind);
    let changed = |kind: &str| is_true(&new.conditions, kind) != is_true(&old.conditions, kind);
    let complete_or_failed = changed("Complete") || changed("Failed");
    let mut refuse = |wrong: bool, detail: &str| {
        if wrong {
            errors.push(Error::invalid(&at, Omitted, detail));
        }
    };
    refuse(complete_or_failed && is("Complete") && is("Failed"), "cannot set Complete=True and Failed=true conditions");
    refuse(
        (changed("Complete") || changed("FailureTarget")) && is("Complete") && is("FailureTarget"),
        "cannot set Complete=True and FailureTarget=true conditions",
    );
    refuse(
        (changed("Failed") || new.failed_indexes != old.failed_indexes) && is("Failed") && !is("FailureTarget"),
        "cannot set Failed=True condition without the FailureTarget=true condition",
    );
    refuse(
        (changed("Complete") || changed("SuccessCriteriaMet")) && is("Complete") && !is("SuccessCriteriaMet"),
        "cannot set Complete=True condition without the SuccessCriteriaMet=true condition",
    );
    refuse(is("SuccessCriteriaMet") && is("Failed"), "cannot set SuccessCriteriaMet=True and Failed=true conditions");
    refuse(
        is("SuccessCriteriaMet") && is("FailureTarget"),
        "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions",
    );
}

fn times(job: &Job, new: &JobStatus, old: &JobStatus, errors: &mut Errors) {
    let status = Path::new("status");
    // In whole seconds: who read the status as JSON knows no more of a start.
    let second = |time: &Option<Time>| time::opt(time).map(|at| at.trunc_subsecs(0));
    let (started, completed) = (second(&new.start_time), second(&new.completion_time));
    let (started_before, completed_before) = (second(&old.start_time), second(&old.completion_time));
    let complete = is_true(&new.conditions, "Complete");
    let shown = |at: Option<Instant>| at.map(time::rfc3339);
    let completion = status.child("completionTime");
    let complete_changed = complete != is_true(&old.conditions, "Complete");
    if complete_changed || completed != completed_before {
        if completed.is_some() && !complete {
            let detail = "cannot set completionTime when there is no Complete=True condition";
            errors.push(Error::invalid(&completion, shown(completed), detail));
        }
        if completed.is_none() && complete {
            errors.push(Error::required(&completion, "completionTime is required for Complete jobs"));
        }
    }
    let changed = started != started_before || completed != completed_before;
    if changed && started.zip(completed).is_some_and(|(started, completed)| completed < started) {
        errors.push(Error::invalid(&completion, shown(completed), "must be equal to or after `startTime`"));
    }
    if completed.is_some() && completed_before.is_some() && completed != completed_before {
        errors.push(Error::invalid(&completion, shown(completed), IMMUTABLE));
    }
    let suspended = job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true));
    let resuming = is_true(&old.conditions, "Suspended") && is_false(&new.conditions, "Suspended");
    let stopped = suspended || super::demand::is_evicted(new);
    if started_before.is_some() && started != started_before && !stopped && !resuming {
        let detail = "field is immutable for unsuspended job once set";
        errors.push(Error::invalid(&status.child("startTime"), shown(started), detail));
    }
}

/// What may be left of a Job that has ended. One that had ended before may keep what it had then.
fn finished(job: &Job, new: &JobStatus, old: &JobStatus, before: bool, errors: &mut Errors) {
    let at = Path::new("status");
    if new.active > 0 && (!before || new.active != old.active) {
        errors.push(Error::invalid(&at.child("active"), new.active, "active>0 is invalid for finished job"));
    }
    let started = time::opt(&new.start_time);
    let spec = super::spec_of(job);
    // Never started: suspended with nothing to do, or failed by a dependency before its first Pod.
    let may_lack_start =
        spec.suspend == Some(true) && spec.completions == Some(0) || !crate::dependency::of(job).is_empty();
    if started.is_none() && (!before || started != time::opt(&old.start_time)) && !may_lack_start {
        errors.push(Error::required(&at.child("startTime"), "startTime is required for finished job"));
    }
    let uncounted = new.uncounted_terminated_pods.clone().unwrap_or_default();
    let any = !uncounted.succeeded.is_empty() || !uncounted.failed.is_empty();
    if any && (!before || new.uncounted_terminated_pods != old.uncounted_terminated_pods) {
        let at = at.child("uncountedTerminatedPods");
        errors.push(Error::invalid(&at, Omitted, "must be empty for finished job"));
    }
    if let Some(count) = new.terminating.filter(|count| *count > 0 && (!before || new.terminating != old.terminating)) {
        let detail = "terminating>0 is invalid for finished job";
        errors.push(Error::invalid(&at.child("terminating"), count, detail));
    }
}

fn more_ready_than_active(new: &JobStatus, old: &JobStatus, errors: &mut Errors) {
    let changed = new.ready != old.ready || new.active != old.active;
    if let Some(ready) = new.ready.filter(|ready| changed && *ready > new.active) {
        let at = Path::new("status.ready");
        errors.push(Error::invalid(&at, ready, "cannot set more ready pods than active"));
    }
}

fn indexes(job: &Job, new: &JobStatus, old: &JobStatus, errors: &mut Errors) {
    let spec = super::spec_of(job);
    let status = Path::new("status");
    let (completed_at, failed_at) = (status.child("completedIndexes"), status.child("failedIndexes"));
    let completed_changed = new.completed_indexes != old.completed_indexes;
    let failed_changed = new.failed_indexes != old.failed_indexes;
    let parse = |text: &str| spec.completions.map(|completions| Indexes::parse(text, completions));
    let completed = parse(&new.completed_indexes);
    let failed = new.failed_indexes.as_deref().and_then(parse);
    if let (true, Some(Err(problem))) = (completed_changed, &completed) {
        let detail = format!("error parsing completedIndexes: {problem}");
        errors.push(Error::invalid(&completed_at, &new.completed_indexes, &detail));
    }
    if let (true, true, Some(Err(problem))) = (failed_changed, spec.backoff_limit_per_index.is_some(), &failed) {
        let detail = format!("error parsing failedIndexes: {problem}");
        errors.push(Error::invalid(&failed_at, &new.failed_indexes, &detail));
    }
    if completed_changed && !new.completed_indexes.is_empty() && !is_indexed(spec) {
        let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
        errors.push(Error::invalid(&completed_at, &new.completed_indexes, detail));
    }
    if failed_changed && spec.backoff_limit_per_index.is_none() && new.failed_indexes.is_some() {
        let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
        errors.push(Error::invalid(&failed_at, &new.failed_indexes, detail));
    }
    if let (true, Some(Ok(completed)), Some(Ok(failed))) = (failed_changed || completed_changed, completed, failed)
        && let Some(index) = failed.common(&completed).iter().next()
    {
        let detail = format!("failedIndexes and completedIndexes overlap at index: {index}");
        errors.push(Error::invalid(&failed_at, &new.failed_indexes, &detail));
    }
}

fn never_back(job: &Job, new: &JobStatus, old: &JobStatus, errors: &mut Errors) {
    let status = Path::new("status");
    let at = status.child("conditions");
    for kind in ["Failed", "Complete", "FailureTarget"] {
        if is_true(&old.conditions, kind) && !is_true(&new.conditions, kind) {
            let detail = format!("cannot disable the terminal {kind}=True condition");
            errors.push(Error::invalid(&at, Omitted, &detail));
        }
    }
    let met = |status: &JobStatus| is_true(&status.conditions, "SuccessCriteriaMet");
    if met(old) && !met(new) {
        errors.push(Error::invalid(&at, Omitted, "cannot disable the SuccessCriteriaMet=True condition"));
    }
    if is_true(&old.conditions, "Complete") && !met(old) && met(new) {
        let detail = "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions";
        errors.push(Error::invalid(&at, Omitted, detail));
    }
    if new.failed < old.failed {
        errors.push(Error::invalid(&status.child("failed"), new.failed, "cannot decrease the failed counter"));
    }
    let spec = super::spec_of(job);
    let is_elastic = is_indexed(spec) && spec.completions == spec.parallelism;
    let may_shrink = is_elastic || super::gang::is_interrupted_whole(spec);
    if new.succeeded < old.succeeded && !may_shrink {
        let detail = "cannot decrease the succeeded counter";
        errors.push(Error::invalid(&status.child("succeeded"), new.succeeded, detail));
    }
}
