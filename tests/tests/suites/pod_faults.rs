//! Pods that ask for what can't be: each is told what is wrong as on Kubernetes, and the node goes on.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::process::Ran;

/// A Pod with one container that runs a script; `container` and `spec` are further fields.
fn pod(name: &str, script: &str, container: Value, spec: Value) -> Value {
    let mut main = json!({"name": "main", "image": "any", "command": ["/bin/sh", "-c", script]});
    main.as_object_mut().unwrap().extend(container.as_object().unwrap().clone());
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [main]},
    });
    pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    pod
}

/// Waits until the Pod's container waits for this reason, and an event says the same.
#[track_caller]
fn waits(client: &Client, pod: &str, reason: &str, message: &str) {
    client.wait_for("pod", pod, seconds(60), |pod| {
        let waiting = &pod["status"]["containerStatuses"][0]["state"]["waiting"];
        waiting["reason"] == reason && waiting["message"].as_str().unwrap_or_default().contains(message)
    });
    client.wait_for_event(pod, message);
}

#[test]
fn what_a_container_can_not_have_is_told() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("ghost")).unwrap();
    fs::write(folder.path().join("ghost.json"), r#"{"User": "ghost"}"#).unwrap();
    let ghost = format!("ghost={}", folder.path().join("ghost").display());
    let cluster = Cluster::start(&["--image-root", &ghost, "--image-root", "any=/"]);
    let client = cluster.client();
    let volume = json!({"volumes": [{"name": "v", "emptyDir": {}}]});
    let over_root = json!({"volumeMounts": [{"name": "v", "mountPath": "/srv/.."}]});
    client.create(&pod("over-root", "true", over_root, volume));
    let from = |optional: bool| json!({"envFrom": [{"configMapRef": {"name": "none", "optional": optional}}]});
    client.create(&pod("no-map", "true", from(false), json!({})));
    client.create(&pod("optional-map", "echo runs", from(true), json!({})));
    client.create(&pod("ghost", "true", json!({"image": "ghost"}), json!({})));
    let non_root = json!({"securityContext": {"runAsNonRoot": true}});
    client.create(&pod("root", "true", json!({}), non_root.clone()));
    client.create(&pod("named", "true", json!({"image": "ghost"}), non_root));
    client.create(&pod("one-byte", "true", json!({"resources": {"limits": {"memory": "1"}}}), json!({})));
    client.create(&pod("no-program", "", json!({"command": ["no-such-program"]}), json!({})));
    let variable = |number| json!({"name": format!("V{number}"), "value": "x"});
    let many = json!({"env": (0..10_000).map(variable).collect::<Vec<_>>()});
    client.create(&pod("many", "env | grep -c ^V", many, json!({})));
    let long = json!({"env": [{"name": "LONG", "value": "x".repeat(200_000)}]});
    client.create(&pod("long", "true", long, json!({})));

    for (pod, why) in [
        ("over-root", "mountpoint is on the top of rootfs"),
        ("one-byte", "memory limit too low?"),
        ("no-program", r#"exec: "no-such-program": executable file not found in $PATH"#),
    ] {
        let ended = client.wait_for_pod(pod, "Failed")["status"]["containerStatuses"][0]["state"]["terminated"].clone();
        assert!(ended["exitCode"] == 128 && ended["reason"] == "StartError", "{ended}");
        assert!(ended["message"].as_str().unwrap().contains(why), "{ended}");
        client.wait_for_event(pod, why);
    }
    waits(&client, "no-map", "CreateContainerConfigError", "configmap \"none\" not found");
    waits(&client, "ghost", "CreateContainerError", "unable to find user ghost: no matching entries in passwd file");
    waits(
        &client,
        "root",
        "CreateContainerConfigError",
        "container has runAsNonRoot and image will run as root (pod: ",
    );
    waits(&client, "named", "CreateContainerConfigError", "image has non-numeric user (ghost), cannot verify user is");
    waits(&client, "long", "CreateContainerConfigError", "environment variable LONG is longer than 128 KiB");
    assert_eq!(client.output("optional-map"), "runs\n");
    assert_eq!(client.output("many"), "10000\n");
    let upwards = json!({"volumeMounts": [{"name": "v", "mountPath": "/srv", "subPath": "../other"}]});
    let refused = pod("upwards", "true", upwards, json!({"volumes": [{"name": "v", "emptyDir": {}}]}));
    let refused = client.kubectl_with(&["create", "-f", "-"], &refused.to_string()).fails(1);
    assert!(refused.contains("spec.containers[0].volumeMounts.subPath: Invalid value"), "{refused}");
    let node = client.list("nodes", "").remove(0);
    client.wait_for_condition("node", node["metadata"]["name"].as_str().unwrap(), "Ready", seconds(10));
}

/// A disk in memory. Needs root.
struct SmallDisk<'a>(&'a Path);

impl SmallDisk<'_> {
    fn at(folder: &Path) -> SmallDisk<'_> {
        fs::create_dir_all(folder).unwrap();
        Ran::run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=16m", "none"]).arg(folder)).ok();
        SmallDisk(folder)
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        Ran::run(Command::new("umount").arg("--lazy").arg(self.0));
    }
}

/// Something may be mounted there for a while.
#[test]
fn what_a_pod_has_left_is_removed_as_soon_as_it_can_be() {
    let client = Cluster::shared("leftovers");
    client.create(&pod("p", "true", json!({}), json!({})));
    let uid = client.wait_for_pod("p", "Succeeded")["metadata"]["uid"].as_str().unwrap().to_owned();
    let folder = client.data().join("agent/pods").join(uid);
    let obstacle = folder.join("obstacle");
    let disk = SmallDisk::at(&obstacle);
    client.delete("pod", "p");
    std::thread::sleep(seconds(2));
    assert!(folder.exists(), "so the first attempt has failed");
    drop(disk);
    eventually(seconds(60), || if folder.exists() { Err(folder.display().to_string()) } else { Ok(()) });
}

/// What ran goes on, and how it ended is told when there is room again.
#[test]
fn a_full_disk_loses_nothing() {
    let mut cluster = Cluster::start(&[]);
    let data = cluster.data().join("agent");
    let _disk = SmallDisk::at(&data);
    cluster.kill_and_restart(&[]);
    let (client, folder) = (cluster.client(), tempfile::tempdir().unwrap());
    let go = folder.path().join("go");
    let script = format!("until [ -e {} ]; do sleep 0.1; done; exit 7", go.display());
    client.create(&pod("before", &script, json!({}), json!({})));
    client.wait_for_pod("before", "Running");
    let filler = data.join("filler");
    assert!(fs::write(&filler, vec![0; 17 << 20]).is_err(), "the disk is full");
    client.create(&pod("meanwhile", "echo runs", json!({}), json!({})));
    waits(&client, "meanwhile", "RunContainerError", "No space left on device");
    fs::write(go, "").unwrap();
    std::thread::sleep(seconds(2));
    assert_eq!(client.get("pod", "before")["status"]["phase"], "Running", "nobody can know how it ended");
    fs::remove_file(filler).unwrap();
    let status = client.wait_for_pod("before", "Failed")["status"]["containerStatuses"][0].clone();
    assert_eq!(status["state"]["terminated"]["exitCode"], 7);
    assert_eq!(client.output("meanwhile"), "runs\n");
    let log = cluster.daemon.log();
    assert!(log.matches("No space left on device").count() <= 1 && !log.contains("panicked"), "{log}");
}
