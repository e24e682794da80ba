//! CDI files that are stale, and hooks that fail or run after the container.

use std::fs;

use serde_json::{Value, json};
use tests::cluster::Cluster;

use super::{container, create_all, pod, wait_for_field};

fn hook(stage: &str, script: &str) -> Value {
    json!({"hookName": stage, "path": "/bin/sh", "args": ["sh", "-c", script], "timeout": 60})
}

#[test]
fn only_usable_devices_are_offered_and_their_hooks_are_accounted_for() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name).display().to_string();
    let describe = |folder: &str, kind: &str, edits: &[Value]| {
        let device = |(number, edits)| json!({"name": format!("{folder}{number}"), "containerEdits": edits});
        let devices: Vec<Value> = edits.iter().enumerate().map(device).collect();
        let description = json!({"cdiVersion": "0.6.0", "kind": format!("example.com/{kind}"), "devices": devices});
        fs::create_dir_all(at(folder)).unwrap();
        fs::write(at(&format!("{folder}/{kind}.json")), description.to_string()).unwrap();
    };
    let nodes =
        |paths: &[&str]| json!({"deviceNodes": paths.iter().map(|path| json!({"path": path})).collect::<Vec<_>>()});
    describe("etc", "gpu", &[nodes(&["/dev/null"])]);
    describe("run", "gpu", &[nodes(&["/dev/null", "/dev/zero"]), nodes(&["/dev/null", "/dev/full"])]);
    describe("etc", "stale", &[json!({"mounts": [{"hostPath": at("gone.so"), "containerPath": "/dev/lib.so"}]})]);
    let fails = hook("createContainer", "echo no driver >&2; exit 3");
    describe("etc", "failing", &[json!({"hooks": [hook("createContainer", "echo fine >&2"), fails]})]);
    let covers = json!([{"hostPath": at("etc"), "containerPath": "/etc/passwd"}]);
    describe("etc", "unmountable", &[json!({"hooks": [hook("createRuntime", "true")], "mounts": covers})]);
    let cleans = [hook("poststop", "exit 1"), hook("poststop", &format!("cat >> {}", at("stopped")))];
    describe("etc", "cleaned", &[json!({"hooks": cleans})]);

    let cluster = Cluster::start(&["--cdi-spec-dir", &format!("{},{}", at("etc"), at("run"))]);
    let client = cluster.client();
    let offered = client.list("nodes", "kubernetes.io/os")[0]["status"]["allocatable"].clone();
    assert_eq!((&offered["example.com/gpu"], &offered["example.com/stale"]), (&json!("2"), &json!("0")));
    let wants = |kind: &str| {
        let resources = json!({"resources": {"limits": {format!("example.com/{kind}"): "1"}}});
        pod(kind, &container("main", "true", &resources), &json!({}))
    };
    create_all(&client, &["failing", "unmountable", "cleaned"].map(wants));
    let message = |name| wait_for_field(&client, name, "/status/containerStatuses/0/state/waiting/message");
    let failing = message("failing");
    let expected = r#"createContainer hook "/bin/sh -c" failed (exit status: 3): no driver"#;
    assert!(failing.as_str().unwrap().ends_with(expected), "{failing}");
    let unmountable = message("unmountable");
    assert!(unmountable.as_str().unwrap().ends_with(r#"at "/etc/passwd": not a directory"#), "{unmountable}");
    client.wait_for_pod("cleaned", "Succeeded");
    let state: Value = serde_json::from_str(&fs::read_to_string(at("stopped")).unwrap()).unwrap();
    assert_eq!(state["status"], "stopped");
    assert!(cluster.daemon.log().contains("a poststop hook failed"));
}

#[test]
fn a_pod_waits_for_a_device_that_is_in_use_under_another_kind() {
    let directory = tempfile::tempdir().unwrap();
    for class in ["gpu", "gpu.coherent"] {
        let devices = json!([{"name": "0", "containerEdits": {"deviceNodes": [{"path": "/dev/full"}]}}]);
        let spec = json!({"cdiVersion": "0.6.0", "kind": format!("example.com/{class}"), "devices": devices});
        fs::write(directory.path().join(format!("{class}.json")), spec.to_string()).unwrap();
    }
    let cluster = Cluster::start(&["--cdi-spec-dir", directory.path().to_str().unwrap()]);
    let client = cluster.client();
    let create = |name: &str, class: &str, script: &str| {
        let resources = json!({"resources": {"limits": {format!("example.com/{class}"): "1"}}});
        let spec = json!({"terminationGracePeriodSeconds": 1});
        create_all(&client, &[pod(name, &container("main", script, &resources), &spec)]);
    };
    create("first", "gpu.coherent", "sleep 1000");
    client.wait_for_pod("first", "Running");
    create("second", "gpu", "true");
    let waiting =
        |field| wait_for_field(&client, "second", &format!("/status/containerStatuses/0/state/waiting/{field}"));
    assert_eq!(waiting("message"), "Waiting for a device that another container uses as example.com/gpu.coherent=0");
    assert_eq!(waiting("reason"), "WaitingForResources");
    client.kubectl(&["delete", "pod", "first"]).ok();
    client.wait_for_pod("second", "Succeeded");
}
