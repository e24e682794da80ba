//! How a node that does not freeze stops its Pods when its Lease expires, and what their Jobs make of it.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tests::patience::{eventually, seconds};
use tests::process::binary;

use super::ground::{Ground, tolerates};

#[test]
fn fenced_pods_get_sigterm_and_fail_whatever_their_exit_code() {
    let mut ground = Ground::start(&["n1", "n2"], &[]);
    let [agent, mut killed] = ["n1", "n2"].map(|node| {
        let mut command = Command::new(binary("raftsman"));
        command.env("RAFTSMAN_FREEZE_TIMEOUT", "0");
        ground.members.start_agent(node, command)
    });
    let folder = ground.members.folder().to_owned();
    // Exits with 0 on SIGTERM, and at once in any later run.
    let container = |name: &str| {
        let path = folder.join(name).display().to_string();
        let script = format!(
            "[ -e {path}.term ] && exit; trap 'touch {path}.term; exit 0' TERM; touch {path}.runs; \
             while [ -e {path}.runs ]; do sleep 0.2; done"
        );
        json!({"name": name, "image": "any", "command": ["/bin/sh", "-c", script]})
    };
    let ignore = json!({"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]});
    let main = json!([{"name": "main", "image": "any", "command": ["/bin/true"]}]);
    let jobs = [
        ("never", json!({}), Value::Null),
        ("restarting", json!({"restartPolicy": "OnFailure"}), Value::Null),
        ("init", json!({"initContainers": [container("init")], "containers": main}), Value::Null),
        ("agentless", json!({"nodeName": "n2"}), Value::Null),
        ("ignored", json!({}), ignore),
    ];
    for (name, fields, policy) in &jobs {
        let mut pod = json!({"nodeName": "n1", "restartPolicy": "Never", "containers": [container(name)]});
        for more in [fields, &tolerates(20)] {
            pod.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        }
        let spec = json!({"backoffLimit": 0, "podFailurePolicy": policy, "template": {"spec": pod}});
        ground
            .client
            .create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}));
    }
    let wait_for = |suffix: &str| {
        for (name, ..) in &jobs {
            let file = folder.join(format!("{name}.{suffix}"));
            eventually(seconds(60), || fs::metadata(&file).map_err(|_| format!("no {}", file.display())));
        }
    };
    wait_for("runs");

    let logged = agent.log().lines().count();
    killed.kill();
    ground.members.kill(0);
    wait_for("term");
    assert!(agent.log().lines().count() - logged <= 5, "{}", agent.log());
    ground.members.restart(0);
    let _restarted = ground.members.agent("n2");

    for (name, _, policy) in &jobs {
        let job = ground.client.wait_for_job(name, if policy.is_null() { "Failed" } else { "Complete" }, seconds(90));
        assert_eq!(job["status"]["failed"].as_i64().unwrap_or(0), i64::from(policy.is_null()), "{job}");
        let status = &ground.pods(name)[0]["status"];
        assert_eq!((&status["phase"], &status["reason"]), (&json!("Failed"), &json!("NodeUnreachable")), "{status}");
        assert!(status["conditions"].to_string().contains("DisruptionTarget"), "{status}");
        let list = if *name == "init" { "initContainerStatuses" } else { "containerStatuses" };
        assert_eq!(status[list][0]["state"]["terminated"]["exitCode"], 0, "{status}");
    }
}
