//! Indexed Jobs, and the policies that say what the end of a Pod means.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, job};
use tests::patience::seconds;

use super::job_semantics::{condition, is_running, pods, until_running};

fn index(pod: &Value) -> &str {
    pod["metadata"]["labels"]["batch.kubernetes.io/job-completion-index"].as_str().unwrap()
}

#[test]
fn each_index_runs_in_a_pod_that_knows_it() {
    let client = Cluster::shared("indexed");
    let spec = r#""completionMode": "Indexed", "completions": 8, "parallelism": 3"#;
    client.create_from(&job("parts", "echo $JOB_COMPLETION_INDEX on $(uname -n)", spec));
    let done = client.wait_for_job("parts", "Complete", seconds(90));
    let status = &done["status"];
    assert_eq!((&status["completedIndexes"], &status["succeeded"]), (&json!("0-7"), &json!(8)), "{status}");
    let pods = pods(&client, "parts");
    let indexes: BTreeSet<&str> = pods.iter().map(index).collect();
    assert_eq!((pods.len(), indexes.len()), (8, 8));
    for pod in &pods {
        let (name, index) = (pod["metadata"]["name"].as_str().unwrap(), index(pod));
        assert_eq!(pod["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"], index);
        assert!(name.starts_with(&format!("parts-{index}-")), "{name}");
        assert_eq!(client.logs(name, None).unwrap(), format!("{index} on parts-{index}\n"));
    }
}

#[test]
fn an_indexed_job_grows_and_shrinks() {
    let client = Cluster::shared("elastic");
    let spec = r#""completionMode": "Indexed", "completions": 3, "parallelism": 3"#;
    client.create_from(&job("e", "exec sleep 100", spec));
    until_running(&client, "e", 3);
    let size = |count: u32| client.patch("job", "e", &json!({"spec": {"completions": count, "parallelism": count}}));
    size(1);
    client.wait_for_pods("e", seconds(60), |pods| pods.iter().map(index).eq(["0"]));
    size(2);
    until_running(&client, "e", 2);
    client.delete("job", "e");
}

#[test]
fn the_success_of_the_leader_is_enough() {
    let client = Cluster::shared("success-policy");
    let spec = r#""completionMode": "Indexed", "completions": 4, "parallelism": 4,
        "successPolicy": {"rules": [{"succeededIndexes": "0"}]}"#;
    client.create_from(&job("s", "[ $JOB_COMPLETION_INDEX = 0 ] || exec sleep 1000; sleep 1", spec));
    let done = client.wait_for_job("s", "Complete", seconds(90));
    let end = condition(&done, "Complete");
    assert_eq!((&end["reason"], &end["message"]), (&json!("SuccessPolicy"), &json!("Matched rules at index 0")));
    assert_eq!(done["status"]["succeeded"], 1);
    assert_eq!(done["status"].get("failed"), None, "{done}");
}

#[test]
fn an_exit_code_fails_the_job_at_once() {
    let client = Cluster::shared("exit-code");
    let spec = r#""podFailurePolicy": {"rules": [
        {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}]}"#;
    client.create_from(&job("f", "exit 42", spec));
    let done = client.wait_for_job("f", "Failed", seconds(60));
    let end = condition(&done, "Failed");
    let pod = pods(&client, "f")[0]["metadata"]["name"].as_str().unwrap().to_owned();
    let message = format!(
        "Container main for pod {}/{pod} failed with exit code 42 matching FailJob rule at index 0",
        client.namespace
    );
    assert_eq!((&end["reason"], &end["message"]), (&json!("PodFailurePolicy"), &json!(message)));
}

/// With backoffLimit 0 any failure that counts would fail the Job.
#[test]
fn an_eviction_a_taint_and_a_drain_are_no_failures() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client();
    let folder = tempfile::tempdir().unwrap();
    let end = folder.path().join("end");
    let spec = r#""backoffLimit": 0, "podFailurePolicy": {"rules": [
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}"#;
    let script = format!("until [ -e {} ]; do sleep 0.1; done", end.display());
    client.create_from(&job("d", &script, spec));
    let nodes = client.list("nodes", "");
    let node = nodes[0]["metadata"]["name"].as_str().unwrap();

    let evict = |pod: &str| {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        let url = format!("/api/v1/namespaces/{}/pods/{pod}/eviction", client.namespace);
        client.kubectl_with(&["create", "--raw", &url, "-f", "-"], &eviction.to_string()).ok();
    };
    let taint = |_: &str| {
        client.kubectl_anywhere(&["taint", "node", node, "service=now:NoExecute"]).ok();
    };
    let untaint = || client.kubectl_anywhere(&["taint", "node", node, "service-"]).ok();
    let drain = |_: &str| {
        client.kubectl_anywhere(&["drain", node, "--delete-emptydir-data"]).ok();
    };
    let own_drain = |_: &str| {
        client.raftsman(&["node", "drain", node]).ok();
    };
    let uncordon = || client.kubectl_anywhere(&["uncordon", node]).ok();
    let nothing = String::new;
    type Way<'a> = (&'a dyn Fn(&str), &'a dyn Fn() -> String);
    let ways: [Way<'_>; 4] = [(&evict, &nothing), (&taint, &untaint), (&drain, &uncordon), (&own_drain, &uncordon)];
    for (disrupt, restore) in ways {
        let pod = running_pod(&client, "d");
        disrupt(&pod);
        client.wait_until_gone("pod", &pod, seconds(60));
        restore();
    }
    running_pod(&client, "d");
    fs::write(&end, "").unwrap();
    let done = client.wait_for_job("d", "Complete", seconds(120));
    assert_eq!(done["status"].get("failed"), None, "{done}");
}

/// The one Pod of the Job, once it runs.
#[track_caller]
fn running_pod(client: &Client, job: &str) -> String {
    let pods = client.wait_for_pods(job, seconds(120), |pods| pods.iter().any(is_running));
    pods.into_iter().find(is_running).unwrap()["metadata"]["name"].as_str().unwrap().to_owned()
}

#[test]
fn a_pod_that_cannot_start_fails_and_only_the_newest_is_kept() {
    let client = Cluster::shared("cannot-start");
    let spec = r#""startDeadlineSeconds": 2, "backoffLimit": 1, "keepFailedPods": 1"#;
    let mut stuck: Value = serde_json::from_str(&job("c", "true", spec)).unwrap();
    stuck["spec"]["template"]["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "missing"}}]);
    client.create(&stuck);
    let done = client.wait_for_job("c", "Failed", seconds(120));
    assert_eq!(condition(&done, "Failed")["reason"], "BackoffLimitExceeded");
    assert_eq!(done["status"]["failed"], 2);
    let left = client.wait_for_pods("c", seconds(30), |pods| pods.len() == 1).remove(0);
    assert_eq!(left["status"]["reason"], "StartDeadlineExceeded", "{left}");
    assert!(left["status"]["message"].as_str().unwrap().contains("missing"), "{left}");
}

#[test]
fn a_pod_without_its_owner_comes_back() {
    let client = Cluster::shared("adoption");
    client.create_from(&job("a", "exec sleep 1000", ""));
    until_running(&client, "a", 1);
    let name = running_pod(&client, "a");
    client.patch("pod", &name, &json!({"metadata": {"ownerReferences": null}}));
    let adopted =
        client.wait_for("pod", &name, seconds(30), |pod| pod["metadata"]["ownerReferences"][0]["name"] == "a");
    assert_eq!(adopted["metadata"]["finalizers"], json!(["batch.kubernetes.io/job-tracking"]));
    assert_eq!(pods(&client, "a").len(), 1, "it was not replaced");
    // Its label is taken away: the Job makes another, and this one runs on by itself.
    client.kubectl(&["label", "pod", &name, "batch.kubernetes.io/controller-uid-"]).ok();
    client.wait_for("pod", &name, seconds(30), |pod| pod["metadata"].get("ownerReferences").is_none());
    client.wait_for_pods("a", seconds(30), |pods| pods.len() == 2);
    client.kubectl(&["delete", "job/a", &format!("pod/{name}")]).ok();
}

#[test]
fn an_index_starts_when_the_same_one_of_the_other_job_is_complete() {
    let client = Cluster::shared("by-index");
    let indexed = r#""completionMode": "Indexed", "completions": 2, "parallelism": 2"#;
    let after = format!(r#"{indexed}, "dependsOn": [{{"name": "first", "condition": "IndexComplete"}}]"#);
    client.create_from(&job("second", "echo $JOB_COMPLETION_INDEX", &after));
    let folder = tempfile::tempdir().unwrap();
    let end = folder.path().join("end");
    let script = format!("[ $JOB_COMPLETION_INDEX = 1 ] || until [ -e {} ]; do sleep 0.1; done", end.display());
    client.create_from(&job("first", &script, indexed));
    let status =
        &client.wait_for("job", "second", seconds(60), |job| job["status"]["completedIndexes"] == "1")["status"];
    assert_eq!(status["dependencies"][0]["state"], "Partial", "{status}");
    assert_eq!(pods(&client, "second").len(), 1);
    fs::write(&end, "").unwrap();
    client.wait_for_job("second", "Complete", seconds(60));
}
