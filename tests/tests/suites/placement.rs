//! Where Pods go, and why they go nowhere: a cluster of three simulated nodes.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::members::{Members, Program, Setup};
use tests::objects::Selector::Fields;
use tests::patience::seconds;
use tests::process::{binary, free_port};
use tests::turn::LIGHT;

/// A Pod that runs until it is deleted; `spec` is merged into its spec.
fn pod(name: &str, spec: Value) -> Value {
    let mut object = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "annotations": {"raftsman.io/simulate": "run=3600s,exit=0"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "main", "image": "any"}]},
    });
    for (field, value) in spec.as_object().unwrap() {
        object["spec"][field] = value.clone();
    }
    object
}

/// The node of a Pod, once it has one.
#[track_caller]
fn node_of(client: &Client, name: &str) -> String {
    let pod = client.wait_for("pod", name, seconds(60), |pod| pod["spec"]["nodeName"].is_string());
    pod["spec"]["nodeName"].as_str().unwrap().to_owned()
}

/// Waits until the Pod is told why it fits nowhere.
#[track_caller]
fn refused(client: &Client, name: &str, expected: &str) {
    client.wait_for("pod", name, seconds(60), |pod| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let told = conditions.find(|condition| condition["type"] == "PodScheduled").unwrap_or(&Value::Null);
        // After a minute, the scheduler may add a sentence.
        let is_expected = told["message"].as_str().is_some_and(|message| message.starts_with(expected));
        is_expected && told["status"] == "False" && told["reason"] == "Unschedulable"
    });
}

fn nodes(client: &Client) -> Vec<String> {
    client.list("nodes", "").iter().map(|node| node["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

/// A Job of four Pods that run until they are deleted, each on a node of its own.
fn hermits() -> Value {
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
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "hermits"}, "spec": spec})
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
    client.create(&pod("picky", json!({"nodeSelector": {"disk": "ssd"}})));
    refused(&client, "picky", "0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector.");
    on(&["label", "node", second, "disk=ssd"]);
    assert_eq!(node_of(&client, "picky"), second, "a change of a node wakes the Pod that waits for it");
    client.wait_for_event("picky", " FailedScheduling ");
    client.wait_for_event("picky", " Scheduled ");
    let affine = json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{"matchExpressions": [{"key": "disk", "operator": "NotIn", "values": ["ssd"]}]}]}}}});
    client.create(&pod("affine", affine));
    assert_ne!(node_of(&client, "affine"), second);

    // Other Pods.
    client.create(&hermits());
    let waits = client.wait_for_all("pods", "job-name=hermits", seconds(60), |pods| {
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
    client.delete("job", "hermits");

    // Resources, ports and priority of reasons.
    let huge = json!({"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "9999"}}}]});
    client.create(&pod("huge", huge));
    refused(&client, "huge", "0/3 nodes are available: 3 Insufficient cpu.");
    on(&["cordon", first]);
    on(&["taint", "nodes", third, "gpu=yes:NoSchedule"]);
    refused(
        &client,
        "huge",
        "0/3 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s), 1 node(s) were unschedulable.",
    );
    client.create(&pod("plain", json!({})));
    assert_eq!(node_of(&client, "plain"), second, "the others are cordoned and tainted");
    let tolerant = json!({
        "nodeSelector": {"kubernetes.io/hostname": third},
        "tolerations": [{"key": "gpu", "operator": "Exists"}],
    });
    client.create(&pod("tolerant", tolerant));
    assert_eq!(node_of(&client, "tolerant"), third);
    let port = json!({"containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 80, "hostPort": 8080}]}]});
    client.create(&pod("port-a", port.clone()));
    assert_eq!(node_of(&client, "port-a"), second);
    client.create(&pod("port-b", port));
    refused(
        &client,
        "port-b",
        "0/3 nodes are available: 1 node(s) didn't have free ports for the requested pod ports, \
         1 node(s) had untolerated taint(s), 1 node(s) were unschedulable.",
    );
    on(&["uncordon", first]);
    assert_eq!(node_of(&client, "port-b"), first);

    // Who waits for somebody else.
    client.create(&pod("foreign", json!({"schedulerName": "other"})));
    client.create(&pod("gated", json!({"schedulingGates": [{"name": "example.com/wait"}]})));
    client.create(&pod("after", json!({})));
    node_of(&client, "after");
    for waiting in ["foreign", "gated"] {
        assert!(client.get("pod", waiting)["spec"]["nodeName"].is_null(), "{waiting}");
    }
    let open = r#"[{"op": "remove", "path": "/spec/schedulingGates/0"}]"#;
    client.kubectl(&["patch", "pod", "gated", "--type=json", "-p", open]).ok();
    node_of(&client, "gated");

    // NoExecute ends what doesn't tolerate it.
    on(&["taint", "nodes", second, "maintenance=now:NoExecute"]);
    client.wait_for_all("pods", Fields(&format!("spec.nodeName={second}")), seconds(60), |left| {
        left.first().map_or(Ok(()), |pod| Err(pod.to_string()))
    });
    assert_eq!(node_of(&client, "tolerant"), third, "other nodes keep theirs");
}

#[test]
fn huge_requests_that_came_and_went_leave_no_room_behind() {
    let cluster = Cluster::start(&["--runtime", "simulated", "--node-name", "n1"]);
    let client = cluster.client();
    let asking = |memory: &str| json!([{"name": "c", "image": "i", "resources": {"requests": {"memory": memory}}}]);
    for name in ["a", "b"] {
        client.create(&pod(name, json!({"nodeName": "n1", "containers": asking("8Ei")})));
    }
    client.create(&pod("small", json!({"containers": asking("1Gi")})));
    refused(&client, "small", "0/1 nodes are available: 1 Insufficient memory.");
    client.kubectl(&["delete", "pod", "a", "b"]).ok();
    node_of(&client, "small");
    client.create(&pod("large", json!({"containers": asking("500Gi")})));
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
