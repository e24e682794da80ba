//! Disruptions, adoption and scaling of the Pods of a Job.

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::fields::name;
use tests::jobs::{is_running, names, pods, until_running};
use tests::patience::seconds;
use tests::simulated::job;

use crate::rules::{SOON, in_cluster, label, post};

#[test]
fn an_indexed_job_grows_and_shrinks() {
    in_cluster(|client| {
        client.create(&job("e", "run=1h", json!({"completionMode": "Indexed", "completions": 3, "parallelism": 3})));
        until_running(&client, "e", 3);
        let size =
            |count: u32| client.patch("job", "e", &json!({"spec": {"completions": count, "parallelism": count}}));
        size(1);
        client.wait_for_pods("e", SOON, |pods| matches!(pods, [pod] if name(pod).starts_with("e-0-")));
        size(2);
        until_running(&client, "e", 2);
    });
}

/// With backoffLimit 0 any failure that counts would fail the Job.
#[test]
fn an_eviction_a_taint_and_a_drain_are_no_failures() {
    in_cluster(|client| {
        let rules = json!([{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]);
        client.create(&job("d", "run=3s", json!({"backoffLimit": 0, "podFailurePolicy": {"rules": rules}})));
        let node = &names(&client, "nodes")[0];
        let evict = |pod: &str| {
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
            post(&client, pod, "eviction", &eviction);
        };
        let taint = |_: &str| {
            client.patch("node", node, &json!({"spec": {"taints": [{"key": "service", "effect": "NoExecute"}]}}));
        };
        let drain = |_: &str| drop(client.raftsman(&["node", "drain", node]).ok());
        for disrupt in [&evict as &dyn Fn(&str), &taint, &drain] {
            let pod = running_pod(&client, "d");
            disrupt(&pod);
            client.wait_until_gone("pod", &pod, seconds(1));
            client.patch("node", node, &json!({"spec": {"taints": null, "unschedulable": null}}));
        }
        running_pod(&client, "d");
        let done = client.wait_for_job("d", "Complete", SOON);
        assert_eq!(done["status"].get("failed"), None, "{done}");
    });
}

/// The one Pod of the Job, once it runs. An ignored failure also causes a back-off.
#[track_caller]
fn running_pod(client: &Client, job: &str) -> String {
    let pods = client.wait_for_pods(job, seconds(45), |pods| pods.iter().any(is_running));
    pods.into_iter().find(is_running).unwrap()["metadata"]["name"].as_str().unwrap().to_owned()
}

#[test]
fn a_pod_without_its_owner_comes_back() {
    in_cluster(|client| {
        client.create(&job("a", "run=1h", json!({})));
        until_running(&client, "a", 1);
        let name = running_pod(&client, "a");
        client.patch("pod", &name, &json!({"metadata": {"ownerReferences": null}}));
        let adopted = client.wait_for("pod", &name, SOON, |pod| pod["metadata"]["ownerReferences"][0]["name"] == "a");
        assert_eq!(adopted["metadata"]["finalizers"], json!(["batch.kubernetes.io/job-tracking"]));
        assert_eq!(pods(&client, "a").len(), 1, "it was not replaced");
        // Its label is taken away: the Job makes another, and this one runs on by itself.
        label(&client, "pod", &name, "batch.kubernetes.io/controller-uid", Value::Null);
        client.wait_for("pod", &name, SOON, |pod| pod["metadata"].get("ownerReferences").is_none());
        client.wait_for_pods("a", SOON, |pods| pods.len() == 2);
    });
}
