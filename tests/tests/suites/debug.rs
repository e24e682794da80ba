//! `kubectl debug`: ephemeral containers, copies of Pods, and Pods on a node.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::PathBuf;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::process::Ran;

fn spec(script: &str) -> Value {
    let container = json!({"name": "main", "image": "any", "command": ["/bin/sh", "-c", script]});
    json!({"restartPolicy": "Never", "containers": [container]})
}

fn pod(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

fn debug(client: &Client, pod: &str, name: &str, flags: &[&str], script: &str) -> Ran {
    client.kubectl(&[&["debug", pod, "--image=any", "-c", name], flags, &["--", "sh", "-c", script]].concat())
}

/// Waits for an ephemeral container to be `running` or `terminated`, and returns its status.
#[track_caller]
fn wait_for(client: &Client, pod: &str, name: &str, state: &str) -> Value {
    let find = |pod: &Value| {
        let mut all = pod["status"]["ephemeralContainerStatuses"].as_array().into_iter().flatten();
        all.find(|container| container["name"] == name && container["state"][state].is_object()).cloned()
    };
    find(&client.wait_for("pod", pod, seconds(60), |pod| find(pod).is_some())).unwrap()
}

#[track_caller]
fn output(client: &Client, pod: &str, name: &str) -> String {
    wait_for(client, pod, name, "terminated");
    client.logs(pod, Some(name)).unwrap()
}

#[test]
fn ephemeral_containers_see_their_target_and_do_not_change_the_jobs_result() {
    let client = Cluster::shared("debug");
    let mut template = spec("echo mine; until [ -e /dev/shm/done ]; do sleep 0.2; done");
    template["restartPolicy"] = json!("OnFailure");
    template["terminationGracePeriodSeconds"] = json!(3600);
    client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"},
        "spec": {"backoffLimit": 0, "template": {"spec": template}}}));
    let name =
        client.wait_for_all("pods", "job-name=j", seconds(60), |pods| pods.last().cloned().ok_or("no Pod".to_owned()));
    let name = name["metadata"]["name"].as_str().unwrap();
    client.wait_for_pod(name, "Running");

    let script = "grep -ao 'm[i]ne' /proc/1/cmdline; exit 3";
    debug(&client, name, "look", &["--target=main", "--profile=general"], script).ok();
    assert_eq!(output(&client, name, "look"), "mine\n");
    debug(&client, name, "apart", &["--profile=baseline"], "echo $$$$; readlink /proc/self/ns/ipc").ok();
    let ipc = client.kubectl(&["exec", name, "-c", "main", "--", "readlink", "/proc/self/ns/ipc"]).ok();
    assert_eq!(output(&client, name, "apart"), format!("1\n{ipc}"));
    let typed =
        client.kubectl_with(&["debug", name, "-qi", "--image=any", "-c", "typed", "--", "head", "-n1"], "hello\n");
    assert_eq!(typed.ok(), "hello\n");
    // This one ignores SIGTERM, as a shell does.
    debug(&client, name, "stays", &[], "sleep 3600; true").ok();
    assert_eq!(wait_for(&client, name, "stays", "running")["ready"], false);
    assert_eq!(client.kubectl(&["exec", name, "-c", "stays", "--", "echo", "in"]).ok(), "in\n");

    let failed = wait_for(&client, name, "look", "terminated");
    assert_eq!((&failed["state"]["terminated"]["exitCode"], &failed["restartCount"]), (&json!(3), &json!(0)));
    assert!(client.kubectl(&["get", "pod", name]).ok().contains("1/1     Running"));
    client.kubectl(&["exec", name, "-c", "main", "--", "touch", "/dev/shm/done"]);
    client.wait_for_job("j", "Complete", seconds(60));
    assert_eq!(wait_for(&client, name, "stays", "terminated")["state"]["terminated"]["exitCode"], 137);
    assert!(debug(&client, name, "late", &[], "true").stderr.contains("will not start; use kubectl debug --copy-to"));
}

#[test]
fn an_ephemeral_container_gets_sigterm_and_time_to_handle_it() {
    let (client, directory) = (Cluster::shared("debug-stop"), tempfile::tempdir().unwrap());
    let cases: [(&str, bool, &[&str]); 5] = [
        ("init-exits", true, &[]),
        ("init-target-exits", true, &["--target=main"]),
        ("init-deleted", true, &[]),
        ("target-deleted", false, &["--target=main"]),
        ("apart-exits", false, &[]),
    ];
    let file = |name: &str, state: &str| directory.path().join(format!("{name}.{state}"));
    let expect = |path: PathBuf| eventually(seconds(60), || path.metadata().map_err(|_| format!("no {path:?}")));
    for (name, is_shared, flags) in cases {
        let [end, ready, saved] = ["end", "ready", "saved"].map(|state| file(name, state));
        let mut spec = spec(&format!("trap exit TERM; until [ -e {end:?} ]; do sleep 0.1 & wait; done"));
        spec["shareProcessNamespace"] = json!(is_shared);
        client.create(&pod(name, &spec));
        client.wait_for_pod(name, "Running");
        let script = format!("trap 'sleep 0.1; : > {saved:?}; exit' TERM; : > {ready:?}; sleep 600 & wait");
        debug(&client, name, "debugger", flags, &script).ok();
        expect(ready);
        if name.ends_with("deleted") {
            client.kubectl(&["delete", "pod", name]).ok();
        } else {
            std::fs::write(end, "").unwrap();
            client.wait_for_pod(name, "Succeeded");
        }
    }
    let killed: Vec<_> = cases.iter().filter(|(name, ..)| !file(name, "saved").exists()).collect();
    assert!(killed.is_empty(), "{killed:?}");
}

#[test]
fn a_copy_and_a_node_can_be_debugged() {
    let client = Cluster::shared("debug-copy");
    client.create(&pod("p", &spec("exit 1")));
    let node = client.wait_for_pod("p", "Failed")["spec"]["nodeName"].as_str().unwrap().to_owned();
    client.kubectl(&["debug", "p", "--copy-to=copy", "-c", "main", "--", "echo", "copied"]).ok();
    assert_eq!(client.output("copy"), "copied\n");
    let marker = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(marker.path(), "of the node\n").unwrap();
    debug(&client, &format!("node/{node}"), "debugger", &[], &format!("cat /host{}", marker.path().display())).ok();
    let name = client.kubectl(&["get", "pods", "-o", "name"]).ok();
    let name = name.lines().find_map(|line| line.strip_prefix("pod/").filter(|name| name.starts_with("node-debugger")));
    assert_eq!(client.output(name.unwrap()), "of the node\n");
}

#[test]
fn ephemeral_containers_are_authorized_and_admitted() {
    let client = Cluster::shared("debug-access");
    let namespace = client.namespace.as_str();
    client.create(&pod("p", &spec("exec sleep 600")));
    client.wait_for_pod("p", "Running");
    client.kubectl(&["label", "namespace", namespace, "pod-security.kubernetes.io/enforce=baseline"]).ok();
    client.kubectl(&["create", "rolebinding", "edit", "--clusterrole=edit", "--user=ann"]).ok();
    let denied = debug(&client, "p", "a", &["--as=ann", "--profile=baseline"], "true").fails(1);
    assert!(denied.contains(r#"cannot patch resource "pods/ephemeralcontainers""#), "{denied}");
    client.kubectl(&["create", "role", "debug", "--verb=patch", "--resource=pods/ephemeralcontainers"]).ok();
    client.kubectl(&["create", "rolebinding", "debug", "--role=debug", "--user=ann"]).ok();
    let privileged = debug(&client, "p", "a", &["--as=ann", "--profile=sysadmin"], "true").fails(1);
    assert!(
        privileged.contains(r#"violates PodSecurity "baseline:latest": privileged (container "a""#),
        "{privileged}"
    );

    // The node may read a Secret that only an ephemeral container names. The subresource changes nothing but the list.
    client.kubectl(&["create", "secret", "generic", "s", "--from-literal=WORD=open"]).ok();
    let container = json!({"name": "a", "image": "any", "command": ["printenv", "WORD"], "envFrom": [{"secretRef": {"name": "s"}}]});
    let patch =
        json!({"metadata": {"labels": {"a": "b"}}, "spec": {"hostPID": true, "ephemeralContainers": [container]}});
    let send = |flags: &[&str], patch: &Value| {
        client.kubectl(&[&["patch", "pod", "p", "-p", &patch.to_string()], flags].concat())
    };
    let direct = send(&[], &json!({"spec": {"ephemeralContainers": [container]}})).fails(1);
    assert!(direct.contains("pod updates may not change fields"), "{direct}");
    send(&["--subresource=ephemeralcontainers"], &patch).ok();
    assert_eq!(output(&client, "p", "a"), "open\n");
    let stored = client.get("pod", "p");
    assert!(stored["spec"]["hostPID"].is_null() && stored["metadata"]["labels"].is_null(), "{stored}");
    let changed = json!({"spec": {"ephemeralContainers": [{"name": "a", "image": "other"}]}});
    assert!(send(&["--subresource=ephemeralcontainers"], &changed).fails(1).contains("may not be changed"));

    let metadata = json!({"namespace": namespace, "name": "p"});
    let call = |list: &[&Value]| {
        let list: Vec<Value> = list.iter().map(|common| json!({"ephemeralContainerCommon": common})).collect();
        let request = json!({"pod": {"metadata": metadata, "spec": {"ephemeralContainers": list}}});
        crate::grpcurl::call(&client, "raftsman.v1.PodService/UpdateEphemeralContainers", &request)
    };
    let second = json!({"name": "b", "image": "any", "command": ["echo", "over gRPC"]});
    assert!(call(&[&second]).stderr.contains("may not be removed"));
    let mut first = container.clone();
    first["envFrom"] = json!([{"secretRef": {"localObjectReference": {"name": "s"}}}]);
    call(&[&first, &second]).ok();
    assert_eq!(output(&client, "p", "b"), "over gRPC\n");
    client.kubectl(&["label", "pod", "p", "still=writable"]).ok();
    client.kubectl(&["delete", "pod", "p", "--grace-period=1", "--wait=false"]).ok();
}

#[test]
fn an_ephemeral_container_survives_its_agent_and_needs_one_that_can_run_it() {
    let mut cluster = Cluster::start(&[]);
    let client = cluster.client();
    client.create(&pod("p", &spec("trap exit TERM; sleep 600 & wait")));
    client.wait_for_pod("p", "Running");
    debug(&client, "p", "ended", &[], "date +%N").ok();
    let once = output(&client, "p", "ended");
    debug(&client, "p", "stays", &[], "exec sleep 600").ok();
    let before = wait_for(&client, "p", "stays", "running");
    cluster.kill_and_restart(&[]);
    let client = cluster.client();
    debug(&client, "p", "later", &[], "echo later").ok();
    assert_eq!(output(&client, "p", "later"), "later\n");
    assert_eq!((wait_for(&client, "p", "stays", "running"), output(&client, "p", "ended")), (before, once));

    client.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "old"}}));
    let mut on_old = spec("true");
    on_old["nodeName"] = json!("old");
    client.create(&pod("on-old", &on_old));
    client.patch("node", "old/status", &json!({"status": {"nodeInfo": {"kubeletVersion": "v1.36.0+raftsman.0.4.0"}}}));
    let rejected = debug(&client, "on-old", "a", &[], "true").fails(1);
    assert!(rejected.contains("node old has an agent older than 0.5.0; upgrade it"), "{rejected}");
}
