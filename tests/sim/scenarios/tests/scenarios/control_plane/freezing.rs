//! A node that cannot renew its Lease freezes its Pods, and thaws only those that nothing can have replaced.

use std::thread::sleep;

use client::api::time::parse_rfc3339;
use serde_json::{Value, json};
use tests::certificates::now;
use tests::cluster::Client;
use tests::patience::seconds;
use tests::sim::{Machine, heal_network, scenario};
use tests::simulated::job;
use tests::team::Team;

/// Starts a Job without retries whose Pod tolerates 20 seconds, and returns the Pod's name. `fields` belong to the Pod's spec.
fn run(admin: &Client, name: &str, simulate: &str, fields: &Value) -> String {
    let mut job = job(name, &format!("record=true,{simulate}"), json!({"backoffLimit": 0}));
    let pod = &mut job["spec"]["template"]["spec"];
    pod["tolerations"] = json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute",
        "tolerationSeconds": 20}]);
    pod.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    admin.create(&job);
    running_pod(admin, name)
}

fn running_pod(admin: &Client, job: &str) -> String {
    let is_running = |pod: &Value| pod["status"]["phase"] == "Running";
    let pods = admin.wait_for_pods(job, seconds(20), |pods| pods.iter().any(is_running));
    pods.into_iter().find(is_running).unwrap()["metadata"]["name"].as_str().unwrap().to_owned()
}

fn start(agent_flags: &[&str]) -> (Team, Client) {
    let mut team = Team::start();
    team.join_agent("n1", &[&["--runtime", "simulated"], agent_flags].concat());
    let admin = team.admin();
    (team, admin)
}

fn frozen_condition(pod: &Value) -> &Value {
    let mut conditions = pod["status"]["conditions"].as_array().unwrap().iter();
    conditions.find(|condition| condition["type"] == "raftsman.io/Frozen").unwrap_or(&Value::Null)
}

fn exit(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]["state"]["terminated"]
}

fn time(exit: &Value, field: &str) -> i64 {
    parse_rfc3339(exit[field].as_str().unwrap()).unwrap().timestamp()
}

fn lifetime(pod: &Value) -> i64 {
    time(exit(pod), "finishedAt") - time(exit(pod), "startedAt")
}

fn wait_for_end(admin: &Client, pod: &str) -> Value {
    admin.wait_for("pod", pod, seconds(120), |pod| !exit(pod).is_null() && pod["status"]["phase"] != "Running")
}

/// The agent's record of the Pod's container.
fn record(team: &Team, pod: &Value) -> Value {
    let uid = pod["metadata"]["uid"].as_str().unwrap();
    let path = team.data_dir("n1").join("agent/simulated").join(uid).join("main.0");
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

#[test]
fn a_job_with_the_defaults_survives_six_minutes_without_its_server() {
    scenario(|| {
        let (mut team, admin) = start(&[]);
        admin.create(&job("week", "run=330s", json!({"backoffLimit": 0})));
        let pod = running_pod(&admin, "week");
        team.stop("a");
        sleep(seconds(360));
        team.restart("a");

        admin.wait_for("pod", &pod, seconds(60), |pod| frozen_condition(pod)["reason"] == "Thawed");
        let why = admin.raftsman(&["job", "why", "week"]).stdout;
        assert!(why.contains("was frozen for 1m"), "{why}");
        let pod = wait_for_end(&admin, &pod);
        admin.wait_for_job("week", "Complete", seconds(5));
        assert!((390..=420).contains(&lifetime(&pod)), "it stood still from 300 s on: {pod}");
        let frozen = frozen_condition(&pod);
        assert!(frozen["status"] == "False" && frozen["reason"] == "Thawed", "{pod}");
        assert!(frozen["message"].as_str().unwrap().starts_with("The Pod was frozen for 1m"), "{pod}");
    });
}

#[test]
fn only_time_limits_count_a_freeze_and_a_failure_after_it_is_the_nodes() {
    scenario(|| {
        let (mut team, admin) = start(&[]);
        let limited = run(&admin, "limited", "run=1h", &json!({"runDeadlineSeconds": 40}));
        let silent = run(&admin, "silent", "hang=true", &json!({"stallDeadlineSeconds": 60}));
        let failing = run(&admin, "failing", "run=40s,exit=1", &json!({}));
        let unfrozen = run(&admin, "unfrozen", "run=1h", &json!({"requiredNodeFeatures": ["GracefulFencing"]}));
        // The containers freeze while no agent runs, and the next agent starts during the outage too.
        team.kill("n1");
        team.kill("a");
        sleep(seconds(30));
        team.relaunch("n1");
        sleep(seconds(50));
        team.restart("a");
        team.wait_ready("n1");

        let limited = wait_for_end(&admin, &limited);
        assert!(limited["status"]["reason"] == "RunDeadlineExceeded" && lifetime(&limited) <= 42, "{limited}");
        assert_eq!(frozen_condition(&limited)["reason"], "Killed", "{limited}");
        let unfrozen = wait_for_end(&admin, &unfrozen);
        assert!(exit(&unfrozen)["exitCode"] == 143 && frozen_condition(&unfrozen).is_null(), "{unfrozen}");
        let failing = wait_for_end(&admin, &failing);
        assert!(failing["status"]["reason"] == "NodeUnreachable" && exit(&failing)["exitCode"] == 1, "{failing}");
        assert!(failing["status"]["conditions"].to_string().contains("DisruptionTarget"), "{failing}");
        assert!(failing["status"]["message"].to_string().contains("exited with code 1 after the thaw"), "{failing}");
        let silent = wait_for_end(&admin, &silent);
        assert!(silent["status"]["reason"] == "Stalled" && lifetime(&silent) >= 120, "{silent}");
    });
}

#[test]
fn a_pod_that_was_deleted_or_given_up_during_a_partition_is_never_thawed() {
    scenario(|| {
        let (team, admin) = start(&[]);
        let [kept, deleted, lost] = ["kept", "deleted", "lost"].map(|name| run(&admin, name, "run=1h", &json!({})));
        admin.patch("pod", &deleted, &json!({"metadata": {"finalizers": ["example.com/keep"]}}));
        // Shorter than a lapse of the Lease, after which the agent would list its Pods anyway.
        Machine::at(team.data_dir("n1")).isolate();
        sleep(seconds(22));
        admin.start_delete("pod", &deleted);
        admin.patch("pod", &format!("{lost}/status"), &json!({"status": {"phase": "Failed", "reason": "NodeLost"}}));
        heal_network();

        admin.wait_for("pod", &kept, seconds(20), |pod| frozen_condition(pod)["reason"] == "Thawed");
        sleep(seconds(3));
        for name in [deleted, lost] {
            let record = record(&team, &admin.get("pod", &name));
            assert!(record["has_ended"] == true && record["freeze"]["at"].is_object(), "{name}: {record}");
            assert!(record["freeze"]["thawed_at"].is_null(), "{name}: {record}");
        }
    });
}

#[test]
fn a_freeze_ends_in_a_kill_after_its_timeout() {
    scenario(|| {
        let (mut team, admin) = start(&["--freeze-timeout", "15s"]);
        let pod = run(&admin, "long", "run=1h", &json!({}));
        team.kill("a");
        let fault_at = now();
        sleep(seconds(45));
        team.restart("a");

        let pod = wait_for_end(&admin, &pod);
        assert!(pod["status"]["reason"] == "NodeUnreachable" && exit(&pod)["exitCode"] == 137, "{pod}");
        assert!((25..=36).contains(&(time(exit(&pod), "finishedAt") - fault_at)), "{pod}");
    });
}

#[test]
fn a_gang_with_a_checkpoint_tolerates_a_minute_unless_the_cluster_has_a_default() {
    scenario(|| {
        let tolerated = |admin: &Client, name: &str, is_gang: bool, checkpoint: Value| {
            let mut job = job(name, "run=1h", json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2}));
            if is_gang {
                job["spec"]["scheduling"] = json!({"schedulingPolicy": {"gang": {}}});
            }
            let pod = &mut job["spec"]["template"]["spec"];
            pod["volumes"] = json!([{"name": "work", "files": {"checkpoint": checkpoint}}]);
            pod["containers"][0]["volumeMounts"] = json!([{"name": "work", "mountPath": "/work"}]);
            admin.create(&job);
            let pods = admin.wait_for_pods(name, seconds(10), |pods| !pods.is_empty());
            let mut tolerations = pods[0]["spec"]["tolerations"].as_array().unwrap().iter();
            let toleration = tolerations.find(|toleration| toleration["key"] == "node.kubernetes.io/unreachable");
            toleration.unwrap()["tolerationSeconds"].clone()
        };
        let mut team = Team::start();
        let admin = team.admin();
        assert_eq!(tolerated(&admin, "both", true, json!({"path": "state"})), 60);
        assert_eq!(tolerated(&admin, "gang", true, Value::Null), 300);
        assert_eq!(tolerated(&admin, "array", false, json!({"path": "state"})), 300);
        team.stop("a");
        team.start_as("a", &["server", "--default-unreachable-toleration", "300s"]);
        assert_eq!(tolerated(&admin, "configured", true, json!({"path": "state"})), 300);
    });
}
