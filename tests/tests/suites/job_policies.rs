//! Indexed Jobs, and the policies that say what the end of a Pod means.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::cluster::{Cluster, job};
use tests::fields::condition;
use tests::jobs::pods;
use tests::patience::seconds;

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
fn the_success_of_the_leader_is_enough() {
    let client = Cluster::shared("success-policy");
    let spec = r#""completionMode": "Indexed", "completions": 4, "parallelism": 4,
        "successPolicy": {"rules": [{"succeededIndexes": "0"}]}"#;
    client.create_from(&job("s", "[ $JOB_COMPLETION_INDEX = 0 ] || exec sleep 1000; sleep 1", spec));
    let done = client.wait_for_job("s", "Complete", seconds(90));
    let end = condition(&done["status"], "Complete");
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
    let end = condition(&done["status"], "Failed");
    let pod = pods(&client, "f")[0]["metadata"]["name"].as_str().unwrap().to_owned();
    let message = format!(
        "Container main for pod {}/{pod} failed with exit code 42 matching FailJob rule at index 0",
        client.namespace
    );
    assert_eq!((&end["reason"], &end["message"]), (&json!("PodFailurePolicy"), &json!(message)));
}

#[test]
fn a_pod_that_cannot_start_fails_and_only_the_newest_is_kept() {
    let client = Cluster::shared("cannot-start");
    let spec = r#""startDeadlineSeconds": 2, "backoffLimit": 1, "keepFailedPods": 1"#;
    let mut stuck: Value = serde_json::from_str(&job("c", "true", spec)).unwrap();
    stuck["spec"]["template"]["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "missing"}}]);
    client.create(&stuck);
    let done = client.wait_for_job("c", "Failed", seconds(120));
    assert_eq!(condition(&done["status"], "Failed")["reason"], "BackoffLimitExceeded");
    assert_eq!(done["status"]["failed"], 2);
    let left = client.wait_for_pods("c", seconds(30), |pods| pods.len() == 1).remove(0);
    assert_eq!(left["status"]["reason"], "StartDeadlineExceeded", "{left}");
    assert!(left["status"]["message"].as_str().unwrap().contains("missing"), "{left}");
}
