//! `current`: a run that the grid shows as succeeded is marked as outdated exactly if its Pods, or those upstream, did not get
//! the current outputs of their dependencies. `exclusive`: the containers of two attempts of one run never overlap.
//!
//! Each Pod's output is its name, so what a Pod got names the Pods that it has read. The stored lineage is ignored.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::dependencies::outputs;
use super::replay::replay;
use crate::object::Object;
use crate::record::{ContainerRun, Event, Findings, Record};

#[derive(Default)]
struct Truth<'a> {
    /// Each Job that has succeeded, in order, with that revision.
    successes: Vec<(i64, &'a Value)>,
    /// The Pods that have succeeded, by their output.
    writers: BTreeMap<&'a str, &'a Value>,
    /// By Pod UID.
    jobs: BTreeMap<&'a str, &'a Value>,
}

impl<'a> Truth<'a> {
    /// `None` unless it is a pipeline seed. Those have no restore, no orphans, and no fault of a node.
    fn of(record: &'a Record) -> Option<Truth<'a>> {
        record.journal.iter().find(|entry| matches!(entry.event, Event::Grid { .. }))?;
        let mut truth = Truth::default();
        replay(&record.branches[0], |step| {
            let succeeded = step.writes("Job").filter(|job| job.finishes_job() && job.new.result() == Some("Complete"));
            truth.successes.extend(succeeded.map(|job| (step.revision, job.new)));
            truth.jobs.extend(step.created("Pod").filter_map(|pod| Some((pod.new.uid(), step.job_of(pod.new)?))));
            for pod in step.writes("Pod").filter(|pod| pod.new.text("status.phase") == "Succeeded") {
                truth
                    .writers
                    .insert(pod.new.at("status.containerStatuses")[0].text("state.terminated.message"), pod.new);
            }
        });
        Some(truth)
    }

    fn current(&self, name: &str, revision: i64) -> Option<&'a Value> {
        self.successes.iter().rfind(|(at, job)| *at <= revision && job.original_name() == name).map(|(_, job)| *job)
    }

    /// How the result of this run fails to follow from current outputs, if it does.
    fn flaw(&self, name: &str, revision: i64) -> Option<String> {
        let Some(job) = self.current(name, revision) else { return Some(format!("{name} has not succeeded")) };
        // A failure handler has nothing to renew once the failure is repaired.
        let inputs = || job.list("spec.dependsOn").iter().filter(|on| on["condition"] != "Failed");
        for index in 0..job.number("spec.completions").max(1) {
            let Some(pod) = self.writers.get(&*outputs(job, Some(index))) else {
                return Some(format!("no Pod has written output {index} of {}", job.name()));
            };
            for on in inputs() {
                let only = (on["condition"] == "IndexComplete").then_some(index);
                let current = self.current(on.text("name"), revision).map(|upstream| outputs(upstream, only));
                let got = pod.annotation(&format!("output.raftsman.io/{}", on.text("cronJob"))).text("");
                if current.as_deref() != Some(got) {
                    return Some(format!("Pod {} got {got:?}, and the current output is {current:?}", pod.name()));
                }
            }
        }
        inputs().find_map(|on| self.flaw(on.text("name"), revision))
    }
}

pub fn check_current(record: &Record, findings: &mut Findings) {
    let Some(truth) = Truth::of(record) else { return };
    for entry in &record.journal {
        let Event::Grid { revisions, grid } = &entry.event else { continue };
        for (step, run) in grid.list("steps").iter().flat_map(|it| it.list("runs").iter().map(move |run| (it, run))) {
            if run.text("verdict.verdict") != "Succeeded" {
                continue;
            }
            let night = format!("-{}", run.time("verdict.scheduledTime").unwrap_or_default() / 60);
            let races = |(at, job): &(i64, &Value)| {
                revisions.start() < at && at <= revisions.end() && job.original_name().ends_with(&night)
            };
            if findings.exempts(truth.successes.iter().any(races), "a step succeeded during the read")
                || findings.exempts(!is_green(grid, step.text("name"), run.number("column")), "not succeeded upstream")
            {
                continue;
            }
            let name = format!("{}{night}", step.text("name"));
            let flaw = truth.flaw(&name, *revisions.end());
            findings.require(flaw.is_some() == run.has("outdated"), entry.at, &name, || match flaw {
                Some(flaw) => format!("shown as up to date, but {flaw}"),
                None => format!("up to date, but shown as outdated: {}", run.at("outdated")),
            });
        }
    }
}

/// Whether the grid shows this step and all upstream of it as succeeded.
pub fn is_green(grid: &Value, name: &str, column: i64) -> bool {
    let has_succeeded = |run: &Value| run.number("column") == column && run.text("verdict.verdict") == "Succeeded";
    grid.list("steps").iter().find(|step| step.text("name") == name).is_some_and(|step| {
        step.list("runs").iter().any(has_succeeded)
            && step.list("dependsOn").iter().all(|upstream| is_green(grid, upstream.text(""), column))
    })
}

pub fn check_exclusive(record: &Record, findings: &mut Findings) {
    let Some(truth) = Truth::of(record) else { return };
    let mut started = BTreeMap::<&str, Vec<(&Value, &ContainerRun)>>::new();
    for (job, run) in record.runs.iter().filter_map(|run| Some((*truth.jobs.get(&*run.pod_uid)?, run))) {
        let earlier = started.entry(job.original_name()).or_default();
        let others = earlier.iter().filter(|(other, _)| other.uid() != job.uid());
        let is_alive = |other: &ContainerRun| !other.stands_still(run.started, Duration::MAX);
        let ends = others.map(|(other, run)| (is_alive(run), run.ended.unwrap_or(Duration::MAX), other.name()));
        if let Some((is_alive, end, other)) = ends.max() {
            findings.require(!is_alive, run.started, job.name(), || {
                format!("starts a container while another attempt, {other}, runs one until {end:?}")
            });
        }
        earlier.push((job, run));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::checkers::night::fixtures::Script;
    use crate::checkers::replay::fixtures::object;

    /// An attempt of `step` succeeds with the Pod `pod`, which has read the Pod `read` of the step `after`.
    fn succeed(script: &mut Script, step: &str, pod: &str, (after, read): (&str, &str)) {
        let on = Vec::from_iter((!after.is_empty()).then(|| json!({"cronJob": after, "name": format!("{after}-0")})));
        let status = json!({"retryOf": format!("{step}-0"), "outputs": [{"text": pod}]});
        let job = format!("job-{pod}");
        script.run(&job, "", json!({"spec": {"dependsOn": on}, "status": status}), "Complete");
        let status = json!({"phase": "Succeeded", "containerStatuses": [{"state": {"terminated": {"message": pod}}}]});
        let metadata = json!({"annotations": {format!("output.raftsman.io/{after}"): read}});
        script.write(object("Pod", pod, &job, json!({"metadata": metadata, "status": status})));
    }

    /// The chain a, b, c has succeeded, and then perhaps a again. The grid marks the `outdated` steps.
    fn night(is_replaced: bool, outdated: &str) -> Script {
        let mut script = Script::new();
        succeed(&mut script, "a", "a1", ("", ""));
        succeed(&mut script, "b", "b1", ("a", "a1"));
        succeed(&mut script, "c", "c1", ("b", "b1"));
        if is_replaced {
            succeed(&mut script, "a", "a2", ("", ""));
        }
        let steps = [("a", vec![]), ("b", vec!["a"]), ("c", vec!["b"])].map(|(name, on)| {
            let run =
                json!({"verdict": {"verdict": "Succeeded"}, "outdated": outdated.contains(name).then_some("yes")});
            json!({"name": name, "dependsOn": on, "runs": [run]})
        });
        let revision = script.0.branches[0].last_revision();
        script.note(Event::Grid { revisions: revision - 1..=revision, grid: json!({"steps": steps}) });
        script
    }

    #[test]
    fn exactly_the_results_of_a_replaced_output_are_outdated() {
        night(false, "").expect(check_current, &[]);
        night(true, "bc").expect(check_current, &[]);
        night(true, "").expect(check_current, &["Pod b1 got \"a1\""; 2]);
        night(true, "b").expect(check_current, &["shown as up to date"]);
        night(false, "c").expect(check_current, &["shown as outdated"]);
    }

    #[test]
    fn only_a_failure_handler_stays_current_when_its_dependency_succeeds_later() {
        for (condition, expected) in [("Failed", &[][..]), ("Finished", &["shown as up to date"])] {
            let mut script = Script::new();
            let on = json!([{"cronJob": "a", "name": "a-0", "condition": condition}]);
            let status = json!({"retryOf": "b-0", "outputs": [{"text": "b1"}]});
            script.run("job-b1", "", json!({"spec": {"dependsOn": on}, "status": status}), "Complete");
            let status =
                json!({"phase": "Succeeded", "containerStatuses": [{"state": {"terminated": {"message": "b1"}}}]});
            script.write(object("Pod", "b1", "job-b1", json!({"status": status})));
            succeed(&mut script, "a", "a1", ("", ""));
            let grid = json!({"steps": [{"name": "b", "runs": [{"verdict": {"verdict": "Succeeded"}}]}]});
            let revision = script.0.branches[0].last_revision();
            script.note(Event::Grid { revisions: revision..=revision, grid });
            script.expect(check_current, expected);
        }
    }

    #[test]
    fn attempts_of_one_run_must_not_overlap() {
        let run = |pod: &str, second| {
            let (started, ended) = (Duration::from_secs(second), Some(Duration::from_secs(second + 2)));
            ContainerRun { pod_uid: pod.to_owned(), started, ended, ..ContainerRun::default() }
        };
        for (pod, second, expected) in [("a2", 2, &[][..]), ("b1", 1, &[]), ("a2", 1, &["another attempt"])] {
            let mut script = night(true, "");
            script.0.runs = vec![run("a1", 0), run(pod, second)];
            script.expect(check_exclusive, expected);
        }
    }

    #[test]
    fn an_earlier_attempt_may_remain_only_if_it_is_frozen_in_time_and_for_good() {
        let at = Duration::from_secs;
        for (frozen, thawed, expected) in
            [(1, None, &[][..]), (3, None, &["another attempt"]), (1, Some(4), &["another attempt"])]
        {
            let mut script = night(true, "");
            let freezes = [(at(frozen), thawed.map(at))].into();
            let first =
                ContainerRun { pod_uid: "a1".to_owned(), ended: Some(at(9)), freezes, ..ContainerRun::default() };
            script.0.runs =
                vec![first, ContainerRun { pod_uid: "a2".to_owned(), started: at(2), ..ContainerRun::default() }];
            script.expect(check_exclusive, expected);
        }
    }
}
