//! No Pod is created before its Job's dependencies are met, it gets their outputs, and no result is lost on the way.

use std::collections::BTreeMap;

use serde_json::Value;

use super::lost_runs::LostRuns;
use super::replay::{Step, Write, json, replay};
use crate::object::Object;
use crate::record::{Event, Findings, Record};

/// Every version of each Job and of its retries. The workloads use a name in only one namespace.
type Versions<'a> = BTreeMap<&'a str, Vec<&'a Value>>;

pub fn check(record: &Record, findings: &mut Findings) {
    // They outlast a restore, because a snapshot can hold the recorded result of a Job that was deleted before it.
    let mut versions = Versions::new();
    let mut lost = LostRuns::default();
    for (restores, branch) in record.branches.iter().enumerate() {
        for job in branch.initial.values().filter(|stored| stored.kind == "Job").map(|stored| json(stored)) {
            versions.entry(job.original_name()).or_default().push(job);
        }
        lost.restore(branch);
        let mut dependents = BTreeMap::new();
        replay(branch, |step| {
            step.created("Pod").for_each(|pod| check_start(step, pod, &versions, &lost, findings));
            lost.follow(step);
            for job in step.writes("Job") {
                let failure =
                    job.new.condition("FailureTarget").filter(|_| job.old.condition("FailureTarget").is_none());
                if let Some(failure) = failure.filter(|failure| failure["reason"] == "DependencyFailed") {
                    let all = || job.new.list("spec.dependsOn").iter();
                    let has_cause = all().any(|on| can_fail(on, of(&versions, on), false));
                    let may_be_lost = |on: &Value| {
                        can_fail(on, of(&versions, on), restores > 0 || is_deleted_by_user(record, source(on)))
                    };
                    if has_cause || !findings.exempts(all().any(may_be_lost), "result lost by a restore or deletion") {
                        findings.require(has_cause, step.at, job.key, || format!("untrue: {}", failure["message"]));
                    }
                }
                if job.finishes_job() && job.old.has_finalizer("raftsman.io/dependents") {
                    dependents.insert(job.new.uid(), waiting_for(step, job.new));
                }
                if let Some(before) = dependents.get(job.old.uid()).filter(|_| job.new.is_null()) {
                    let is_retried = versions[job.old.original_name()].iter().any(|it| it.uid() != job.old.uid());
                    if !findings.exempts(is_retried, "upstream Job retried") {
                        let holds = waiting_for(step, job.old).iter().all(|name| !before.contains(name));
                        findings
                            .require(holds, step.at, job.key, || format!("removed before {before:?} had its result"));
                    }
                }
                check_run_recorded(record, step, job, findings);
                versions.entry(job.new.original_name()).or_default().push(job.new);
            }
        });
    }
}

fn of<'a>(versions: &'a Versions, dependency: &Value) -> &'a [&'a Value] {
    versions.get(dependency.text("name")).map_or(&[], Vec::as_slice)
}

fn waiting_for<'a>(step: &Step<'a>, upstream: &Value) -> Vec<&'a str> {
    let is_decided = |on: &Value| on["name"] == upstream.name() && (upstream.meets(on) || on["whenFailed"] != "Wait");
    let waits = |job: &&Value| job.list("spec.dependsOn").iter().any(|on| is_decided(on) && job.awaits(on));
    step.all("Job").filter(waits).map(Object::name).collect()
}

/// The controllers delete a finished run only after its CronJob has seen the result.
fn check_run_recorded(record: &Record, step: &Step, job: Write, findings: &mut Findings) {
    if job.old.result().is_some()
        && (job.new.is_null() || job.new.is_deleting())
        && !job.old.is_deleting()
        && let Some(cron_job) = step.all("CronJob").find(|it| it.uid() == job.old.owner())
        && !findings.exempts(is_deleted_by_user(record, cron_job.name()), "deleted by a user")
    {
        let holds = cron_job.list("status.active").iter().all(|active| active["name"] != job.old.name());
        findings.require(holds, step.at, job.key, || "deleted before its CronJob had its result".to_owned());
    }
}

fn source(dependency: &Value) -> &str {
    dependency["cronJob"].as_str().unwrap_or(dependency.text("name"))
}

pub fn is_deleted_by_user(record: &Record, name: &str) -> bool {
    let affects = |object: &str| object.contains(&format!("Job {name}")) || object.starts_with("Namespace");
    let deletes =
        |event: &Event| matches!(event, Event::Action { verb, object, .. } if verb == "delete" && affects(object));
    record.journal.iter().any(|entry| deletes(&entry.event))
}

fn can_fail(dependency: &Value, upstream: &[&Value], may_be_lost: bool) -> bool {
    let is_missing = may_be_lost || !upstream.iter().any(|job| job.meets(dependency) && !job.is_deleting());
    let lacks_index = |job: &&Value| !job.text("status.failedIndexes").is_empty() || job.has("spec.successPolicy");
    upstream.iter().any(|job| job.result().is_some() && !job.meets(dependency))
        || (dependency.has("cronJob") && is_missing)
        || (dependency["condition"] == "IndexComplete" && (may_be_lost || upstream.iter().any(lacks_index)))
}

fn check_start(step: &Step, pod: Write, versions: &Versions, lost: &LostRuns, findings: &mut Findings) {
    let Some(job) = step.job_of(pod.new) else { return };
    for on in job.list("spec.dependsOn") {
        let index = pod.new.completion_index().filter(|_| on["condition"] == "IndexComplete");
        let mut expected: Vec<String> =
            of(versions, on).iter().filter_map(|upstream| output(upstream, on, index)).collect();
        if let Some(run) = lost.meeting(job, on) {
            // Its CronJob may have recorded the outputs that it had by then.
            expected.extend([String::new(), outputs(run, None)]);
        }
        findings.require(!expected.is_empty(), step.at, pod.key, || format!("created before {on} was met"));
        let name = source(on);
        let got = pod.new.annotation(&format!("output.raftsman.io/{name}")).text("");
        let is_left_out =
            got.is_empty() && job.list("status.conditions").iter().any(|it| it["reason"] == "OutputLeftOut");
        if findings.exempts(is_left_out, "output left out") {
            continue;
        }
        let holds = expected.iter().any(|output| output == got);
        findings
            .require(holds, step.at, pod.key, || format!("got {got:?} from {name} instead of {:?}", expected.last()));
    }
}

/// What this version of the upstream Job passes on. `None`: it does not meet the dependency.
fn output(upstream: &Value, dependency: &Value, index: Option<i64>) -> Option<String> {
    let index = index.filter(|_| upstream.text("spec.completionMode") == "Indexed");
    let is_met = match index.filter(|index| *index < upstream.number("spec.completions")) {
        Some(index) => upstream.indexes("status.completedIndexes").contains(&index),
        None => upstream.meets(dependency),
    };
    is_met.then(|| outputs(upstream, index))
}

pub fn outputs(upstream: &Value, index: Option<i64>) -> String {
    let outputs = upstream.list("status.outputs").iter().map(|output| (output.number("index"), output.text("text")));
    let outputs: BTreeMap<i64, &str> = outputs.filter(|(own, _)| index.is_none_or(|index| index == *own)).collect();
    Vec::from_iter(outputs.into_values()).join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::checkers::replay::fixtures::*;

    #[test]
    fn a_pod_must_not_follow_a_failed_dependency() {
        let load = object("Job", "load", "", json!({"spec": {"dependsOn": [{"name": "extract"}]}}));
        let writes = [job("extract", "Failed"), load, object("Pod", "p", "load", json!({}))];
        assert_last_violates(super::check, writes, "created before");
    }
}
