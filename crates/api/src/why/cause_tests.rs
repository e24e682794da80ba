//! Which cause leads, what else is named, and what is known of the usage.

use chrono::TimeDelta;
use proto::batch_v1::{Job, JobUsage};
use proto::core_v1::Pod;
use proto::raftsman_v1::{ContainerUsage, LogRun};
use serde_json::{Value, json};

use super::explanation::{self, Evidence, LogTail};
use super::usage::{self, EarlierRun};
use super::{failure, of, pod};
use crate::time::{self, Instant};

const NOW: Instant = Instant::UNIX_EPOCH;
const MIB: i64 = 1 << 20;

fn job(mut spec: Value, reason: &str, mut status: Value) -> Job {
    let sidecar = json!({"name": "proxy", "restartPolicy": "Always"});
    spec["template"] = json!({"spec": {"containers": [{"name": "main"}], "initContainers": [sidecar]}});
    if !reason.is_empty() {
        status["conditions"] = json!([{"type": "Failed", "status": "True", "reason": reason, "message": "it ended"}]);
    }
    let job = json!({"metadata": {"name": "j", "namespace": "ns", "uid": "u"}, "spec": spec, "status": status});
    proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value
}

fn at(second: i64) -> String {
    time::rfc3339(time::later(NOW, second))
}

fn oom(container: &str, pods: i32, decisive: i32) -> Value {
    json!({"reason": "OOMKilled", "container": container, "init": container == "proxy", "exitCode": 137,
        "message": "limit 64Mi", "pods": pods, "decisivePods": decisive, "lastTime": at(1)})
}

fn exit(code: i32, pods: i32, decisive: i32) -> Value {
    json!({"reason": "Error", "container": "main", "exitCode": code, "pods": pods, "decisivePods": decisive,
        "lastTime": at(2)})
}

#[test]
fn the_cause_of_the_failed_indexes_leads_and_a_repaired_one_is_left_out() {
    let why = |failures| {
        let status = json!({"failures": failures, "failedIndexes": "3", "succeeded": 3});
        of(&job(json!({"backoffLimitPerIndex": 1}), "FailedIndexes", status), NOW)
    };
    let killed = why(json!([exit(75, 3, 0), oom("main", 2, 1)]));
    assert_eq!(killed.line, "2 of 8 Pods: out of memory (OOMKilled), limit 64Mi; failed indexes: 3");
    assert!(killed.next_step.ends_with("`raftsman job retry j -n ns --uid u --memory 128Mi`."), "{killed:?}");
    assert_eq!(why(json!([oom("main", 3, 0), exit(1, 2, 1)])).line, "2 of 8 Pods: exit 1; failed indexes: 3");
    assert!(
        why(json!([exit(1, 2, 1), exit(2, 4, 2)])).line.ends_with("exit 2; failed indexes: 3; also exit 1 (2 Pods)")
    );
}

#[test]
fn a_task_that_gives_up_is_out_of_memory_only_if_that_explains_its_continuations() {
    for (code, continued, expected) in [(247, 2, "OOMKilled"), (247, 3, "Error"), (1, 2, "Error")] {
        let incidents = json!([oom("main", 2, 0), {"reason": "Continued", "pods": continued}]);
        let mut job = job(json!({}), "", json!({"failures": [exit(code, 1, 1)], "incidents": incidents}));
        let status = job.status.take().unwrap();
        let reason = |job: &Job| failure::attribute_to_oom_kill(job, &status, status.failures[0].clone()).reason;
        assert_eq!(reason(&job), "Error", "only the executor's exit code has this meaning");
        job.metadata.get_or_insert_default().labels.insert(failure::EXECUTOR_LABEL.into(), "1".into());
        assert_eq!(reason(&job), expected);
    }
}

#[test]
fn the_failure_that_exceeds_the_limit_leads_and_oom_kills_follow() {
    let why = |status| of(&job(json!({}), "BackoffLimitExceeded", status), NOW);
    for decisive in [1, 0] {
        let line = why(json!({"failures": [oom("main", 3, 0), exit(1, 1, decisive)]})).line;
        assert_eq!(line, "1 of 4 Pods: exit 1; also out of memory (OOMKilled), limit 64Mi (3 Pods)");
    }
    let sidecar = why(json!({"failures": [exit(1, 1, 1)], "incidents": [oom("proxy", 1, 1)]}));
    assert_eq!(sidecar.line, "exit 1; also sidecar proxy: out of memory (OOMKilled), limit 64Mi");
    assert!(sidecar.next_step.ends_with("--uid u --memory 128Mi --container proxy`."), "{sidecar:?}");
}

#[test]
fn requeueing_is_advised_after_a_node_failure_unless_the_job_has_it() {
    for reason in ["NodeShutdown", "ContainerStatusUnknown", "Unknown", "NodeLost", "NodeUnreachable", "Evicted"] {
        let status = json!({"failures": [{"reason": reason, "pods": 1, "decisivePods": 1, "lastTime": at(2)}]});
        let step = |spec| of(&job(spec, "BackoffLimitExceeded", status.clone()), NOW).next_step;
        let plain = step(json!({}));
        assert!(plain.contains("new Jobs with --requeue") && plain.contains("job retry j"), "{reason}: {plain}");
        assert_eq!(plain.contains("DisruptionTarget"), reason == "Evicted", "{reason}: {plain}");
        assert!(!step(json!({"requeueLimit": 1})).contains("--requeue"), "{reason}");
    }
}

/// The summaries for one group whose Pods have these indexes and last log lines, in the order in which they ended.
fn summaries(group: Value, logs: &[(u32, &str)]) -> Vec<String> {
    let job = job(json!({}), "FailedIndexes", json!({"failures": [group], "failedIndexes": "3"}));
    let tail = |(second, (index, line)): (i64, &(u32, &str))| {
        let finished_at = Some(time::to_time(time::later(NOW, second)));
        let run = LogRun { pod: format!("p{second}"), index: Some(*index), finished_at, ..LogRun::default() };
        LogTail::new(&run, &[(*line).to_owned()])
    };
    let evidence = Evidence { logs: (0..).zip(logs).map(tail).collect(), ..explanation::evidence(&job).remove(0) };
    explanation::of(&job, NOW, vec![evidence]).failures.into_iter().map(|group| group.summary).collect()
}

#[test]
fn log_lines_split_only_exit_codes_and_the_failed_index_leads() {
    let logs = [(3, "slow down"), (3, "bad row"), (0, "slow down"), (1, "slow down")];
    assert_eq!(summaries(exit(1, 4, 1), &logs), ["1 of 4 Pods: exit 1, bad row", "3 of 4 Pods: exit 1, slow down"]);
    assert_eq!(summaries(exit(1, 9, 1), &logs), ["9 of 9 Pods: exit 1 (last line in 1 of 4 sampled logs: bad row)"]);
    assert_eq!(summaries(oom("main", 4, 1), &logs), ["4 of 4 Pods: out of memory (OOMKilled), limit 64Mi"]);
}

#[test]
fn a_blocked_job_names_its_root_and_a_command_that_repairs_it() {
    let why = |verdict: &str, reason: &str, message: &str, direct: &str| {
        let root = json!({"verdict": verdict, "job": "a-1", "uid": "ua", "cronJob": "a", "scheduledTime": at(60),
            "reason": reason, "message": message});
        let status = json!({"rootCause": root, "dependencies": [{"name": direct, "state": "Failed"}]});
        of(&job(json!({}), "DependencyFailed", status), NOW)
    };
    let killed = why("Failed", "OOMKilled", "out of memory (OOMKilled), limit 4Gi; failed indexes: 3", "b");
    assert!(killed.line.starts_with("blocked by a-1, which failed: out of memory"), "{killed:?}");
    assert!(killed.next_step.contains("`raftsman job retry a-1 -n ns --uid ua --memory 8Gi`"), "{killed:?}");
    let late = of(&job(json!({"activeDeadlineSeconds": 3600}), "DeadlineExceeded", json!({})), NOW);
    for why in [why("Failed", "DeadlineExceeded", &late.line, "b"), late] {
        assert!(why.next_step.contains(" --timeout 2h`"), "{why:?}");
    }
    for verdict in ["Missed", "Rejected", "Replaced"] {
        let step = why(verdict, "", "", "a-1").next_step;
        let backfill = format!("`raftsman cron backfill a -n ns --from {0} --to {0}`", at(60));
        assert!(step.ends_with(&format!("{backfill}. Then run `raftsman job retry j -n ns --uid u`.")), "{step}");
        assert!(!why(verdict, "", "", "b").next_step.contains("job retry"), "only b can be retried");
    }
    let skipped = why("Succeeded", "", "", "b");
    assert_eq!((&*skipped.line, &*skipped.next_step), ("was not needed, because a-1 succeeded", ""));
}

fn pod_with(policy: &str, proxy: Value, containers: Value) -> Pod {
    let resources = json!({"requests": {"cpu": "2"}, "limits": {"memory": "64Mi"}});
    let container = |name| json!({"name": name, "resources": resources});
    let spec = json!({"containers": [container("main"), container("other")], "restartPolicy": policy,
        "initContainers": [{"name": "proxy", "restartPolicy": "Always"}]});
    let metadata = json!({"name": "p", "uid": "up", "finalizers": [crate::job_state::JOB_TRACKING]});
    let status = json!({"initContainerStatuses": proxy, "containerStatuses": containers});
    let pod = json!({"metadata": metadata, "spec": spec, "status": status});
    proto::json::decode::<Pod>(pod.to_string().as_bytes()).unwrap().value
}

fn ended(code: i32, reason: &str, second: i64) -> Value {
    json!({"terminated": {"exitCode": code, "reason": reason, "finishedAt": at(second), "peakMemoryBytes": 5}})
}

fn running(name: &str) -> Value {
    json!({"name": name, "state": {"running": {"startedAt": at(0)}}})
}

#[test]
fn every_failure_that_the_node_knows_is_an_incident_and_a_stopped_sidecar_is_not() {
    let incidents = |proxy: Value, main: Value| {
        let pod = pod_with("OnFailure", json!([{"name": "proxy", "state": proxy}]), json!([main]));
        pod::incidents(&pod.spec.unwrap(), &pod.status.unwrap(), false)
            .iter()
            .map(failure::describe)
            .collect::<Vec<_>>()
    };
    let mut main = json!({"name": "main", "state": ended(0, "Completed", 5)});
    for stopped in [ended(143, "Error", 5), ended(1, "Error", 6)] {
        assert_eq!(incidents(stopped, main.clone()), [""; 0]);
    }
    assert_eq!(incidents(ended(1, "Error", 4), main.clone()), ["init container proxy: exit 1"]);
    main["lastState"] = ended(137, "Error", 3);
    main["lastState"]["terminated"]["failedCheck"] = json!("LivenessProbe");
    main["endedRuns"] = json!({"count": 4, "oomKills": 1});
    assert_eq!(
        incidents(ended(0, "Completed", 6), main),
        ["stopped as unhealthy: its liveness probe failed", "out of memory (OOMKilled), limit 64Mi"]
    );
}

#[test]
fn a_container_that_has_exited_while_another_runs_is_named() {
    let job = job(json!({}), "", json!({"active": 1, "startTime": at(0)}));
    let pod = pod_with("Never", json!([]), json!([{"name": "main", "state": ended(3, "Error", 1)}, running("other")]));
    let mut explained = explanation::of(&job, NOW, Vec::new());
    explanation::add_running_pods(&mut explained, &job, &[pod]);
    assert_eq!(explained.message, "exit 3, in Pod p; the Pod fails when its other containers have exited");
}

#[test]
fn a_failed_container_is_left_out_only_if_its_crash_loop_is_the_cause() {
    let notes = |status: Value, pod: Pod| {
        let job = job(json!({}), "", status);
        let mut explained = explanation::of(&job, NOW, explanation::evidence(&job));
        explanation::add_running_pods(&mut explained, &job, &[pod]);
        explained.notes
    };
    let exited = |name, code| json!({"name": name, "state": ended(code, "Error", 1)});
    for codes in [[127, 1], [1, 1]] {
        let pod =
            pod_with("Never", json!([]), json!([exited("main", codes[0]), exited("other", codes[1]), running("c")]));
        assert_eq!(notes(json!({"active": 1, "startTime": at(0)}), pod).len(), 1, "{codes:?}");
    }
    let waiting = json!({"reason": "CrashLoopBackOff", "message": "exit 1", "pods": 1});
    let main = json!({"name": "main", "state": {"waiting": {}}, "lastState": ended(1, "Error", 1)});
    let status = json!({"active": 1, "startTime": at(0), "waiting": waiting});
    assert_eq!(notes(status, pod_with("OnFailure", json!([]), json!([main]))), [""; 0]);
}

#[test]
fn usage_is_incomplete_unless_every_run_was_measured() {
    let used = |main: Value| {
        let usage = usage::of_pod(&pod_with("OnFailure", json!([]), json!([main])).status.unwrap());
        (usage.peak_memory_bytes, usage.incomplete)
    };
    let mut main =
        json!({"name": "main", "state": ended(1, "Error", 2), "lastState": ended(1, "Error", 1), "restartCount": 1});
    assert_eq!(used(main.clone()), (5, false));
    main["restartCount"] = json!(2);
    assert_eq!(used(main.clone()), (5, true), "an older agent has no totals");
    main["endedRuns"] = json!({"count": 3, "peakMemoryBytes": 200});
    assert_eq!(used(main), (200, false));
    assert_eq!(used(running("main")), (0, true));
}

#[test]
fn live_usage_counts_the_pods_that_were_measured_in_full() {
    let pods = [pod_with("Never", json!([]), json!([running("main")]))];
    let old = ContainerUsage { pod_uid: "up".into(), container: "main".into(), memory_bytes: 7, ..Default::default() };
    let new = ContainerUsage { peak_memory_bytes: Some(9), cpu_milliseconds: Some(5000), ..old.clone() };
    let live = |measured: &[ContainerUsage]| usage::live(&pods, measured, time::later(NOW, 10)).unwrap();
    let full = live(&[new]);
    let main = &full.containers[0];
    assert_eq!((full.measured_pods, main.memory_bytes, main.peak_memory_bytes, main.cpu_millicores), (1, 7, 9, 500));
    assert_eq!(
        (main.memory_request_bytes, main.cpu_request_millicores, main.cpu_limit_millicores),
        (64 * MIB, 2000, 0)
    );
    let (old, silent) = (live(&[old]), live(&[]));
    assert_eq!((old.measured_pods, old.containers[0].peak_memory_bytes), (0, 7));
    assert_eq!((silent.running_pods, silent.measured_pods, silent.containers.len()), (1, 0, 0));
}

#[test]
fn a_size_comes_from_complete_figures_and_is_never_one_that_was_too_small() {
    let run = |mebibytes: i64, incomplete| EarlierRun {
        usage: JobUsage { peak_memory_bytes: mebibytes * MIB, cpu_milliseconds: 96_000, incomplete },
        run_time: Some(TimeDelta::seconds(100)),
    };
    let healthy = job(json!({"parallelism": 2}), "", json!({}));
    assert_eq!(usage::suggest(&healthy, &[run(1, true)]), None);
    let size = usage::suggest(&healthy, &[run(150, false), run(900, true), run(200, false)]).unwrap();
    assert_eq!(size.message, "memory 256Mi, cpu 500m: 2 successful runs peaked at 200.0 MiB");
    let killed = job(json!({}), "BackoffLimitExceeded", json!({"failures": [oom("main", 1, 1)]}));
    assert_eq!(usage::suggest(&killed, &[run(40, false)]).unwrap().memory, "128Mi");
}
