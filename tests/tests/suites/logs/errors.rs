//! A log that cannot be read, or is cut off, is an error for every client.

use serde_json::json;
use tests::cluster::Cluster;
use tests::members::{Members, Program, Setup};
use tests::turn::LIGHT;

use super::{Site, assert_has};

#[test]
fn a_container_without_the_requested_run_is_an_error() {
    let site = Site::new(Cluster::shared("logs-errors"));
    let mut blocked = site.manifest("blocked", "true", "", "Never");
    blocked["spec"]["template"]["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "absent"}}]);
    site.client.create(&blocked);
    site.submit("once", "echo hello", "");
    site.submit("suspended", "true", r#""suspend": true"#);

    let pod = site.pod("blocked", "CreateContainerConfigError");
    let waiting = format!(r#"container "main" in pod "{pod}" is waiting to start: CreateContainerConfigError"#);
    for flag in ["--follow=false", "--follow"] {
        assert_has(&site.kubectl_logs(&[&pod, flag, "--pod-running-timeout=1s"]).fails(1), &waiting);
    }
    assert_has(&site.job_logs(&["blocked"]).fails(1), &waiting);
    assert_has(&site.grpc(json!({"pod": pod})).fails(64 + 3), &waiting);
    assert_has(&site.job_logs(&["suspended"]).fails(1), "has no Pods");

    site.wait("once", "Complete");
    let pod = site.pod("once", "");
    let no_previous = format!(r#"previous terminated container "main" in pod "{pod}" not found"#);
    assert_has(&site.kubectl_logs(&[&pod, "--previous"]).fails(1), &no_previous);
    assert_has(&site.job_logs(&["once", "--previous"]).fails(1), &no_previous);
    for (request, message) in [
        (json!({"pod": pod, "container": "other"}), "container other is not valid for pod"),
        (json!({"pod": pod, "tail_lines": -1}), "tailLines: Invalid value: -1"),
        (json!({"pod": pod, "run": 1}), "has no run 1"),
        (json!({"pod": pod, "resume": "0.x"}), "invalid resume"),
    ] {
        assert_has(&site.grpc(request).fails(64 + 3), message);
    }
}

#[test]
fn previous_is_the_run_in_the_last_state_also_during_a_back_off() {
    let site = Site::new(Cluster::shared("logs-previous"));
    site.client.create(&site.manifest("looping", "echo try $try; exit 1", "", "OnFailure"));
    let pod = site.pod("looping", "CrashLoopBackOff");
    let restarts = || site.client.get("pod", &pod)["status"]["containerStatuses"][0]["restartCount"].as_u64().unwrap();
    let (before, previous, after) = (restarts(), site.kubectl_logs(&[&pod, "--previous"]).ok(), restarts());
    assert!((before..=after).any(|run| previous == format!("try {}\n", run + 1)), "{before} {after} {previous}");
    site.client.delete("job", "looping");
}

#[test]
fn a_lost_agent_fails_kubectl_while_job_logs_continues_within_the_line() {
    let _turn = LIGHT.take();
    let members = Members::start_with(Setup { count: 1, nodes: vec!["n1".into()], ..Setup::of(Program::Server) });
    let mut agent = members.agent("n1");
    let site = Site::new(members.admin(0, "default"));
    site.submit("cut", "echo one; printf tw; gate end; echo o; printf last", "");
    let pod = site.pod("cut", r#""phase":"Running""#);
    let (kubectl, own) = (site.follow_pod(&pod), site.follow_job("cut"));
    kubectl.wait_for("one\n");
    own.wait_for("one\ntw");
    agent.kill();
    site.open("end");
    kubectl.end().fails(1);
    assert_has(&site.kubectl_logs(&[&pod]).fails(1), "(ServiceUnavailable): the agent of node n1 is not connected");
    assert_has(&site.job_logs(&["cut"]).fails(1), "is incomplete: the agent of node n1 is not connected");
    let _agent = members.agent("n1");
    assert_eq!(own.end().ok(), "one\ntwo\nlast");
}
