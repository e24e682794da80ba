//! Self-fencing on a node that does not freeze, and the replacement of Pods, at the times that docs/reference/nodes.md gives.

use std::process::Command;
use std::thread::sleep;

use client::api::time::parse_rfc3339;
use serde_json::{Value, json};
use tests::certificates::now;
use tests::cluster::{Client, Daemon};
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::process::binary;
use tests::sim::{Machine, heal_network, scenario};
use tests::simulated::job;

fn start(flags: &[&str]) -> (Members, Client) {
    let (nodes, flags) = (vec!["n1".into(), "n2".into()], flags.iter().map(ToString::to_string).collect());
    let members = Members::start_with(Setup { count: 1, nodes, flags, ..Setup::of(Program::Server) });
    let client = members.admin(0, "default");
    (members, client)
}

fn agent_without_freezing(members: &Members) -> Daemon {
    let mut command = Command::new(binary("raftsman"));
    command.envs([("RAFTSMAN_RUNTIME", "simulated"), ("RAFTSMAN_FREEZE_TIMEOUT", "0")]);
    members.start_agent("n1", command)
}

/// Starts a Job that runs for two minutes, and returns the name of its Pod.
fn run(client: &Client, name: &str, toleration: Option<u32>, restart_policy: &str) -> String {
    let mut job = job(name, "run=120s", json!({}));
    let pod = &mut job["spec"]["template"]["spec"];
    pod["restartPolicy"] = restart_policy.into();
    if let Some(seconds) = toleration {
        pod["tolerations"] = json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists",
            "effect": "NoExecute", "tolerationSeconds": seconds}]);
    }
    client.create(&job);
    let pods = client.wait_for_pods(name, seconds(5), |pods| pods.iter().any(is_running));
    pods[0]["metadata"]["name"].as_str().unwrap().to_owned()
}

fn is_running(pod: &Value) -> bool {
    pod["status"]["phase"] == "Running"
}

/// The Pod's own node has stopped it within 20 s of the fault, has not restarted it, and its Job has replaced it.
#[track_caller]
fn assert_fenced(client: &Client, pod: &str, fault_at: i64) {
    let pod = client.wait_for("pod", pod, seconds(20), |pod| pod["status"]["phase"] == "Failed");
    let container = &pod["status"]["containerStatuses"][0];
    let end = &container["state"]["terminated"];
    assert!(end["reason"] == "NodeUnreachable" && container["restartCount"] == 0, "{pod}");
    let after = parse_rfc3339(end["finishedAt"].as_str().unwrap()).unwrap().timestamp() - fault_at;
    // The last renewal may be 10 s old, and the grace period is 3 s.
    assert!((7..=20).contains(&after), "it ended {after} s after the fault");
    let job = pod["metadata"]["labels"]["job-name"].as_str().unwrap();
    client.wait_for_pods(job, seconds(15), |pods| pods.iter().any(is_running));
}

#[track_caller]
fn assert_completes(client: &Client, jobs: [(&str, u64); 3]) {
    for (name, failures) in jobs {
        let job = client.wait_for_job(name, "Complete", seconds(125));
        assert_eq!(job["status"]["failed"].as_u64().unwrap_or(0), failures, "{job}");
    }
}

fn wait_healthy(client: &Client) -> Value {
    client.wait_for_condition("node", "n1", "Ready", seconds(15));
    client.wait_for("node", "n1", seconds(10), |node| node["spec"]["taints"].is_null())
}

#[test]
fn a_node_that_comes_back_continues_its_pods_or_has_them_ended() {
    scenario(|| {
        let (members, client) = start(&["--node-grace", "20"]);
        let _agent = agent_without_freezing(&members);
        run(&client, "patient", Some(300), "Never");
        let fenced = [run(&client, "hasty", Some(0), "Never"), run(&client, "again", Some(20), "OnFailure")];
        let _other = members.simulated_agent("n2");
        client.patch("node", "n2", &json!({"spec": {"unschedulable": true}}));
        sleep(seconds(30));
        assert!(client.list("pods", "").iter().all(is_running), "a healthy node stops nothing");

        Machine::at(members.folder().join("agent-n1")).isolate();
        let fault_at = now();
        client.wait_for("node", "n1", seconds(26), |node| node["spec"]["taints"].is_array());
        sleep(seconds(10));
        assert_eq!(client.list("pods", "").len(), 3, "nothing is replaced yet");
        heal_network();
        fenced.iter().for_each(|pod| assert_fenced(&client, pod, fault_at));

        // The agent registers its deleted Node again, and its Pods continue.
        let uid = wait_healthy(&client)["metadata"]["uid"].take();
        client.start_delete("node", "n1");
        client.wait_for("node", "n1", seconds(15), |node| node["metadata"]["uid"] != uid);
        assert_completes(&client, [("patient", 0), ("hasty", 1), ("again", 1)]);
    });
}

#[test]
fn an_outage_of_the_control_plane_touches_nothing_that_tolerates_it() {
    scenario(|| {
        let (members, client) = start(&[]);
        let _agent = agent_without_freezing(&members);
        run(&client, "long", Some(300), "Never");
        run(&client, "default", None, "Never");
        let short = run(&client, "short", Some(20), "Never");

        members.freeze(0);
        let fault_at = now();
        sleep(seconds(60));
        members.thaw(0);
        assert_fenced(&client, &short, fault_at);
        wait_healthy(&client);
        assert_completes(&client, [("long", 0), ("default", 0), ("short", 1)]);
        let events = client.get_raw("/api/v1/events?fieldSelector=reason%3DNodeNotReady").unwrap();
        assert!(!events.contains("NodeNotReady"), "the outage counted against the node: {events}");
    });
}
