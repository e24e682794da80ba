//! Where Pods go, and why they go nowhere: a cluster of three simulated nodes.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{binary, free_port};
use tests::turn::LIGHT;

/// A Pod that runs until it is deleted; `spec` is merged into its spec.
fn pod(name: &str, spec: Value) -> String {
    let mut object = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "annotations": {"raftsman.io/simulate": "run=3600s,exit=0"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "main", "image": "any"}]},
    });
    for (field, value) in spec.as_object().unwrap() {
        object["spec"][field] = value.clone();
    }
    object.to_string()
}

fn create(client: &Client, manifest: &str) {
    client.kubectl_with(&["create", "-f", "-"], manifest).ok();
}

/// The node of a Pod, once it has one.
#[track_caller]
fn node_of(client: &Client, name: &str) -> String {
    eventually(seconds(60), || {
        let pod = client.get("pod", name);
        pod["spec"]["nodeName"].as_str().map(str::to_owned).ok_or_else(|| pod["status"].to_string())
    })
}

/// Waits until the Pod is told why it fits nowhere.
#[track_caller]
fn refused(client: &Client, name: &str, expected: &str) {
    eventually(seconds(60), || {
        let pod = client.get("pod", name);
        let conditions = pod["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let told = conditions.iter().find(|condition| condition["type"] == "PodScheduled");
        match told {
            // After a minute, the scheduler may add a sentence.
            Some(told) if told["message"].as_str().is_some_and(|message| message.starts_with(expected)) => {
                assert_eq!((&told["status"], &told["reason"]), (&json!("False"), &json!("Unschedulable")));
                Ok(())
            }
            _ => Err(format!("{conditions:?}")),
        }
    });
}

fn nodes(client: &Client) -> Vec<String> {
    let text = client.kubectl_anywhere(&["get", "nodes", "-o", "name"]).ok();
    text.lines().map(|line| line.trim_start_matches("node/").to_owned()).collect()
}

/// A Job of four Pods that run until they are deleted, each on a node of its own.
fn hermits() -> String {
    let far = json!({
        "topologyKey": "kubernetes.io/hostname",
        "labelSelector": {},
        "matchLabelKeys": ["batch.kubernetes.io/job-name"],
    });
    let template = json!({
        "metadata": {"annotations": {"raftsman.io/simulate": "run=3600s,exit=0"}},
        "spec": {
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": "any"}],
            "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [far]}},
        },
    });
    let spec = json!({"parallelism": 4, "completions": 4, "template": template});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "hermits"}, "spec": spec}).to_string()
}

/// One cluster for all, step by step, for nodes are shared.
#[test]
fn pods_go_where_they_fit_and_say_why_they_do_not() {
    let cluster = Cluster::start(&["--runtime", "simulated", "--nodes", "3"]);
    let client = cluster.client();
    let nodes = nodes(&client);
    assert_eq!(nodes.len(), 3);
    let (first, second, third) = (nodes[0].as_str(), nodes[1].as_str(), nodes[2].as_str());
    let on = |args: &[&str]| client.kubectl_anywhere(args).ok();

    // Labels.
    create(&client, &pod("picky", json!({"nodeSelector": {"disk": "ssd"}})));
    refused(&client, "picky", "0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector.");
    on(&["label", "node", second, "disk=ssd"]);
    assert_eq!(node_of(&client, "picky"), second, "a change of a node wakes the Pod that waits for it");
    eventually(seconds(30), || {
        let told = ["get", "events", "--field-selector", "involvedObject.name=picky", "-o", "jsonpath={..reason}"];
        let told = client.kubectl(&told).ok();
        let reasons: Vec<&str> = told.split_whitespace().collect();
        if reasons.contains(&"FailedScheduling") && reasons.contains(&"Scheduled") { Ok(()) } else { Err(told) }
    });
    let affine = json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{"matchExpressions": [{"key": "disk", "operator": "NotIn", "values": ["ssd"]}]}]}}}});
    create(&client, &pod("affine", affine));
    assert_ne!(node_of(&client, "affine"), second);

    // Other Pods.
    create(&client, &hermits());
    let waits = eventually(seconds(60), || {
        let pods = client.kubectl(&["get", "pods", "-l", "job-name=hermits", "-o", "json"]).ok();
        let pods: Value = serde_json::from_str(&pods).unwrap();
        let pods = pods["items"].as_array().cloned().unwrap_or_default();
        let (waiting, placed): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| pod["spec"]["nodeName"].is_null());
        let mut taken: Vec<_> = placed.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect();
        taken.sort_unstable();
        taken.dedup();
        assert_eq!(taken.len(), placed.len(), "two share a node: {placed:?}");
        match waiting.as_slice() {
            [one] if placed.len() == 3 => Ok(one["metadata"]["name"].as_str().unwrap().to_owned()),
            _ => Err(format!("{} wait, {} are placed", waiting.len(), placed.len())),
        }
    });
    refused(&client, &waits, "0/3 nodes are available: 3 node(s) didn't match pod anti-affinity rules.");
    client.kubectl(&["delete", "job", "hermits"]).ok();

    // Resources, ports and priority of reasons.
    let huge = json!({"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "9999"}}}]});
    create(&client, &pod("huge", huge));
    refused(&client, "huge", "0/3 nodes are available: 3 Insufficient cpu.");
    on(&["cordon", first]);
    on(&["taint", "nodes", third, "gpu=yes:NoSchedule"]);
    refused(
        &client,
        "huge",
        "0/3 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s), 1 node(s) were unschedulable.",
    );
    create(&client, &pod("plain", json!({})));
    assert_eq!(node_of(&client, "plain"), second, "the others are cordoned and tainted");
    let tolerant = json!({
        "nodeSelector": {"kubernetes.io/hostname": third},
        "tolerations": [{"key": "gpu", "operator": "Exists"}],
    });
    create(&client, &pod("tolerant", tolerant));
    assert_eq!(node_of(&client, "tolerant"), third);
    let port = json!({"containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 80, "hostPort": 8080}]}]});
    create(&client, &pod("port-a", port.clone()));
    assert_eq!(node_of(&client, "port-a"), second);
    create(&client, &pod("port-b", port));
    refused(
        &client,
        "port-b",
        "0/3 nodes are available: 1 node(s) didn't have free ports for the requested pod ports, \
         1 node(s) had untolerated taint(s), 1 node(s) were unschedulable.",
    );
    on(&["uncordon", first]);
    assert_eq!(node_of(&client, "port-b"), first);

    // Who waits for somebody else.
    create(&client, &pod("foreign", json!({"schedulerName": "other"})));
    create(&client, &pod("gated", json!({"schedulingGates": [{"name": "example.com/wait"}]})));
    create(&client, &pod("after", json!({})));
    node_of(&client, "after");
    for waiting in ["foreign", "gated"] {
        assert!(client.get("pod", waiting)["spec"]["nodeName"].is_null(), "{waiting}");
    }
    let open = r#"[{"op": "remove", "path": "/spec/schedulingGates/0"}]"#;
    client.kubectl(&["patch", "pod", "gated", "--type=json", "-p", open]).ok();
    node_of(&client, "gated");

    // NoExecute ends what doesn't tolerate it.
    on(&["taint", "nodes", second, "maintenance=now:NoExecute"]);
    eventually(seconds(60), || {
        let left =
            client.kubectl(&["get", "pods", "--field-selector", &format!("spec.nodeName={second}"), "-o", "name"]);
        let left = left.ok();
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
    assert_eq!(node_of(&client, "tolerant"), third, "other nodes keep theirs");
}

#[test]
fn huge_requests_that_came_and_went_leave_no_room_behind() {
    let cluster = Cluster::start(&["--runtime", "simulated", "--node-name", "n1"]);
    let client = cluster.client();
    let asking = |memory: &str| json!([{"name": "c", "image": "i", "resources": {"requests": {"memory": memory}}}]);
    for name in ["a", "b"] {
        create(&client, &pod(name, json!({"nodeName": "n1", "containers": asking("8Ei")})));
    }
    create(&client, &pod("small", json!({"containers": asking("1Gi")})));
    refused(&client, "small", "0/1 nodes are available: 1 Insufficient memory.");
    client.kubectl(&["delete", "pod", "a", "b"]).ok();
    node_of(&client, "small");
    create(&client, &pod("large", json!({"containers": asking("500Gi")})));
    refused(&client, "large", "0/1 nodes are available: 1 Insufficient memory.");
}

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
    create(&client, &pod("first", spec(Value::Null)));
    let node = client.wait_for_pod("first", "Running")["spec"]["nodeName"].clone();
    create(&client, &pod("second", spec(Value::Null)));
    let why = format!("{port}/TCP is in use, and a Pod with more than one container cannot share a declared port");
    let message =
        format!("0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports ({why}).");
    refused(&client, "second", &message);
    for name in ["pinned", "cancelled"] {
        create(&client, &pod(name, spec(node.clone())));
    }
    client.wait_for_event("pinned", &format!("Waiting for port {port}/TCP, which Pod {}/first uses", client.namespace));
    assert_eq!(client.get("pod", "pinned")["status"]["phase"], "Pending");
    client.kubectl(&["delete", "pod", "cancelled", "--grace-period=30", "--timeout=60s"]).ok();
    for (ends, follows) in [("first", "pinned"), ("pinned", "second")] {
        client.kubectl(&["delete", "pod", ends]).ok();
        client.wait_for_pod(follows, "Running");
    }
    client.kubectl(&["delete", "pod", "second"]).ok();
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
