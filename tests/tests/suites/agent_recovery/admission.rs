//! A restarted agent keeps the Pods that it has admitted, and remembers the signals that it has sent.

use std::fs;

use serde_json::{Value, json};
use tests::patience::{eventually, seconds};

use super::Site;

#[test]
fn a_smaller_node_rejects_only_new_pods_and_repeats_no_deadline_signal() {
    let site = Site::start();
    let mut agent = site.agent("n1", &[]);
    let (mut container, signals) = (site.container("warned"), site.path("signals"));
    let script = container["command"][2].as_str().unwrap();
    container["command"][2] = json!(format!("trap 'echo >> {}' USR1; {script}", signals.display()));
    let signal = json!({"signal": "SIGUSR1", "secondsBefore": 3596});
    site.run("warned", json!({"containers": [container], "runDeadlineSeconds": 3600, "deadlineSignal": signal}));
    site.run("plain", json!({}));
    eventually(seconds(60), || fs::metadata(&signals).map_err(|error| error.to_string()));

    agent.kill();
    site.create("late", json!({}));
    let _agent = site.agent("n1", &["--max-pods", "1"]);
    let failure = |name| site.client.wait_for_pod(name, "Failed")["status"].take();
    let message = "Pod was rejected: Node didn't have enough resource: pods, requested: 1, used: 2, capacity: 1";
    assert_eq!(failure("late")["message"], message);
    site.release("plain");
    site.client.wait_for_pod("plain", "Succeeded");
    site.release("warned");
    assert_eq!(failure("warned")["reason"], "DeadlineSignaled");
    assert_eq!((fs::read(signals).unwrap().len(), site.runs("warned"), site.runs("late")), (1, 1, 0));
}

#[test]
fn a_simulated_node_counts_patched_resources_and_waits_for_a_force_deleted_pod() {
    let site = Site::start();
    let _agent = site.agent("n1", &["--runtime", "simulated"]);
    let client = &site.client;
    let create = |name: &str, node: &str, limits: Value| {
        let containers = json!([{"name": "c", "image": "i", "resources": {"limits": limits}}]);
        let mut pod = tests::placement::pod(name, json!({"nodeName": node, "containers": containers}));
        pod["metadata"]["annotations"]["raftsman.io/simulate"] = json!("run=1h,stop=1h");
        pod["spec"]["terminationGracePeriodSeconds"] = json!(3600);
        client.create(&pod);
    };
    client.patch("node", "n1/status", &json!({"status": {"allocatable": {"example.com/gpu": "1"}}}));
    create("first", "n1", json!({"cpu": 64, "example.com/gpu": 1}));
    client.wait_for_pod("first", "Running");
    for (name, resource, amount) in [("a", "cpu", "1m"), ("b", "memory", "8Ei"), ("c", "example.com/gpu", "1")] {
        create(name, "n1", json!({resource: amount}));
        assert_eq!(client.wait_for_pod(name, "Failed")["status"]["reason"], format!("OutOf{resource}"));
    }
    client.start_delete("pod", "first");
    create("second", "n1", json!({"cpu": 32}));
    client.wait_for("pod", "second", seconds(60), |pod| pod["status"].to_string().contains("Waiting for cpu"));
    create("third", "", json!({"cpu": 32}));
    client.kubectl(&["delete", "pod", "first", "--force"]).ok();
    client.wait_for_pod("second", "Running");
    client.wait_for_pod("third", "Running");
}
