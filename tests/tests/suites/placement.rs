//! Placement with real processes: host ports, a reservation, and the credentials of a node.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::placement::{node_of, pod, refused};
use tests::process::{assert_has, binary, free_port};
use tests::turn::LIGHT;

/// The scheduler holds back the second Pod, and the agent those that name their node.
#[test]
fn pods_with_a_sidecar_take_turns_on_a_port() {
    let client = Cluster::shared("same-port");
    let port = free_port();
    let spec = |node: Value| {
        let sleeper = |name| json!({"name": name, "image": "any", "command": ["sleep", "3600"]});
        let mut sidecar = sleeper("sidecar");
        (sidecar["restartPolicy"], sidecar["ports"]) = (json!("Always"), json!([{"containerPort": port}]));
        json!({"nodeName": node, "initContainers": [sidecar], "containers": [sleeper("main")]})
    };
    client.create(&pod("first", spec(Value::Null)));
    let node = client.wait_for_pod("first", "Running")["spec"]["nodeName"].clone();
    client.create(&pod("second", spec(Value::Null)));
    let why = format!("{port}/TCP is in use, and a Pod with more than one container cannot share a declared port");
    let message =
        format!("0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports ({why}).");
    refused(&client, "second", &message);
    for name in ["pinned", "cancelled"] {
        client.create(&pod(name, spec(node.clone())));
    }
    client.wait_for_event("pinned", &format!("Waiting for port {port}/TCP, which Pod {}/first uses", client.namespace));
    assert_eq!(client.get("pod", "pinned")["status"]["phase"], "Pending");
    client.kubectl(&["delete", "pod", "cancelled", "--grace-period=30", "--timeout=60s"]).ok();
    for (ends, follows) in [("first", "pinned"), ("pinned", "second")] {
        client.delete("pod", ends);
        client.wait_for_pod(follows, "Running");
    }
    client.delete("pod", "second");
}

#[test]
fn a_simulated_node_runs_pods_with_its_own_credentials() {
    // Members would take a turn for three.
    let _turn = LIGHT.take();
    let members = Members::start_with(Setup { count: 1, nodes: vec!["n1".into()], ..Setup::of(Program::Server) });
    let mut command = Command::new(binary("raftsman"));
    command.env("RAFTSMAN_RUNTIME", "simulated");
    let _agent = members.start_agent("n1", command);
    let client = members.admin(0, "default");
    client.create(&tests::simulated::job("hello", "run=0s", json!({})));
    client.wait_for_job("hello", "Complete", seconds(60));
    client.kubectl(&["delete", "job", "hello", "--cascade=foreground", "--timeout=60s"]).ok();
}

#[test]
fn kubectl_shows_the_node_that_a_pod_has_reserved() {
    let cluster = Cluster::start(&["--runtime", "simulated", "--node-name", "n1", "--reserve-after", "1s"]);
    let client = cluster.client();
    let large = json!({"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "40"}}}]});
    client.create(&pod("first", large.clone()));
    node_of(&client, "first");
    client.create(&pod("second", large));
    refused(&client, "second", "0/1 nodes are available: 1 Insufficient cpu. Reserved node n1;");
    assert_has(&client.kubectl(&["get", "pod", "second", "-o", "wide"]).ok(), &[" n1 "]);
    client.delete("pod", "first");
    assert_eq!(node_of(&client, "second"), "n1");
}
