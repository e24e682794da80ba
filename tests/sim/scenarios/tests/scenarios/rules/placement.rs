//! Where the scheduler places Pods, and what it reports if it cannot.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::jobs::names;
use tests::objects::Selector::Fields;
use tests::placement::{node_of, pod, refused};
use tests::sim::scenario;

use crate::rules::{SOON, label};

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
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated", "--nodes", "3"]);
        let client = cluster.client();
        let nodes = names(&client, "nodes");
        assert_eq!(nodes.len(), 3);
        let (first, second, third) = (nodes[0].as_str(), nodes[1].as_str(), nodes[2].as_str());

        by_labels_and_other_pods(&client, second);
        by_resources_ports_and_taints(&client, [first, second, third]);
    });
}

fn by_labels_and_other_pods(client: &Client, second: &str) {
    client.create(&pod("picky", json!({"nodeSelector": {"disk": "ssd"}})));
    refused(client, "picky", "0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector.");
    label(client, "node", second, "disk", "ssd");
    assert_eq!(node_of(client, "picky"), second, "a change of a node wakes the Pod that waits for it");
    client.wait_for_event("picky", " FailedScheduling ");
    client.wait_for_event("picky", " Scheduled ");
    let affine = json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{"matchExpressions": [{"key": "disk", "operator": "NotIn", "values": ["ssd"]}]}]}}}});
    client.create(&pod("affine", affine));
    assert_ne!(node_of(client, "affine"), second);

    // Other Pods.
    client.create(&hermits());
    let waits = client.wait_for_all("pods", "job-name=hermits", SOON, |pods| {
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
    refused(client, &waits, "0/3 nodes are available: 3 node(s) didn't match pod anti-affinity rules.");
    client.delete("job", "hermits");
}

fn by_resources_ports_and_taints(client: &Client, [first, second, third]: [&str; 3]) {
    let huge = json!({"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "9999"}}}]});
    client.create(&pod("huge", huge));
    refused(client, "huge", "0/3 nodes are available: 3 Insufficient cpu.");
    client.raftsman(&["node", "cordon", first]).ok();
    client.patch("node", third, &json!({"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}}));
    refused(
        client,
        "huge",
        "0/3 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s), 1 node(s) were unschedulable.",
    );
    client.create(&pod("plain", json!({})));
    assert_eq!(node_of(client, "plain"), second, "the others are cordoned and tainted");
    let tolerant = json!({
        "nodeSelector": {"kubernetes.io/hostname": third},
        "tolerations": [{"key": "gpu", "operator": "Exists"}],
    });
    client.create(&pod("tolerant", tolerant));
    assert_eq!(node_of(client, "tolerant"), third);
    let port = json!({"containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 80, "hostPort": 8080}]}]});
    client.create(&pod("port-a", port.clone()));
    assert_eq!(node_of(client, "port-a"), second);
    client.create(&pod("port-b", port));
    refused(
        client,
        "port-b",
        "0/3 nodes are available: 1 node(s) didn't have free ports for the requested pod ports, \
         1 node(s) had untolerated taint(s), 1 node(s) were unschedulable.",
    );
    client.raftsman(&["node", "uncordon", first]).ok();
    assert_eq!(node_of(client, "port-b"), first);

    // Who waits for somebody else.
    client.create(&pod("foreign", json!({"schedulerName": "other"})));
    client.create(&pod("gated", json!({"schedulingGates": [{"name": "example.com/wait"}]})));
    client.create(&pod("after", json!({})));
    node_of(client, "after");
    for waiting in ["foreign", "gated"] {
        assert!(client.get("pod", waiting)["spec"]["nodeName"].is_null(), "{waiting}");
    }
    client.patch("pod", "gated", &json!({"spec": {"schedulingGates": null}}));
    node_of(client, "gated");

    // NoExecute ends what doesn't tolerate it.
    client.patch("node", second, &json!({"spec": {"taints": [{"key": "maintenance", "effect": "NoExecute"}]}}));
    client.wait_for_all("pods", Fields(&format!("spec.nodeName={second}")), SOON, |left| {
        left.first().map_or(Ok(()), |pod| Err(pod.to_string()))
    });
    assert_eq!(node_of(client, "tolerant"), third, "other nodes keep theirs");
}

#[test]
fn huge_requests_that_came_and_went_leave_no_room_behind() {
    scenario(|| {
        let mut members = tests::simulated::prepare(1);
        members.restart(0);
        let client = members.admin(0, "default");
        // An agent would reject the huge Pods.
        client.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
        client.patch("node", "n1/status", &json!({"status": {"allocatable": {"memory": "256Gi", "pods": "110"}}}));
        let asking = |memory: &str| json!([{"name": "c", "image": "i", "resources": {"requests": {"memory": memory}}}]);
        for name in ["a", "b"] {
            client.create(&pod(name, json!({"nodeName": "n1", "containers": asking("8Ei")})));
        }
        client.create(&pod("small", json!({"containers": asking("1Gi")})));
        refused(&client, "small", "0/1 nodes are available: 1 Insufficient memory.");
        ["a", "b"].iter().for_each(|name| client.delete("pod", name));
        node_of(&client, "small");
        client.create(&pod("large", json!({"containers": asking("500Gi")})));
        refused(&client, "large", "0/1 nodes are available: 1 Insufficient memory.");
    });
}
