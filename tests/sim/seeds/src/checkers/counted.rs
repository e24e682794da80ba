//! Each Pod is counted once, in the revision that removes its finalizer. No Pod is created for work that is done or running.

use std::collections::BTreeSet;

use serde_json::Value;

use super::replay::{Step, Write, replay};
use crate::object::Object;
use crate::record::{Findings, Record};

pub fn check(record: &Record, findings: &mut Findings) {
    for branch in &record.branches {
        replay(branch, |step| {
            let released: Vec<Write> =
                step.writes("Pod").filter(|pod| pod.old.is_uncounted() && !pod.new.is_uncounted()).collect();
            let mut jobs: Vec<Write> = step.writes("Job").filter(|job| job.old.uid() == job.new.uid()).collect();
            for pod in &released {
                if let Some(job) = step.job_of(pod.old).filter(|job| jobs.iter().all(|it| it.new.uid() != job.uid())) {
                    jobs.push(Write { old: job, new: job, ..*pod });
                }
            }
            for job in jobs {
                let pods: Vec<&Value> =
                    released.iter().map(|pod| pod.old).filter(|pod| pod.owner() == job.new.uid()).collect();
                check_counters(step, job, &pods, findings);
            }
            step.created("Pod").for_each(|pod| check_needed(step, pod, findings));
        });
    }
}

/// Whether a released Pod must count as a success, and whether it may.
fn success(pod: &Value, job: &Value) -> [bool; 2] {
    let may = pod.text("status.phase") == "Succeeded" && is_in_range(pod, job);
    let is_lost = pod.completion_index().is_some_and(|index| job.indexes("status.failedIndexes").contains(&index));
    let was_stopped =
        pod.annotation("raftsman.io/interrupted") == "true" || pod.condition("DisruptionTarget").is_some();
    [may && !is_lost && !was_stopped, may]
}

/// The same for a failure.
fn failure(pod: &Value, job: &Value) -> [bool; 2] {
    let rule = job.list("spec.podFailurePolicy.rules").iter().find(|rule| {
        rule.list("onExitCodes.values").contains(&termination(pod)["exitCode"])
            || rule.list("onPodConditions").iter().any(|on| pod.condition(on.text("type")).is_some())
    });
    let has_ended = !pod.is_live() || pod.is_deleting() || job.condition("FailureTarget").is_some();
    let is_ignored = is_moved(pod) || rule.is_some_and(|it| it["action"] == "Ignore");
    let may = has_ended && is_in_range(pod, job) && !success(pod, job)[0] && !is_ignored;
    // Failures during the preemption of a gang, and results that a restore has lost, do not count.
    let is_excused = job.has("spec.scheduling") || job.annotation("raftsman.io/paused-by-restore") == "true";
    // `interrupted` checks that a preempted, drained or lost Pod is not counted.
    let is_displaced = job.has("status.queue") && is_disrupted(pod);
    [may && pod.text("status.phase") == "Failed" && !is_excused && !is_displaced, may]
}

/// Whether a node that is out of service has given the Pod back before its container started.
fn is_moved(pod: &Value) -> bool {
    pod.text("status.reason") == "OutOfService" && !termination(pod)["startedAt"].is_string()
}

/// A simulated container has the reason `Unknown` only after its node has crashed. After a restore, its node may have no record of it.
fn is_disrupted(pod: &Value) -> bool {
    let exit = termination(pod);
    let is_lost = exit["reason"] == "ContainerStatusUnknown" && exit["startedAt"].is_string();
    pod.condition("DisruptionTarget").is_some() || exit["reason"] == "Unknown" || is_lost
}

fn is_in_range(pod: &Value, job: &Value) -> bool {
    pod.completion_index().is_none_or(|index| index < job.number("spec.completions"))
}

fn termination(pod: &Value) -> &Value {
    pod.at("status.containerStatuses")[0].at("state.terminated")
}

/// The Job's Pods that were uncounted before this revision.
fn members<'a>(step: &Step<'a>, job: Write, released: &[&'a Value]) -> Vec<&'a Value> {
    let uncounted = step.all("Pod").filter(|pod| pod.owner() == job.new.uid() && pod.is_uncounted());
    uncounted.chain(released.iter().copied()).collect()
}

/// Whether the Job is a gang that may run again whole, and so discard successes. `attempts` checks those of `restart: All`.
fn may_restart<'a>(step: &Step<'a>, job: Write, released: &[&'a Value]) -> bool {
    let has_disrupted_member = || members(step, job, released).into_iter().any(is_disrupted);
    job.new.is_gang() && (job.new.restarts_whole() || job.new.has("status.queue.eviction") || has_disrupted_member())
}

/// Whether all tasks form one gang that is being stopped, so that the ranks that were counted as successes run again.
fn is_stopped_whole<'a>(step: &Step<'a>, job: Write, released: &[&'a Value]) -> bool {
    let min_count = job.new.at("spec.scheduling.schedulingPolicy.gang.minCount").as_i64();
    let is_one_gang = job.new.is_gang()
        && !job.new.has("spec.scheduling.disruptionMode.single")
        && job.new.number("spec.completions") <= min_count.unwrap_or(job.new.number("spec.parallelism"));
    let members = members(step, job, released);
    let is_evicted = match job.new.text("status.queue.eviction.reason") {
        "" => false,
        // A replacement that does not start interrupts only the ranks that run.
        "FailedCreate" | "Unschedulable" | "PodsReadyTimeout" => {
            members.iter().any(|pod| pod.text("status.phase") == "Running")
        }
        _ => true,
    };
    let is_displaced = members.iter().any(|pod| is_disrupted(pod) || is_moved(pod));
    is_one_gang && (is_evicted || is_displaced || job.new.is_suspended())
}

fn check_counters<'a>(step: &Step<'a>, job: Write, pods: &[&'a Value], findings: &mut Findings) {
    let bounds = |rule: fn(&Value, &Value) -> [bool; 2]| {
        [0, 1].map(|bound| pods.iter().copied().filter(|pod| rule(pod, job.new)[bound]).collect::<Vec<_>>())
    };
    let (mut successes, completions) = (bounds(success), job.new.number("spec.completions"));
    let failures = bounds(failure);
    (successes[0].len()..successes[1].len()).for_each(|_| findings.exempt("success that need not count"));
    (failures[0].len()..failures[1].len()).for_each(|_| findings.exempt("failure that need not count"));
    successes[0].retain(|_| !findings.exempts(may_restart(step, job, pods), "success in a restarting gang"));
    let has_lost_all = job.old.number("status.succeeded") > 0 && job.new.number("status.succeeded") == 0;
    let starts_over = findings.exempts(has_lost_all && is_stopped_whole(step, job, pods), "finished ranks run again");
    let mut require = |holds: bool, field: &str| {
        // Most writes of a Job release no Pod and change no counter, and so are not cases.
        if holds && pods.is_empty() {
            return;
        }
        findings.require(holds, step.at, job.key, || {
            let pods: Vec<_> = pods.iter().map(|pod| (pod.name(), pod.text("status.phase"))).collect();
            format!("{field} went from {} to {} with the release of {pods:?}", job.old.at(field), job.new.at(field))
        });
    };
    let is_within =
        |field, [must, may]: &[Vec<&Value>; 2]| (must.len() as i64..=may.len() as i64).contains(&job.increase(field));
    require(is_within("status.failed", &failures), "status.failed");
    let is_indexed = job.new.text("spec.completionMode") == "Indexed";
    if is_indexed {
        let [old, new] = [job.old, job.new].map(|job| job.indexes("status.completedIndexes"));
        let [must, may]: [BTreeSet<i64>; 2] = successes
            .each_ref()
            .map(|pods| pods.iter().filter_map(|pod| pod.completion_index()).chain(old.clone()).collect());
        let is_kept = must.range(..completions).all(|it| new.contains(it)) && new.is_subset(&may);
        require(if starts_over { new.is_empty() } else { is_kept }, "status.completedIndexes");
    } else {
        require(starts_over || is_within("status.succeeded", &successes), "status.succeeded");
    }
    let [old, new] = [job.old, job.new].map(|job| job.list("status.outputs"));
    let is_of = |output: &Value, pod: &Value| output["index"].as_i64() == pod.completion_index();
    for output in new.iter().filter(|output| !old.contains(output)) {
        require(successes[1].iter().any(|pod| is_of(output, pod) && output["text"] == pod.name()), "status.outputs");
    }
    for pod in successes[0].iter().filter(|_| is_indexed || completions == 1) {
        require(new.iter().filter(|output| is_of(output, pod)).count() == 1, "status.outputs");
    }
}

fn check_needed(step: &Step, pod: Write, findings: &mut Findings) {
    let job = step.job_of(pod.new).unwrap_or(&Value::Null);
    let mut require = |holds: bool, what: &str| findings.require(holds, step.at, pod.key, || format!("created {what}"));
    let is_ending = ["FailureTarget", "SuccessCriteriaMet"].iter().any(|end| job.condition(end).is_some());
    require(!(job.is_null() || job.is_suspended() || job.is_deleting() || is_ending), "for a Job that is not running");
    let awaits_end = job.text("spec.podReplacementPolicy") == "Failed";
    let own = step.live_pods().filter(|other| other.owner() == job.uid());
    let running: Vec<&Value> = own.filter(|it| awaits_end || (it.is_uncounted() && !it.is_deleting())).collect();
    require(running.len() as i64 <= job.number("spec.parallelism"), "beyond the parallelism");
    if let Some(index) = pod.new.completion_index() {
        let is_done =
            ["status.completedIndexes", "status.failedIndexes"].iter().any(|it| job.indexes(it).contains(&index));
        let holders = running.iter().filter(|other| other.completion_index() == Some(index)).count();
        require(!is_done && holders == 1, "for an index that has ended or is running");
    } else if let Some(completions) = job.at("spec.completions").as_i64() {
        require(job.number("status.succeeded") + running.len() as i64 <= completions, "beyond the completions");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use crate::checkers::replay::fixtures::*;
    use crate::record::{Branch, Findings, Record};

    #[test]
    fn only_a_gang_that_is_stopped_whole_takes_back_its_successes() {
        let whole = json!({"schedulingPolicy": {"gang": {}}});
        let waves = json!({"schedulingPolicy": {"gang": {"minCount": 2}}});
        let single = json!({"schedulingPolicy": {"gang": {}}, "disruptionMode": {"single": {}}});
        for (scheduling, reason, phase, violations) in [
            (&whole, "Preempted", "Running", 0),
            (&whole, "PodsReadyTimeout", "Running", 0),
            (&whole, "PodsReadyTimeout", "Pending", 1),
            (&whole, "FailedCreate", "Failed", 1),
            (&whole, "", "Running", 1),
            (&waves, "Preempted", "Running", 1),
            (&single, "Preempted", "Running", 1),
            (&json!({}), "Preempted", "Running", 1),
        ] {
            for mode in ["Indexed", "NonIndexed"] {
                let spec =
                    json!({"parallelism": 3, "completions": 3, "completionMode": mode, "scheduling": scheduling});
                let job = |status| object("Job", "j", "", json!({"spec": spec, "status": status}));
                let metadata = json!({"finalizers": ["batch.kubernetes.io/job-tracking"]});
                let pod = object("Pod", "p", "j", json!({"metadata": metadata, "status": {"phase": phase}}));
                let mut record = Record { branches: vec![Branch::default()], ..Record::default() };
                record.branches[0].push(Duration::ZERO, [job(json!({"succeeded": 1, "completedIndexes": "0"})), pod]);
                record.branches[0].push(Duration::ZERO, [job(json!({"queue": {"eviction": {"reason": reason}}}))]);
                let mut findings = Findings::default();
                super::check(&record, &mut findings);
                assert_eq!(findings.violations.len(), violations, "{scheduling} {reason} {phase}: {findings:?}");
            }
        }
    }

    #[test]
    fn only_a_crash_under_a_queued_job_is_free() {
        let (queued, started) = (Some(json!({"name": "q"})), Some("2030-01-01T00:00:00Z"));
        for (queue, reason, started) in [
            (&queued, "Error", started),
            (&None, "Unknown", started),
            (&None, "ContainerStatusUnknown", started),
            (&queued, "ContainerStatusUnknown", None),
        ] {
            let job = object("Job", "j", "", json!({"spec": {"parallelism": 1}, "status": {"queue": queue}}));
            let exit = json!({"reason": reason, "startedAt": started});
            let status = json!({"phase": "Failed", "containerStatuses": [{"state": {"terminated": exit}}]});
            let pod =
                |finalizer| object("Pod", "p", "j", json!({"metadata": {"finalizers": [finalizer]}, "status": status}));
            assert_last_violates(
                super::check,
                [job, pod("batch.kubernetes.io/job-tracking"), pod("")],
                "status.failed",
            );
        }
    }

    #[test]
    fn only_a_pod_that_never_started_is_moved_for_free() {
        for (reason, started) in [("OutOfService", Some("2030-01-01T00:00:00Z")), ("Evicted", None)] {
            let job = object("Job", "j", "", json!({"spec": {"parallelism": 1}}));
            let containers = json!([{"state": {"terminated": {"startedAt": started}}}]);
            let status = json!({"phase": "Failed", "reason": reason, "containerStatuses": containers});
            let pod =
                |finalizer| object("Pod", "p", "j", json!({"metadata": {"finalizers": [finalizer]}, "status": status}));
            assert_last_violates(
                super::check,
                [job, pod("batch.kubernetes.io/job-tracking"), pod("")],
                "status.failed",
            );
        }
    }

    #[test]
    fn a_released_pod_must_be_counted() {
        let job = object("Job", "j", "", json!({"spec": {"parallelism": 1}}));
        let pod = |finalizer| {
            object("Pod", "p", "j", json!({"metadata": {"finalizers": [finalizer]}, "status": {"phase": "Failed"}}))
        };
        assert_last_violates(super::check, [job, pod("batch.kubernetes.io/job-tracking"), pod("")], "status.failed");
    }

    #[test]
    fn a_gang_keeps_a_success_beside_a_rank_that_failed_by_itself() {
        let job = object(
            "Job",
            "j",
            "",
            json!({"spec": {"parallelism": 2, "scheduling": {"schedulingPolicy": {"gang": {"minCount": 2}}}}}),
        );
        let pod = |name, finalizer, phase, reason| {
            let status = json!({"phase": phase, "containerStatuses": [{"state": {"terminated": {"reason": reason}}}]});
            object("Pod", name, "j", json!({"metadata": {"finalizers": [finalizer]}, "status": status}))
        };
        let tracking = "batch.kubernetes.io/job-tracking";
        let [tracked, released] = [tracking, ""].map(|finalizer| pod("p", finalizer, "Succeeded", "Completed"));
        assert_last_violates(
            super::check,
            [job, pod("peer", tracking, "Failed", "Error"), tracked, released],
            "status.succeeded",
        );
    }
}
