use proptest::prelude::*;
use proto::batch_v1::{Job, JobFailure};
use proto::core_v1::Pod;
use proto::raftsman_v1::LogRun;
use serde_json::{Value, json};

use super::explanation::{self, Evidence, LogTail};
use super::{failure, of, pod, state};
use crate::job_state::JobState;
use crate::time::Instant;

const NOW: Instant = Instant::UNIX_EPOCH;

fn job(spec: Value, status: Value) -> Job {
    let job = json!({"metadata": {"name": "j", "namespace": "ns"}, "spec": spec, "status": status});
    proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value
}

/// It has no template, like a record.
fn failed(reason: &str, message: &str, failures: Value) -> Job {
    let condition = |kind| json!({"type": kind, "status": "True", "reason": reason, "message": message});
    job(json!({}), json!({"conditions": [condition("FailureTarget"), condition("Failed")], "failures": failures}))
}

/// How a Pod with the containers `main` and `other` and the sidecar `proxy` has failed.
fn failure_of(policy: &str, status: Value) -> String {
    let container = |name| json!({"name": name, "terminationMessagePolicy": policy});
    let sidecar = json!({"name": "proxy", "restartPolicy": "Always"});
    let spec = json!({"containers": [container("main"), container("other")], "initContainers": [sidecar]});
    let pod = proto::json::decode::<Pod>(json!({"spec": spec, "status": status}).to_string().as_bytes()).unwrap().value;
    failure::describe(&pod::failure(&pod.spec.unwrap(), &pod.status.unwrap(), false).unwrap().cause)
}

fn exited(name: &str, code: i32, reason: &str, message: &str) -> Value {
    json!({"name": name, "state": {"terminated": {"exitCode": code, "reason": reason, "message": message}}})
}

#[test]
fn only_the_reason_of_the_node_means_out_of_memory() {
    let killed = json!([exited("main", 137, "Error", "")]);
    assert_eq!(failure_of("File", json!({"containerStatuses": killed})), "exit 137 (SIGKILL)");
    let late = json!({"reason": "DeadlineExceeded", "message": "too long", "containerStatuses": killed});
    assert_eq!(failure_of("File", late), "exceeded the Pod's deadline (activeDeadlineSeconds)");
    let both = json!([exited("main", 1, "Error", ""), exited("other", 137, "OOMKilled", "")]);
    assert_eq!(failure_of("File", json!({"containerStatuses": both})), "out of memory (OOMKilled)");
}

#[test]
fn a_stopped_sidecar_is_not_the_cause_and_log_text_is_not_kept() {
    let status = json!({
        "initContainerStatuses": [exited("proxy", 143, "Error", "")],
        "containerStatuses": [exited("main", 2, "Error", "Traceback\nbad input\n")],
    });
    assert_eq!(failure_of("File", status.clone()), "exit 2, bad input");
    assert_eq!(failure_of("FallbackToLogsOnError", status), "exit 2");
    let unsynced = json!({"reason": "VolumeSyncFailed", "message": "I/O error: a log line"});
    assert_eq!(failure_of("FallbackToLogsOnError", unsynced), "VolumeSyncFailed");
}

#[test]
fn signals_have_their_names() {
    let names = [128, 129, 134, 137, 143, 159, 160, i32::MIN].map(failure::signal_name);
    let expected =
        [None, Some("SIGHUP"), Some("SIGABRT"), Some("SIGKILL"), Some("SIGTERM"), Some("SIGSYS"), None, None];
    assert_eq!(names, expected);
}

#[test]
fn the_failure_that_matched_the_policy_leads_however_rare() {
    let failures = json!([
        {"reason": "Error", "exitCode": 1, "pods": 9, "lastPod": "j-a"},
        {"reason": "Error", "exitCode": 42, "pods": 1, "lastPod": "j-b"},
    ]);
    let message = "Container main for pod ns/j-b failed with exit code 42 matching FailJob rule at index 1";
    let line = |reason| of(&failed(reason, message, failures.clone()), NOW).line;
    assert_eq!(line("PodFailurePolicy"), "1 of 10 Pods: exit 42; podFailurePolicy rule 1 failed the Job");
    assert_eq!(line("BackoffLimitExceeded"), "9 of 10 Pods: exit 1");
    assert_eq!(of(&failed("BackoffLimitExceeded", "the limit", json!([])), NOW).line, "the limit", "from release 0.1");
}

#[test]
fn a_full_list_from_another_writer_stays_valid() {
    let group = |code| JobFailure { reason: "Error".into(), exit_code: Some(code), pods: 1, ..Default::default() };
    let mut groups: Vec<JobFailure> = (1..=9).map(group).collect();
    failure::record(&mut groups, group(10));
    assert_eq!((groups.len(), groups.iter().map(|group| group.pods).sum()), (failure::GROUPS_MAX + 1, 10));
}

#[test]
fn a_back_off_ends_at_its_time_and_a_healthy_job_says_nothing() {
    let waiting = job(json!({}), json!({"backOff": {"failures": 1, "until": "1970-01-01T00:00:10.000000Z"}}));
    assert_eq!((state(&waiting, NOW), of(&waiting, NOW).reason.as_str()), (JobState::Waiting, "BackOff"));
    assert_eq!(state(&waiting, crate::time::later(NOW, 10)), JobState::Running);
    for healthy in [Job::default(), job(json!({"parallelism": 2}), json!({"active": 2}))] {
        let why = of(&healthy, NOW);
        assert_eq!((why.state, why.reason + &why.line + &why.next_step), (JobState::Running, String::new()));
    }
}

#[test]
fn each_objection_of_the_scheduler_gets_a_remedy() {
    let message = "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 Insufficient nvidia.com/gpu.";
    let status = json!({"active": 1, "waiting": {"reason": "Unschedulable", "message": message, "pods": 1}});
    let why = of(&job(json!({}), status), NOW);
    assert_eq!((why.state, why.running), (JobState::Waiting, 0));
    assert!(
        why.next_step.contains("request for nvidia.com/gpu with") && why.next_step.contains("toleration"),
        "{why:?}"
    );
}

#[test]
fn the_remedy_is_for_the_scarcest_resource_and_for_the_cause_of_a_taint() {
    let step = |message: &str| {
        let status = json!({"active": 1, "waiting": {"reason": "Unschedulable", "message": message, "pods": 1}});
        of(&job(json!({}), status), NOW).next_step
    };
    let scarce =
        step("0/6 nodes are available: 1 Insufficient memory, 4 Insufficient nvidia.com/gpu, 1 Insufficient x.");
    assert!(scarce.contains("request for nvidia.com/gpu with"), "{scarce}");
    for (tainted, needs_toleration) in [(1, false), (2, true)] {
        let step = step(&format!("{tainted} node(s) had untolerated taint(s). 1 node(s) have disk pressure."));
        assert!(step.starts_with("Free disk space") && step.contains("toleration") == needs_toleration, "{step}");
    }
}

#[test]
fn a_volume_that_needs_a_permanent_node_has_a_remedy_on_every_path() {
    for (reason, causes) in [
        ("Unschedulable", json!([{"type": "TemporaryNode", "count": 2}])),
        ("Unschedulable", json!([{"type": "ClaimUnusable", "name": "data"}, {"type": "TemporaryNode", "count": 2}])),
        ("FailedMount", json!([{"type": "TemporaryNode", "count": 1}])),
    ] {
        let status = json!({"active": 1, "waiting": {"reason": reason, "message": "m", "causes": causes, "pods": 1}});
        let step = of(&job(json!({}), status), NOW).next_step;
        assert!(step.contains("permanent node") && step.contains("allow-temporary-nodes=true`"), "{step}");
    }
}

#[test]
fn text_that_another_controller_wrote_is_made_printable() {
    let hostile = "\x1b[2J\n".repeat(200);
    let failures = json!([{"reason": hostile, "message": hostile, "lastPod": hostile, "pods": 1}]);
    let job = failed(&hostile, &hostile, failures);
    let explained = explanation::to_json(&explanation::of(&job, NOW, explanation::evidence(&job))).to_string();
    assert!(!explained.contains("\\u001b") && !explained.contains("\\n"), "{explained}");
    assert!(of(&job, NOW).line.len() <= super::TEXT_MAX);
}

/// The summaries for so many Pods with exit code 1, of which logs with these last lines were read.
fn summaries(pods: i32, lines: &[&str]) -> Vec<String> {
    let job = failed("BackoffLimitExceeded", "", json!([{"reason": "Error", "exitCode": 1, "pods": pods}]));
    let tail = |line: &&str| LogTail::new(&LogRun::default(), &[(*line).to_owned(), String::new()]);
    let evidence = Evidence { logs: lines.iter().map(tail).collect(), ..explanation::evidence(&job).remove(0) };
    explanation::of(&job, NOW, vec![evidence]).failures.into_iter().map(|group| group.summary).collect()
}

#[test]
fn a_log_line_is_counted_only_for_the_logs_that_were_read() {
    let lines = ["10:01 no route to 10.0.0.1 yet", "10:02 no route to 10.0.0.2 yet", "disk full"];
    assert_eq!(summaries(3, &lines), ["2 of 3 Pods: exit 1, no route to * yet", "1 of 3 Pods: exit 1, disk full"]);
    assert_eq!(summaries(40, &lines), ["40 of 40 Pods: exit 1 (last line in 2 of 3 sampled logs: no route to * yet)"]);
    assert_eq!(summaries(1, &["2026-03-02 15:27:35 ERROR 42"]), ["exit 1, ERROR 42"]);
    let statuses = ["HTTP 500", "HTTP 404", "HTTP 500", "HTTP 500"];
    assert_eq!(summaries(4, &statuses), ["3 of 4 Pods: exit 1, HTTP 500", "1 of 4 Pods: exit 1, HTTP 404"]);
    let distinct = summaries(7, &["a", "b", "c", "d", "f", "g", "h"]);
    assert_eq!((distinct.len(), &*distinct[0]), (5, "3 of 7 Pods: exit 1 (last line in 1 of 3 logs: f)"));
}

proptest! {
    #[test]
    fn groups_are_bounded_and_add_up(codes in prop::collection::vec(1..30i32, 1..200)) {
        let mut groups = Vec::new();
        for code in &codes {
            let new = JobFailure { reason: "Error".into(), exit_code: Some(*code), pods: 1, ..Default::default() };
            failure::record(&mut groups, new);
            prop_assert!(groups.len() <= failure::GROUPS_MAX + 1);
            prop_assert!(groups.iter().any(|group| group.exit_code == Some(*code)), "the latest cause is kept");
        }
        prop_assert_eq!(groups.iter().map(|group| group.pods).sum::<i32>(), i32::try_from(codes.len()).unwrap());
    }
}

fn queued(queue: Value, reason: &str, message: &str) -> super::Why {
    let refusal = json!({"type": "QuotaReserved", "status": "False", "reason": reason, "message": message});
    of(&job(json!({}), json!({"queue": queue, "conditions": [refusal]})), NOW)
}

#[test]
fn each_reason_of_a_queue_has_its_own_remedy() {
    for (reason, message, remedy) in [
        ("NoMatchingFlavor", "no quota for gpu", "`raftsman queue show q -n ns`"),
        ("ExceedsMaxQuota", "too large", "raise the quota"),
        ("Suspended", "held", "`raftsman queue resume q -n ns`"),
        ("Misconfigured", "LocalQueue q does not exist", "--overwrite kueue.x-k8s.io/queue-name=QUEUE"),
        ("Misconfigured", "ClusterQueue c lists a ResourceFlavor that does not exist: f", "create the ResourceFlavor"),
    ] {
        let why = queued(json!({"name": "q"}), reason, message);
        assert_eq!((why.state, &*why.reason), (JobState::Waiting, reason));
        assert_eq!(why.line, format!("waits in the queue q: {message}"));
        assert!(why.next_step.contains(remedy), "{why:?}");
    }
    let parked = queued(json!({"name": "q"}), "FailedCreate", "exceeded quota: team");
    assert!(parked.next_step.contains("describe quota -n ns") && parked.next_step.contains("holds no quota"));
}

#[test]
fn a_queued_job_names_the_dependency_whose_indexes_it_waits_for() {
    let refusal = json!({"type": "QuotaReserved", "status": "False", "reason": "Inadmissible"});
    let on = json!([{"name": "a", "state": crate::dependency::STATE_PARTIAL}]);
    let status = json!({"queue": {"name": "q"}, "conditions": [refusal], "dependencies": on});
    assert_eq!(of(&job(json!({}), status), NOW).line, "waits for more indexes of a");
}

#[test]
fn a_preemption_is_reported_until_the_next_admission() {
    let mut queue = json!({"name": "q", "eviction": {"reason": "Preempted", "message": "for another Job"}});
    let line = queued(queue.clone(), "WaitingForQuota", "full").line;
    assert_eq!(line, "waits for quota in the queue q; it was preempted: for another Job");
    queue["admission"] = json!({"clusterQueue": "c"});
    let why = queued(queue, "", "");
    assert_eq!((&*why.reason, &*why.line), ("Preempted", "is being preempted in the queue q: for another Job"));
}

#[test]
fn the_remedy_for_a_claim_depends_on_its_node() {
    let affinity = "0/2 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity";
    for (rest, expected) in [
        (", 1 node(s) were unschedulable. Claim \"a\" is on node n1, which is cordoned.".to_owned(), "uncordon n1`"),
        (", 1 Insufficient cpu. Claim \"a\" is on node n1.".to_owned(), "request for cpu"),
        (format!(". {}", crate::placement::CLAIMS_APART), "claims on one node"),
        (format!(". Node n1 {} 1 claim(s).", crate::placement::FULL_OF_VOLUMES), "kubectl get pv`"),
        (".".to_owned(), "kubectl describe pvc"),
    ] {
        let waiting = json!({"reason": "Unschedulable", "message": format!("{affinity}{rest}"), "pods": 1});
        let why = of(&job(json!({}), json!({"active": 1, "waiting": waiting})), NOW);
        assert!(why.next_step.contains(expected), "{why:?}");
    }
}

#[test]
fn gangs_and_reservations_change_the_remedy() {
    let why = |spec: Value, end: &str| {
        let message = format!("0/2 nodes are available: 2 Insufficient cpu. {end}");
        of(&job(spec, json!({"active": 1, "waiting": {"reason": "Unschedulable", "message": message, "pods": 1}})), NOW)
    };
    let reserved = why(json!({}), "Reserved node n1; expected to start when running Pods end.");
    assert!(reserved.next_step.starts_with("It starts when the Pods on its reserved node have"), "{reserved:?}");
    assert!(why(json!({}), crate::placement::NEVER_FITS).next_step.starts_with("No suitable node is large enough"));
    let mut gang = json!({"parallelism": 4, "scheduling": {"schedulingPolicy": {"gang": {}}}});
    let waiting = json!({"reason": "Unschedulable", "message": "0/2 nodes are available.", "pods": 1});
    let replacement = of(&job(gang.clone(), json!({"active": 4, "waiting": waiting})), NOW);
    assert!(!replacement.line.contains("gang") && !replacement.next_step.contains("No Pod starts"), "{replacement:?}");
    gang["scheduling"]["schedulingConstraints"] = json!({"topology": [{"key": "rack"}]});
    let gang = why(gang, crate::placement::NEVER_FITS);
    assert!(gang.line.contains("gang of 4 Pods") && gang.next_step.contains("label rack, or a lower"), "{gang:?}");
    assert!(!gang.next_step.contains("when others finish"), "{gang:?}");
}

#[test]
fn a_preemptor_waits_for_its_victims() {
    let step = |message: &str| {
        let refusal = json!({"type": "PodScheduled", "status": "False", "message": message});
        let status = json!({"nominatedNodeName": "n1", "conditions": [refusal]}).to_string();
        let status = proto::json::decode(status.as_bytes()).unwrap().value;
        let (wait, _) = super::pod::wait(&Default::default(), &status).unwrap();
        let waiting = json!({"reason": wait.reason, "message": wait.message, "pods": 1});
        of(&job(json!({}), json!({"active": 1, "waiting": waiting})), NOW).next_step
    };
    assert!(step("1 Insufficient cpu.").contains("the preempted Pods"));
    assert!(step("Reserved node n1; expected to start when running Pods end.").contains("its reserved node"));
}

#[test]
fn a_queued_job_without_nodes_gets_the_remedy_for_its_cause() {
    let cordoned = "flavor a: 0/2 nodes are available: 1 node(s) didn't match Pod's node affinity/selector, 1 node(s) were unschedulable.";
    for (reason, message, remedy) in [
        ("WaitingForNodes", "1 Insufficient cpu.", "job-min-parallelism=1"),
        ("Unschedulable", cordoned, "uncordon"),
        ("Unschedulable", "2 node(s) didn't match Pod's node affinity/selector.", "the flavor's nodeLabels"),
        ("PodsReadyTimeout", r#"FailedMount: secret "s" not found"#, "create secret generic s"),
    ] {
        let refusal = json!({"type": "QuotaReserved", "status": "False", "reason": reason, "message": message});
        let spec = json!({"parallelism": 2, "template": {"spec": {}}});
        let why = of(&job(spec, json!({"queue": {"name": "q"}, "conditions": [refusal]})), NOW);
        assert_eq!((why.state, &*why.reason), (JobState::Waiting, reason));
        assert!(why.next_step.contains(remedy) && !why.next_step.contains("Label a node"), "{why:?}");
    }
}

#[test]
fn an_array_tells_its_pending_pods_limit_and_interruptions() {
    let lost = json!({"reason": "PreemptionByScheduler", "message": "m", "time": "2026-03-02T00:00:00Z", "pods": 1, "runSeconds": 20, "nodes": ["n1"]});
    let queue =
        json!({"name": "q", "admission": {"minCount": 1, "pending": 3, "runSeconds": 90}, "interruptions": [lost]});
    let explain = |active| explanation::of(&job(json!({}), json!({"queue": queue, "active": active})), NOW, Vec::new());
    let notes = [
        "waits in the queue q for quota and nodes for another 3 Pods",
        "the queue q lets each Pod run for at most 90s",
        "preempted at 2026-03-02T00:00:00Z, losing 1 Pod on n1 after 20s: m",
    ];
    assert_eq!(explain(1).notes, notes);
    assert_eq!([explain(0).state, explain(0).message], ["Waiting", notes[0]]);
}

#[test]
fn a_queues_limit_is_not_blamed_on_the_jobs_own_deadline() {
    let why = of(&failed("DeadlineExceeded", crate::job_demand::RUN_LIMIT_EXCEEDED, json!([])), NOW);
    assert!(why.line.contains("its queue") && why.next_step.contains("max-run-time"), "{why:?}");
}

#[test]
fn a_pinned_job_is_told_why_its_node_is_out_of_service() {
    for (causes, is_queued, remedy) in [
        ("Cordoned", false, "uncordon"),
        ("Cordoned", true, "uncordon"),
        ("Cordoned UntoleratedTaint", false, "uncordon"),
        ("AgentOutdated", false, "Upgrade the agents"),
        ("AgentOutdated", true, "Upgrade the agents"),
        ("UntoleratedTaint NodeUnhealthy", false, "health check"),
        ("UntoleratedTaint NodeUnreachable", true, "Start the agents"),
        ("UntoleratedTaint", true, "out of service"),
        ("AvoidedNode", false, "avoids"),
        ("ReservedForOthers", false, "a new Job may"),
        ("Cordoned NeverFits", false, "Label a node"),
        ("Cordoned NeverFits", true, "Label a node"),
    ] {
        let typed =
            Value::from_iter(causes.split(' ').chain(["NodeSelector"]).map(|it| json!({"type": it, "count": 1})));
        let refusal = json!({"type": "QuotaReserved", "status": "False", "reason": "Unschedulable", "causes": typed});
        let status = match is_queued {
            true => json!({"queue": {"name": "q"}, "conditions": [refusal]}),
            false => json!({"active": 1, "waiting": {"reason": "Unschedulable", "pods": 1, "causes": typed}}),
        };
        let step = of(&job(json!({"template": {"spec": {"nodeSelector": {"a": "b"}}}}), status), NOW).next_step;
        assert!(step.contains(remedy) && !step.contains("For other nodes"), "{causes}: {step}");
    }
}

#[test]
fn retries_in_place_name_their_node() {
    let notes = |policy: &str, limit: i32, pods: i32| {
        let failures = json!([{"reason": "Error", "exitCode": 1, "pods": pods, "lastNode": "n1"}]);
        let spec = json!({"backoffLimit": limit, "template": {"spec": {"restartPolicy": policy}}});
        let job = Job { spec: job(spec, json!({})).spec, ..failed("BackoffLimitExceeded", "", failures) };
        explanation::of(&job, NOW, Vec::new()).notes.concat()
    };
    let one = notes("OnFailure", 3, 1);
    assert!(one.starts_with("all attempts were on node n1") && one.contains("restartPolicy: Never"), "{one}");
    assert!(notes("OnFailure", 3, 2).starts_with("each Pod made all its attempts on one node"));
    assert_eq!([notes("Never", 3, 1), notes("OnFailure", 0, 1)], ["", ""]);
}

#[test]
fn what_a_pod_avoids_is_bounded() {
    let errors = |nodes: usize, devices: usize| {
        let avoided = json!({"broken": vec!["n"; nodes], "suspect": vec!["n"; nodes]});
        let pod = json!({"avoidedNodes": avoided, "avoidedDevices": vec![json!({"node": "n"}); devices]});
        let (job, mut errors) = (job(json!({"template": {"spec": pod}}), json!({})), crate::field::Errors::default());
        crate::avoidance::validate_pod(super::pod_spec(&job).unwrap(), &crate::field::Path::new("spec"), &mut errors);
        errors.len()
    };
    assert_eq!([errors(16, 256), errors(16, 257), errors(17, 256)], [0, 1, 2]);
}
