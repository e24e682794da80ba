//! What a node has to give: devices, what it keeps for itself, who goes when it runs short, and what is in use.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};

/// Creates a Pod that runs a script; `spec` is merged into its spec, `container` into its container's.
fn create(client: &Client, name: &str, script: &str, spec: Value, container: Value) {
    let mut pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {"terminationGracePeriodSeconds": 0, "restartPolicy": "Never", "containers": [
            {"name": "main", "image": "any", "command": ["/bin/sh", "-c", script]},
        ]},
    });
    let merge = |into: &mut Value, from: Value| into.as_object_mut().unwrap().extend(from.as_object().unwrap().clone());
    merge(&mut pod["spec"]["containers"][0], container);
    merge(&mut pod["spec"], spec);
    client.create(&pod);
}

fn node(client: &Client) -> Value {
    client.list("nodes", "").remove(0)
}

/// A vendor with one device, and a hook that leaves a trace in `folder` when it has seen the container's root.
fn describe_device(folder: &Path) {
    fs::write(folder.join("library"), "of the vendor").unwrap();
    let hook = format!(
        r#"read state; folder=${{state#*bundle\":\"}}; [ -d "${{folder%%/run\"*}}/root/etc" ] && echo hook >> {}"#,
        folder.join("hooks").display()
    );
    let description = json!({
        "cdiVersion": "0.6.0",
        "kind": "example.com/widget",
        "devices": [{"name": "w0", "containerEdits": {
            "env": ["WIDGET=w0"],
            "deviceNodes": [{"path": "/dev/widgets/w0", "hostPath": "/dev/null"}],
        }}],
        "containerEdits": {
            "mounts": [{
                "hostPath": folder.join("library"), "containerPath": "/dev/library", "options": ["ro", "bind"],
            }],
            "hooks": [{
                "hookName": "createRuntime", "path": "/bin/sh", "args": ["sh", "-c", hook], "timeout": 60,
            }],
        },
    });
    fs::write(folder.join("widget.json"), description.to_string()).unwrap();
}

#[test]
fn a_device_is_had_by_one_container_at_a_time() {
    let descriptions = tempfile::tempdir().unwrap();
    let folder = descriptions.path();
    let flags = ["--cdi-spec-dir", folder.to_str().unwrap()];
    let mut cluster = Cluster::start(&flags);
    let client = cluster.client();
    describe_device(folder);
    let name = client.wait_for_all("nodes", "", seconds(60), |nodes| match nodes {
        [node] if node["status"]["allocatable"]["example.com/widget"] == "1" => Ok(node["metadata"]["name"].clone()),
        _ => Err(json!(nodes).to_string()),
    });
    // On the machine's own root: they see each other's files.
    let (lock, end) = (folder.join("lock"), folder.join("end"));
    let script = format!(
        "mkdir {lock} || exit 9; echo $WIDGET; cat /dev/library; echo > /dev/widgets/w0 || exit 8
         until [ -e {end} ]; do sleep 0.1; done; rmdir {lock}",
        lock = lock.display(),
        end = end.display()
    );
    let wants = || json!({"resources": {"limits": {"example.com/widget": "1"}}});
    create(&client, "first", &script, json!({}), wants());
    client.wait_for_pod("first", "Running");
    create(&client, "second", &script, json!({}), wants());
    let message = "0/1 nodes are available: 1 Insufficient example.com/widget.";
    client.wait_for("pod", "second", seconds(30), |pod| pod["status"]["conditions"][0]["message"] == message);

    // Another agent knows who has it. This one comes past the scheduler.
    cluster.kill_and_restart(&flags);
    let client = cluster.client();
    create(&client, "pushy", &script, json!({"nodeName": name}), wants());
    assert_eq!(client.wait_for_pod("pushy", "Failed")["status"]["reason"], "OutOfexample.com/widget");
    client.delete("pod", "pushy");
    fs::write(end, "").unwrap();
    for pod in ["first", "second"] {
        assert_eq!(client.output(pod), "w0\nof the vendor");
    }
    assert_eq!(fs::read_to_string(folder.join("hooks")).unwrap(), "hook\nhook\n");
}

#[test]
fn a_node_short_of_disk_says_so_and_turns_out_who_uses_most() {
    let reserve = ["--reserve", "cpu=500m,memory=1Gi"];
    let mut cluster = Cluster::start(&[&reserve[..], &["--eviction-hard", "memory.available<10Mi"]].concat());
    let client = cluster.client();
    let status = node(&client)["status"].clone();
    let amount = |list: &str| -> i64 {
        let text = status[list]["memory"].as_str().unwrap();
        text.strip_suffix("Ki").unwrap().parse().unwrap()
    };
    assert_eq!(amount("capacity") - amount("allocatable"), (1024 + 10) << 10);
    assert!(status["allocatable"]["cpu"].as_str().unwrap().ends_with("500m"), "{status}");

    let volume = json!({"volumes": [{"name": "data", "emptyDir": {}}]});
    let mount = || json!({"volumeMounts": [{"name": "data", "mountPath": "/mnt"}]});
    let fill = |mib: u32| format!("head -c {mib}M /dev/zero > /mnt/file; touch /mnt/full; sleep 600");
    create(&client, "modest", &fill(1), volume.clone(), mount());
    create(&client, "greedy", &fill(20), volume, mount());
    for pod in ["modest", "greedy"] {
        client.wait_for_pod(pod, "Running");
        let full = ["exec", pod, "--", "sh", "-c", "until [ -e /mnt/full ]; do sleep 0.1; done"];
        client.kubectl(&full).ok();
    }
    // More than the disk has.
    cluster.kill_and_restart(&[&reserve[..], &["--eviction-hard", "nodefs.available<99.9%"]].concat());
    let client = cluster.client();
    // The disk stays short, so the other one goes, too, but later.
    let [evicted, next] = ["greedy", "modest"].map(|pod| client.wait_for_pod(pod, "Failed")["status"].clone());
    assert_eq!(evicted["reason"], "Evicted");
    let message = evicted["message"].as_str().unwrap();
    assert!(message.starts_with("The node was low on resource: ephemeral-storage. Threshold quantity: "), "{message}");
    let target = |status: &Value| -> Value {
        let conditions = status["conditions"].as_array().unwrap();
        conditions.iter().find(|condition| condition["type"] == "DisruptionTarget").unwrap().clone()
    };
    let (first, second) = (target(&evicted), target(&next));
    assert!(first["lastTransitionTime"].as_str() < second["lastTransitionTime"].as_str(), "{first} {second}");
    assert_eq!((&first["reason"], &first["message"]), (&json!("TerminationByKubelet"), &evicted["message"]));
    let name = node(&client)["metadata"]["name"].take();
    client.wait_for("node", name.as_str().unwrap(), seconds(30), |node| {
        let taints = node["spec"]["taints"].to_string();
        let conditions = node["status"]["conditions"].as_array().unwrap().clone();
        let short: Vec<_> = conditions.iter().filter(|condition| condition["status"] == "True").collect();
        let is_told = short.len() == 2 && short[0]["type"] == "DiskPressure" && short[1]["type"] == "Ready";
        is_told && taints.contains("disk-pressure")
    });
    let mut list = std::process::Command::new(tests::process::binary("raftsman"));
    let listed = tests::process::Ran::run(list.args(["node", "list", "--kubeconfig", &client.kubeconfig()])).ok();
    assert!(listed.contains(" Ready,DiskPressure "), "{listed}");
    // One that comes past the scheduler is turned away.
    create(&client, "late", "true", json!({"nodeName": name}), json!({}));
    let status = client.wait_for_pod("late", "Failed")["status"].clone();
    assert_eq!(status["message"], "Pod was rejected: The node had condition: [DiskPressure]. ");
    for reason in ["Evicted", "EvictionThresholdMet", "NodeHasDiskPressure"] {
        client.wait_for_events("", seconds(30), reason);
    }
}

#[test]
fn who_writes_more_than_its_limit_has_to_go() {
    let client = Cluster::shared("quota");
    let volume = json!({"volumes": [{"name": "data", "emptyDir": {}}]});
    let container = json!({
        "volumeMounts": [{"name": "data", "mountPath": "/mnt"}],
        "resources": {"limits": {"ephemeral-storage": "10Mi"}},
    });
    create(&client, "p", "head -c 20M /dev/zero > /mnt/file; sleep 600", volume, container);
    let status = client.wait_for_pod("p", "Failed")["status"].clone();
    let message = "Pod ephemeral local storage usage exceeds the total limit of containers 10Mi. ";
    assert_eq!((&status["reason"], &status["message"]), (&json!("Evicted"), &json!(message)));
    assert!(!status["conditions"].to_string().contains("DisruptionTarget"), "it was its own fault");
}

#[test]
fn top_shows_what_is_in_use() {
    let client = Cluster::shared("top");
    create(&client, "busy", "while :; do :; done", json!({}), json!({}));
    create(&client, "idle", "sleep 600", json!({}), json!({}));
    for pod in ["busy", "idle"] {
        client.wait_for_pod(pod, "Running");
    }
    let number = |text: &str| text.trim_end_matches(|c: char| c.is_alphabetic()).parse::<u32>().unwrap();
    // Other tests may leave it little of the machine for a while.
    eventually(seconds(60), || {
        let table = client.kubectl(&["top", "pods", "--no-headers"]);
        let rows: Vec<Vec<&str>> = table.stdout.lines().map(|line| line.split_whitespace().collect()).collect();
        match &rows[..] {
            [busy, idle] if (busy[0], idle[0]) == ("busy", "idle") && number(busy[1]) > 20 + number(idle[1]) => Ok(()),
            _ => Err(table.to_string()),
        }
    });
    // An agent that is short of CPU can miss the server's deadline.
    let output = |ran: tests::process::Ran| if ran.code == Some(0) { Ok(ran.stdout) } else { Err(ran.to_string()) };
    let one =
        eventually(seconds(60), || output(client.kubectl(&["top", "pod", "busy", "--containers", "--no-headers"])));
    assert!(one.split_whitespace().take(2).eq(["busy", "main"]), "{one}");
    let nodes = eventually(seconds(60), || output(client.kubectl_anywhere(&["top", "nodes", "--no-headers"])));
    let row: Vec<&str> = nodes.split_whitespace().collect();
    assert!(number(row[1]) > 20 && number(row[3]) > 10 && row[4].ends_with('%'), "{nodes}");
    let missing = client.kubectl(&["top", "pod", "none"]).fails(1);
    assert!(missing.contains("(NotFound)"), "{missing}");
    // Other tests want the processor.
    client.kubectl(&["delete", "pod", "busy", "--now", "--wait=false"]).ok();
}
