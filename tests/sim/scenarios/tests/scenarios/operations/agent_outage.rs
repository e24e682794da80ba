//! An agent that starts while it cannot acquire its Lease.

use std::thread::sleep;

use client::api::time::parse_rfc3339;
use serde_json::{Value, json};
use tests::certificates::now;
use tests::cluster::Client;
use tests::patience::seconds;
use tests::sim::{Machine, heal_network, scenario};
use tests::simulated::template;
use tests::team::Team;

fn run(admin: &Client, name: &str, simulate: &str, fields: Value) {
    let mut pod = template(&format!("record=true,{simulate}"));
    (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
    pod["metadata"]["name"] = json!(name);
    pod["spec"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    admin.create(&pod);
    admin.wait_for_pod(name, "Running");
}

fn time(pod: &Value, state: &str, field: &str) -> i64 {
    parse_rfc3339(pod["status"]["containerStatuses"][0]["state"][state][field].as_str().unwrap()).unwrap().timestamp()
}

fn supervises(mut team: Team, begin_outage: fn(&mut Team), end_outage: fn(&mut Team)) {
    team.join_agent("n1", &["--runtime", "simulated", "--freeze-timeout", "10s"]);
    let admin = team.admin();
    let tolerations = |seconds: Option<u32>| json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]);
    run(&admin, "in-time", "run=15s", json!({"activeDeadlineSeconds": 20}));
    run(&admin, "active", "run=1h", json!({"activeDeadlineSeconds": 20}));
    run(&admin, "run", "run=1h", json!({"runDeadlineSeconds": 45}));
    run(&admin, "fenced", "run=1h", json!({"tolerations": tolerations(Some(40))}));
    run(&admin, "restarts", "run=20s,exit=1", json!({"restartPolicy": "OnFailure", "tolerations": tolerations(None)}));
    team.kill("n1");
    begin_outage(&mut team);
    team.relaunch("n1");
    sleep(seconds(30));
    assert_eq!(team.stop("n1"), Some(0));
    team.relaunch("n1");
    sleep(seconds(30));
    let outage_end = now();
    end_outage(&mut team);
    team.wait_ready("n1");

    admin.wait_for_pod("in-time", "Succeeded");
    for (name, reason, expected) in [
        ("active", "DeadlineExceeded", 19..=21),
        ("run", "RunDeadlineExceeded", 44..=46),
        ("fenced", "NodeUnreachable", 39..=50),
    ] {
        let pod = admin.wait_for_pod(name, "Failed");
        let ran = time(&pod, "terminated", "finishedAt") - time(&pod, "terminated", "startedAt");
        assert!(pod["status"]["reason"] == reason && expected.contains(&ran), "{name} ran for {ran} s: {pod}");
    }
    let pod = admin
        .wait_for("pod", "restarts", seconds(10), |pod| pod["status"]["containerStatuses"][0]["restartCount"] == 1);
    assert!(time(&pod, "running", "startedAt") >= outage_end, "{pod}");
}

#[test]
fn limits_hold_while_packets_are_dropped() {
    scenario(|| supervises(Team::start(), |team| Machine::at(team.data_dir("n1")).isolate(), |_| heal_network()));
}

#[test]
fn limits_hold_while_the_server_has_no_quorum() {
    scenario(|| {
        let mut team = Team::start();
        team.join_server("b", &[]);
        team.join_server("c", &[]);
        supervises(team, |team| ["b", "c"].into_iter().for_each(|name| team.kill(name)), |team| team.restart("b"));
    });
}

#[test]
fn changes_during_the_outage_apply_afterwards() {
    scenario(|| {
        let mut team = Team::start();
        team.join_agent("n1", &["--runtime", "simulated"]);
        let admin = team.admin();
        for name in ["deleted", "replaced", "shortened"] {
            run(&admin, name, "run=1h", json!({}));
        }
        let uid = admin.get("pod", "replaced")["metadata"]["uid"].clone();
        let records = team.data_dir("n1").join("agent/simulated").join(uid.as_str().unwrap());
        Machine::at(team.data_dir("n1")).isolate();
        team.relaunch("n1");
        admin.start_delete("pod", "deleted");
        admin.patch("pod", "replaced/status", &json!({"status": {"phase": "Failed"}}));
        admin.delete("pod", "replaced");
        admin.patch("pod", "shortened", &json!({"spec": {"activeDeadlineSeconds": 5}}));
        sleep(seconds(15));
        assert!(records.exists() && team.log("n1").contains("supervising Pods"));
        heal_network();

        run(&admin, "replaced", "run=1h", json!({}));
        assert_eq!(admin.wait_for_pod("shortened", "Failed")["status"]["reason"], "DeadlineExceeded");
        sleep(seconds(5));
        assert!(!records.exists() && admin.get_raw("/api/v1/namespaces/default/pods/deleted").is_err());
    });
}
