//! An attempt of a rerun that is cancelled before it starts makes no handler run, and blocks no Job.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::replay::{Write, replay};
use crate::object::Object;
use crate::record::{Findings, Record};

/// The rerun of a Job that this write cancels before its start.
pub fn withdraws<'a>(job: Write<'a>) -> Option<&'a str> {
    let is_cancelled =
        |job: &Value| job.condition("FailureTarget").is_some_and(|failure| failure["reason"] == "Cancelled");
    let is_withdrawn = is_cancelled(job.new) && !is_cancelled(job.old) && !job.old.has("status.startTime");
    job.new.annotation("raftsman.io/rerun").as_str().filter(|_| is_withdrawn)
}

pub fn check(record: &Record, findings: &mut Findings) {
    let mut withdrawn = BTreeSet::new();
    let mut with_result = BTreeSet::new();
    let mut names = BTreeMap::new();
    replay(&record.branches[0], |step| {
        for job in step.writes("Job") {
            if withdraws(job).is_some() {
                withdrawn.insert(job.new.uid());
                names.insert(job.new.uid(), job.new.original_name());
            }
            if !job.finishes_job() || withdrawn.contains(job.new.uid()) {
                continue;
            }
            with_result.insert(job.new.original_name());
            let root = job.new.text("status.rootCause.uid");
            let has_no_result = names.get(root).is_some_and(|run| !with_result.contains(run));
            if !withdrawn.is_empty() && !findings.exempts(has_no_result, "its run has no other result") {
                findings.require(!withdrawn.contains(root), step.at, job.key, || {
                    "blocked by a withdrawn attempt".to_owned()
                });
            }
        }
        for pod in step.created("Pod").filter(|_| !withdrawn.is_empty()) {
            let mut read = step.job_of(pod.new).into_iter().flat_map(|job| job.list("status.dependencies"));
            let holds = read.all(|known| !withdrawn.contains(known.text("uid")));
            findings.require(holds, step.at, pod.key, || "runs because of a withdrawn attempt".to_owned());
        }
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::checkers::night::fixtures::Script;
    use crate::checkers::replay::fixtures::object;

    /// `load` has succeeded, and its second attempt is cancelled, with these further fields. Then `rollback` gets a Pod.
    fn rolled_back(metadata: &Value, start: &Value) -> Script {
        let mut script = Script::new();
        script.run("load", "", json!({}), "Complete");
        let mut fields = json!({"metadata": metadata, "status": {"retryOf": "load", "startTime": start}});
        script.write(object("Job", "load-r1", "", fields.clone()));
        fields["status"]["conditions"] = json!([{"type": "FailureTarget", "status": "True", "reason": "Cancelled"}]);
        script.write(object("Job", "load-r1", "", fields));
        script.write(object("Job", "rollback", "", json!({"status": {"dependencies": [{"uid": "load-r1"}]}})));
        script.write(object("Pod", "p", "rollback", json!({})));
        script
    }

    #[test]
    fn a_handler_may_run_only_for_an_attempt_that_had_started_or_is_no_rerun() {
        let of_rerun = json!({"annotations": {"raftsman.io/rerun": "one"}});
        rolled_back(&of_rerun, &Value::Null).expect(check, &["because of a withdrawn attempt"]);
        rolled_back(&of_rerun, &json!("2030-01-01T00:00:00Z")).expect(check, &[]);
        rolled_back(&json!({}), &Value::Null).expect(check, &[]);
    }
}
