//! Preemption of a real container, whose GPU and host port the preemptor needs.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::fields::condition;
use tests::jobs::create_class;
use tests::patience::{eventually, seconds};
use tests::process::free_port;

const DEVICES: &str = r#"{"cdiVersion": "0.6.0", "kind": "example.com/gpu", "devices": [{"name": "0", "containerEdits": {"env": ["GPU=0"]}}]}"#;

#[test]
fn a_victim_has_its_grace_period_and_then_hands_over_its_gpu_and_port() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("gpu.json"), DEVICES).unwrap();
    let cluster = Cluster::start(&["--cdi-spec-dir", directory.path().to_str().unwrap()]);
    let (client, port, saved) = (cluster.client(), free_port(), directory.path().join("saved"));
    let pod = |name: &str, class: &str, script: &str| -> Value {
        let container = json!({
            "name": "main", "image": "busybox", "command": ["sh", "-c", script],
            "ports": [{"containerPort": port, "hostPort": port}], "resources": {"limits": {"example.com/gpu": 1}},
            "volumeMounts": [{"name": "signals", "mountPath": "/mnt"}],
        });
        let spec = json!({
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 900, "priorityClassName": class, "containers": [container],
            "volumes": [{"name": "signals", "hostPath": {"path": directory.path()}}],
        });
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "finalizers": ["example.com/keep"]}, "spec": spec})
    };
    let wait_for_log = |words: &str| {
        eventually(seconds(120), || {
            Some(client.logs("victim", None)?).filter(|log| !log.contains(words)).map_or(Ok(()), Err)
        });
    };
    create_class(&client, "high", 100);
    let script = "trap 'echo saving' TERM; echo working; until [ -e /mnt/saved ]; do sleep 0.2; done; exit 3";
    client.create(&pod("victim", "", script));
    wait_for_log("working");

    client.create(&pod("urgent", "high", "echo GPU=$GPU"));
    wait_for_log("saving");
    let victim = client.get("pod", "victim");
    assert_eq!(victim["metadata"]["deletionGracePeriodSeconds"], 900);
    let waiting = client.wait_for("pod", "urgent", seconds(180), |pod| {
        pod["status"]["nominatedNodeName"] == victim["spec"]["nodeName"]
    });
    assert_eq!(waiting["spec"]["nodeName"], Value::Null);

    std::fs::write(saved, "").unwrap();
    assert_eq!(client.output("urgent"), "GPU=0\n");
    assert_eq!(client.get("pod", "urgent")["status"]["nominatedNodeName"], Value::Null);
    let victim = client.wait_for_pod("victim", "Failed");
    let disruption = condition(&victim["status"], "DisruptionTarget");
    assert_eq!((&disruption["status"], &disruption["reason"]), (&json!("True"), &json!("PreemptionByScheduler")));
}
