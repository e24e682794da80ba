//! The result of a Job or Pod is final, and a Job's result follows from its counters, its deadline or a cancellation.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::replay::{Step, Write, clock_errors, replay};
use super::withdrawn::withdraws;
use crate::object::{Object, unix_time};
use crate::record::{Event, Findings, Record};

const BACKFILL_LABEL: &str = "raftsman.io/backfill";

pub fn check(record: &Record, findings: &mut Findings) {
    for branch in &record.branches {
        let mut withdrawn = BTreeSet::new();
        replay(branch, |step| {
            withdrawn.extend(step.writes("Job").filter_map(|job| Some((withdraws(job)?, job.new.original_name()))));
            for pod in step.writes("Pod").filter(|pod| !pod.old.is_live() && !pod.new.is_null()) {
                let [old, new] = [pod.old, pod.new].map(|pod| pod.text("status.phase"));
                findings.require(old == new, step.at, pod.key, || format!("its phase went from {old} to {new}"));
            }
            for job in step.writes("Job").filter(|job| !job.new.is_null()) {
                for (end, opposite) in [
                    ("SuccessCriteriaMet", "Failed"),
                    ("FailureTarget", "Complete"),
                    ("Complete", "Failed"),
                    ("Failed", "Complete"),
                ] {
                    let (holds, problem) = match (job.old.condition(end), job.new.condition(end)) {
                        (None, None) => continue,
                        (None, Some(new)) if end == "FailureTarget" && is_exempt(job.new, new, findings) => continue,
                        (None, Some(new)) if is_superseded(step, job, new, findings) => continue,
                        (None, Some(_)) if end == "FailureTarget" && follows_withdrawal(job, &withdrawn) => (true, ""),
                        (None, Some(new)) => {
                            (is_justified(record, step.at, job.new, end, new.text("reason")), "has no cause")
                        }
                        (old, new) => (old == new && job.new.condition(opposite).is_none(), "was not final"),
                    };
                    findings.require(holds, step.at, job.key, || format!("{end} {problem}: {}", job.new["status"]));
                }
                if job.finishes_job() {
                    let mut pods = step.all("Pod").filter(|pod| pod.owner() == job.new.uid());
                    let left = pods.find(|pod| pod.is_live() || pod.is_uncounted()).map(Object::name);
                    findings.require(left.is_none(), step.at, job.key, || format!("finished before its Pod {left:?}"));
                }
            }
        });
    }
}

fn is_exempt(job: &Value, failure: &Value, findings: &mut Findings) -> bool {
    let restarts = job.text("spec.template.spec.restartPolicy") == "OnFailure";
    findings.exempts(restarts && failure["reason"] == "BackoffLimitExceeded", "container restarts count as failures")
        || findings.exempts(failure["reason"] == "DependencyFailed", "left to the dependencies checker")
}

/// `retry --latest` cancels a dependent that has not started, and creates its retry in the same revision.
fn is_superseded(step: &Step, job: Write, failure: &Value, findings: &mut Findings) -> bool {
    let is_retried = step.created("Job").any(|retry| retry.new.text("status.retryOf") == job.new.original_name());
    let is_idle = !job.old.has("status.startTime");
    findings.exempts(failure["reason"] == "Cancelled" && is_idle && is_retried, "cancelled by its retry")
}

/// Whether an attempt is cancelled before its start because a dependency of the same rerun was. `withdrawn` has reruns and names.
fn follows_withdrawal(job: Write, withdrawn: &BTreeSet<(&str, &str)>) -> bool {
    let Some(rerun) = withdraws(job) else { return false };
    job.new.list("spec.dependsOn").iter().any(|on| withdrawn.contains(&(rerun, on.text("name"))))
}

fn is_justified(record: &Record, at: Duration, job: &Value, condition: &str, reason: &str) -> bool {
    let (succeeded, failed) = (job.number("status.succeeded"), job.number("status.failed"));
    let (completed, lost) = (job.indexes("status.completedIndexes"), job.indexes("status.failedIndexes").len() as i64);
    let is_indexed = job.text("spec.completionMode") == "Indexed";
    let done = if is_indexed { completed.len() as i64 } else { succeeded };
    match (condition, reason) {
        ("Complete", _) => job.condition("SuccessCriteriaMet").is_some(),
        ("Failed", _) => job.condition("FailureTarget").is_some(),
        (_, "CompletionsReached") => done >= job.number("spec.completions").max(1),
        (_, "SuccessPolicy") => job.list("spec.successPolicy.rules").iter().any(|rule| {
            done >= rule.number("succeededCount") && rule.indexes("succeededIndexes").is_subset(&completed)
        }),
        (_, "BackoffLimitExceeded") => failed > job.number("spec.backoffLimit"),
        (_, "FailedIndexes") => lost > 0 && done + lost >= job.number("spec.completions"),
        (_, "MaxFailedIndexesExceeded") => lost > job.number("spec.maxFailedIndexes"),
        (_, "PodFailurePolicy") => failed > 0 && job.has("spec.podFailurePolicy"),
        (_, "DeadlineExceeded") => {
            let latest = unix_time(at) + clock_errors(record, at).1;
            let limit = job.at("spec.activeDeadlineSeconds").as_i64();
            let admission = job.at("status.queue.admission");
            let of_queue = admission["runSeconds"].as_i64().filter(|_| !admission.has("minCount"));
            let limits = [job.time("status.startTime").zip(limit), admission.time("time").zip(of_queue)];
            limits.into_iter().flatten().any(|(start, limit)| start + limit <= latest)
        }
        (_, "Cancelled") => record.journal.iter().any(|entry| cancels(&entry.event, job, at)),
        _ => false,
    }
}

fn cancels(event: &Event, job: &Value, by: Duration) -> bool {
    let Event::Action { verb, object, started, .. } = event else { return false };
    let name = object.trim_start_matches("Job ");
    let is_named = name.strip_suffix('*').map_or(name == job.name(), |prefix| job.name().starts_with(prefix));
    let is_in_rerun = job.at("metadata.labels")[BACKFILL_LABEL].as_str().is_some_and(|name| name.contains("-rerun-"));
    *started <= by && ((verb == "cancel" && is_named) || (verb == "stop" && is_in_rerun))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use crate::checkers::replay::fixtures::*;
    use crate::record::{Branch, Event, Findings, Record};

    #[test]
    fn a_job_must_not_fail_before_its_deadline_or_without_a_cancellation() {
        for reason in ["DeadlineExceeded", "Cancelled"] {
            let conditions = json!([{"type": "FailureTarget", "status": "True", "reason": reason}]);
            let status = json!({"startTime": "2030-01-01T00:00:00Z", "conditions": conditions});
            let job = object("Job", "j", "", json!({"spec": {"activeDeadlineSeconds": 1_001}, "status": status}));
            assert_last_violates(super::check, [job], "has no cause");
        }
    }

    #[test]
    fn only_its_own_retry_cancels_a_job_and_only_before_its_start() {
        for (retry_of, started, violations) in
            [("j", None, 0), ("other", None, 1), ("j", Some("2030-01-01T00:00:00Z"), 1)]
        {
            let conditions = json!([{"type": "FailureTarget", "status": "True", "reason": "Cancelled"}]);
            let job = object("Job", "j", "", json!({"status": {"conditions": conditions}}));
            let retry = object("Job", "r", "", json!({"status": {"retryOf": retry_of}}));
            let mut record = Record { branches: vec![Branch::default()], ..Record::default() };
            record.branches[0]
                .push(Duration::ZERO, [object("Job", "j", "", json!({"status": {"startTime": started}}))]);
            record.branches[0].push(Duration::ZERO, [job, retry]);
            let mut findings = Findings::default();
            super::check(&record, &mut findings);
            assert_eq!(findings.violations.len(), violations, "{findings:?}");
        }
    }

    #[test]
    fn a_withdrawal_passes_only_to_a_dependent_of_the_same_rerun() {
        let cancelled = |name: &str, rerun: &str, after: &str| {
            let conditions = json!([{"type": "FailureTarget", "status": "True", "reason": "Cancelled"}]);
            let metadata = json!({"annotations": {"raftsman.io/rerun": rerun}});
            let spec = json!({"dependsOn": [{"name": after}]});
            object("Job", name, "", json!({"metadata": metadata, "spec": spec, "status": {"conditions": conditions}}))
        };
        // Nobody has cancelled the first Job, which is one violation.
        for (rerun, after, violations) in [("one", "a", 1), ("other", "a", 2), ("one", "c", 2)] {
            let mut record = Record { branches: vec![Branch::default()], ..Record::default() };
            record.branches[0].push(Duration::ZERO, [cancelled("a", "one", "z")]);
            record.branches[0].push(Duration::ZERO, [cancelled("b", rerun, after)]);
            let mut findings = Findings::default();
            super::check(&record, &mut findings);
            assert_eq!(findings.violations.len(), violations, "{findings:?}");
        }
    }

    #[test]
    fn stopping_a_rerun_explains_only_the_cancellation_of_a_job_in_a_rerun() {
        let stop = Event::Action { verb: "stop".into(), object: String::new(), started: Duration::ZERO, error: None };
        for (backfill, is_explained) in [("load-rerun-1", true), ("load-backfill-1", false), ("", false)] {
            let job = json!({"metadata": {"name": "j", "labels": {super::BACKFILL_LABEL: backfill}}});
            assert_eq!(super::cancels(&stop, &job, Duration::ZERO), is_explained, "{backfill}");
        }
    }

    #[test]
    fn an_ended_pod_must_not_run_again() {
        let pods =
            ["Running", "Failed", "Running"].map(|phase| object("Pod", "p", "", json!({"status": {"phase": phase}})));
        assert_last_violates(super::check, pods, "from Failed to Running");
    }
}
