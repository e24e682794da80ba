//! The result of a Job or Pod is final, and a Job's result follows from its counters.

use serde_json::Value;

use super::replay::replay;
use crate::object::Object;
use crate::record::{Findings, Record};

pub fn check(record: &Record, findings: &mut Findings) {
    for branch in &record.branches {
        replay(branch, |step| {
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
                        (None, Some(new)) => (is_justified(job.new, end, new.text("reason")), "has no cause"),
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

fn is_justified(job: &Value, condition: &str, reason: &str) -> bool {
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
        (_, "BackoffLimitExceeded") => {
            failed > job.number("spec.backoffLimit") || job.text("spec.template.spec.restartPolicy") == "OnFailure"
        }
        (_, "FailedIndexes") => lost > 0 && done + lost >= job.number("spec.completions"),
        (_, "MaxFailedIndexesExceeded") => lost > job.number("spec.maxFailedIndexes"),
        (_, "PodFailurePolicy") => failed > 0 && job.has("spec.podFailurePolicy"),
        (_, "DeadlineExceeded") => job.has("spec.activeDeadlineSeconds"),
        // `dependencies` checks the second.
        _ => matches!(reason, "Cancelled" | "DependencyFailed"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::checkers::replay::fixtures::*;

    #[test]
    fn an_ended_pod_must_not_run_again() {
        let pods =
            ["Running", "Failed", "Running"].map(|phase| object("Pod", "p", "", json!({"status": {"phase": phase}})));
        assert_last_violates(super::check, pods, "from Failed to Running");
    }
}
