//! Pod Security admission, with real clients and containers. `crates/control_plane/apiserver/tests/oracle/` compares the checks with Kubernetes.

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{self, Client, Cluster};
use tests::objects::Selector::Fields;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

fn enforce(client: &Client, level: &str) -> String {
    let label = format!("pod-security.kubernetes.io/enforce={level}");
    let ran = client.kubectl(&["label", "--overwrite", "namespace", &client.namespace, &label]);
    assert_eq!(ran.code, Some(0), "{ran}");
    ran.stderr
}

fn job(name: &str, script: &str, spec: &str) -> Value {
    serde_json::from_str(&cluster::job(name, script, spec)).unwrap()
}

#[test]
fn a_job_with_forbidden_pods_says_so_and_runs_once_they_are_allowed() {
    let client = Cluster::shared("baseline");
    enforce(&client, "baseline");
    let violation = r#"PodSecurity "baseline:latest": host namespaces (hostPID=true)"#;
    let mut manifest = job("host", "true", "");
    manifest["spec"]["template"]["spec"]["hostPID"] = json!(true);
    let created = client.kubectl_with(&["create", "-f", "-"], &manifest.to_string());
    assert!(created.code == Some(0) && created.stderr.contains(&format!("would violate {violation}")), "{created}");

    eventually(seconds(60), || match client.raftsman(&["job", "watch", "host", "--timeout", "1s"]).fails(124) {
        said if said.contains("Job host cannot create Pods") && said.contains(violation) => Ok(()),
        said => Err(said),
    });
    // Attempts are counted in one event, and back off.
    let count = client.wait_for_all("events", Fields("reason=FailedCreate"), seconds(60), |events| match events {
        [event] if event["message"].as_str().unwrap().contains(violation) => Ok(event["count"].as_i64()),
        _ => Err(json!(events).to_string()),
    });
    assert!(count < Some(20), "{count:?}");
    assert_eq!(client.list("pods", "").len(), 0);
    enforce(&client, "privileged");
    client.wait_for_job("host", "Complete", seconds(120));
}

#[test]
fn job_run_gives_up_on_forbidden_pods_and_administrators_are_not_exempt() {
    let client = Cluster::shared("run-baseline");
    enforce(&client, "baseline");
    let run = |args: &[&str]| {
        let mut command = Command::new(binary("raftsman"));
        command.args(["job", "run", "--image=busybox", "--namespace", &client.namespace]).args(args);
        Ran::run(command.env("RAFTSMAN_KUBECONFIG", client.kubeconfig()))
    };
    let said = run(&["--volume=/etc:/host", "--", "true"]).fails(125);
    assert!(said.contains("cannot start") && said.contains("hostPath volumes (volume \"host-0\")"), "{said}");
    assert_eq!(run(&["--", "echo", "allowed"]).ok(), "allowed\n");
    let said = client.kubectl(&["run", "root", "--image=busybox", "--privileged"]).fails(1);
    assert!(said.contains(r#"pods "root" is forbidden: violates PodSecurity "baseline:latest": privileged"#), "{said}");
}

#[test]
fn running_jobs_end_when_their_namespace_turns_restricted() {
    let client = Cluster::shared("tightened");
    let gate = tempfile::tempdir().unwrap();
    for name in ["finishes", "cancelled"] {
        let mut manifest = job(name, "until [ -e /gate/open ]; do sleep 0.1; done", "");
        let spec = &mut manifest["spec"]["template"]["spec"];
        spec["volumes"] = json!([{"name": "gate", "hostPath": {"path": gate.path()}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "gate", "mountPath": "/gate"}]);
        client.create(&manifest);
    }
    let pod = &client.wait_for_all("pods", Fields("status.phase=Running"), seconds(60), |pods| match pods {
        [pod, _] => Ok(format!("pod/{}", pod["metadata"]["name"].as_str().unwrap())),
        _ => Err(format!("{} Pods run", pods.len())),
    });
    let warnings = enforce(&client, "restricted");
    assert!(warnings.contains(r#"violate the new PodSecurity enforce level "restricted:latest""#), "{warnings}");
    assert!(warnings.contains("(and 1 other pod): allowPrivilegeEscalation != false"), "{warnings}");

    client.kubectl(&["label", pod, "seen=yes"]).ok();
    assert!(client.kubectl(&["set", "image", pod, "main=alpine"]).fails(1).contains("violates PodSecurity"));
    client.raftsman(&["job", "cancel", "cancelled"]).ok();
    std::fs::write(gate.path().join("open"), "").unwrap();
    client.wait_for_job("finishes", "Complete", seconds(60));
    client.kubectl(&["delete", "namespace", &client.namespace, "--timeout=90s"]).ok();
}

#[test]
fn a_restricted_container_is_not_root_and_has_no_capabilities() {
    let client = Cluster::shared("restricted");
    enforce(&client, "restricted");
    let pod = |name: &str, user: Option<i64>| {
        let context = json!({"runAsNonRoot": true, "runAsUser": user, "seccompProfile": {"type": "RuntimeDefault"}});
        let container = json!({
            "name": "main",
            "image": "busybox",
            "command": ["grep", "-E", "^(Uid|CapEff|CapBnd|NoNewPrivs|Seccomp):", "/proc/self/status"],
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        });
        let spec = json!({"restartPolicy": "Never", "securityContext": context, "containers": [container]});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    };
    client.create(&pod("user", Some(1000)));
    client.create(&pod("image-user", None));
    client.wait_for_pod("user", "Succeeded");
    assert_eq!(
        client.output("user").split_whitespace().collect::<Vec<_>>().join(" "),
        "Uid: 1000 1000 1000 1000 CapEff: 0000000000000000 CapBnd: 0000000000000000 NoNewPrivs: 1 Seccomp: 2"
    );
    client.wait_for_event("image-user", "container has runAsNonRoot and image will run as root");

    // Kubernetes allows root inside a user namespace. Agents create none.
    let mut root = pod("root", Some(0));
    root["spec"]["hostUsers"] = json!(false);
    assert!(client.kubectl_with(&["create", "-f", "-"], &root.to_string()).fails(1).contains("runAsUser=0"));
}
