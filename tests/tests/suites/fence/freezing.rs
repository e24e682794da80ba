//! An outage of the control plane freezes real containers, and they go on when it is over.

use serde_json::json;
use tests::patience::{eventually, seconds};

use super::ground::{Ground, tolerates};

#[test]
fn an_outage_freezes_a_task_and_it_goes_on_afterwards() {
    let mut ground = Ground::start(&["n1"], &[]);
    let mut agent = ground.members.agent("n1");
    ground.label("n1", "all");
    let plain = ground.create("plain", "all", tolerates(20));
    let mut probed = tolerates(20);
    probed["containers"] = json!([{"name": "main", "image": "any", "command": ["/bin/sleep", "1000"], "livenessProbe":
        {"exec": {"command": ["/bin/true"]}, "periodSeconds": 1, "timeoutSeconds": 20, "failureThreshold": 1}}]);
    ground.create("probed", "all", probed);
    let life = plain.wait_for(0, seconds(60));
    let is_running = |pods: &[serde_json::Value]| pods.iter().any(|pod| pod["status"]["phase"] == "Running");
    let probed = ground.client.wait_for_pods("probed", seconds(60), is_running);
    let probed = probed[0]["metadata"]["name"].as_str().unwrap();

    ground.members.kill(0);
    eventually(seconds(60), || match agent.log().matches("The Pod is frozen").count() {
        2 => Ok(()),
        count => Err(format!("{count} Pods are frozen")),
    });
    let seen = plain.lives()[0].seen;
    // The next agent finds them frozen.
    agent.kill();
    ground.members.restart(0);
    assert!(life.is_running());
    assert_eq!(plain.lives()[0].seen.to_bits(), seen.to_bits(), "it has run while it was frozen");
    let _agent = ground.members.agent("n1");

    for pod in [life.pod.as_str(), probed] {
        ground.client.wait_for_event(pod, "The Pod was frozen for");
    }
    ground.client.kubectl(&["exec", probed, "--", "/bin/true"]).ok();
    plain.end();
    ground.client.wait_for_job("plain", "Complete", seconds(60));
    assert_eq!(plain.lives().len(), 1);
    assert_eq!(ground.client.get("pod", probed)["status"]["phase"], "Running");
    ground.client.delete("job", "probed");
}
