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

fn wait_for_listing(client: &Client, words: &str) {
    eventually(seconds(60), || {
        let listed = client.raftsman(&["node", "list"]).ok().split_whitespace().collect::<Vec<_>>().join(" ");
        if listed.contains(words) { Ok(()) } else { Err(listed) }
    });
}

#[test]
fn a_health_check_takes_the_node_out_of_service_and_back() {
    let directory = tempfile::tempdir().unwrap();
    let [done, mount] = ["done", "mount"].map(|name| directory.path().join(name).display().to_string());
    let check = format!("until [ -e {done} ]; do sleep 0.1; done; [ -e {mount} ] || ! echo no mount");
    let flags = |interval| ["--node-name", "n1", "--health-check", check.as_str(), "--health-check-interval", interval];
    let mut cluster = Cluster::start(&flags("1s"));
    let client = cluster.client();
    let wait_for_taint = |client: &Client, wanted: bool| {
        client.wait_for("node", "n1", seconds(30), |it| {
            it["spec"].to_string().contains("raftsman.io/unhealthy") == wanted
        })
    };
    client.kubectl(&["create", "job", "early", "--image=any", "--", "sleep", "600"]).ok();
    client.wait_for("job", "early", seconds(30), |job| job["status"].to_string().contains("first health check"));
    fs::write(&done, "").unwrap();
    client.wait_for("job", "early", seconds(30), |job| job["status"].to_string().contains("no mount"));
    for command in [&["job", "why", "early"][..], &["node", "list"], &["status"]] {
        let printed = client.raftsman(command).stdout;
        assert!(printed.contains("health check failed: no mount"), "{printed}");
    }
    wait_for_listing(&client, "n1 Ready,Unhealthy");

    client.raftsman(&["node", "cordon", "n1"]).ok();
    fs::write(&mount, "").unwrap();
    assert_eq!(wait_for_taint(&client, false)["spec"]["unschedulable"], true);
    client.raftsman(&["node", "uncordon", "n1"]).ok();
    let runs = |pods: &[Value]| matches!(pods, [pod] if pod["status"]["phase"] == "Running");
    client.wait_for_pods("early", seconds(30), runs);

    // Only the failed Pod can trigger the next check.
    cluster.kill_and_restart(&flags("1h"));
    let client = cluster.client();
    create(&client, "breaks", &format!("rm {mount}; exit 1"), json!({}), json!({}));
    wait_for_listing(&client, "1 - 1/1 health check failed");
    wait_for_taint(&client, true);
    client.wait_for_pods("early", seconds(30), runs);

    cluster.kill_and_restart(&["--node-name", "n1"]);
    assert!(!wait_for_taint(&cluster.client(), false)["status"].to_string().contains("Unhealthy"));
}

#[test]
fn a_faulty_gpu_is_avoided_disabled_and_missed() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name).display().to_string();
    let describe = |names: &[&str]| {
        let device = |name: &&str| json!({"name": name, "containerEdits": {"env": [format!("GPU={name}")]}});
        let spec =
            json!({"cdiVersion": "0.6.0", "kind": "a.com/gpu", "devices": Vec::from_iter(names.iter().map(device))});
        fs::write(at("new"), spec.to_string()).unwrap();
        fs::rename(at("new"), at("gpu.json")).unwrap();
    };
    describe(&["0", "1"]);
    let cluster = Cluster::start(&["--node-name", "n1", "--cdi-spec-dir", &at("")]);
    let client = cluster.client();
    let start = |name: &str| {
        let avoids =
            json!({"avoidedDevices": [{"node": "n1", "name": "a.com/gpu=0", "until": "2200-01-01T00:00:00Z"}]});
        let script = format!("until [ -e {} ]; do sleep 0.1; done", at(name));
        create(&client, name, &script, avoids, json!({"resources": {"limits": {"a.com/gpu": "1"}}}));
    };
    let has = |name: &str, phase: &str, gpu: &str| {
        assert_eq!(client.wait_for_pod(name, phase)["status"]["devices"], json!([gpu]))
    };
    let run = "job run --detach --name retried --image any --retries 1 --gpus 1 --gpu-resource a.com/gpu -- sh -c";
    client.raftsman(&Vec::from_iter(run.split(' ').chain(["[ $GPU = 1 ]"]))).ok();
    client.wait_for_job("retried", "Complete", seconds(60));
    assert!(client.raftsman(&["job", "why", "retried"]).stdout.contains("on node n1 (device a.com/gpu=0)"));
    start("first");
    has("first", "Running", "a.com/gpu=1");
    start("second");
    client.wait_for("pod", "second", seconds(30), |pod| pod["status"].to_string().contains("other than a.com/gpu=0"));
    fs::write(at("first"), "").unwrap();
    has("first", "Succeeded", "a.com/gpu=1");
    has("second", "Running", "a.com/gpu=1");

    assert!(client.raftsman(&["node", "disable-gpu", "n1", "7"]).fails(1).contains("a.com/gpu=0, a.com/gpu=1"));
    assert_eq!(client.raftsman(&["node", "disable-gpu", "n1", "1"]).ok().trim(), "node/n1 a.com/gpu=1 disabled");
    wait_for_listing(&client, "1 1/2 1/3 disabled: a.com/gpu=1");
    start("third");
    ["second", "third"].iter().for_each(|name| fs::write(at(name), "").unwrap());
    has("second", "Succeeded", "a.com/gpu=1");
    has("third", "Succeeded", "a.com/gpu=0");

    client.kubectl(&["delete", "node", "n1", "--wait=false"]).ok();
    client.wait_for("node", "n1", seconds(60), |node| node["spec"]["disabledDevices"] == json!(["a.com/gpu=1"]));

    describe(&["1"]);
    client.raftsman(&["node", "enable-gpu", "n1", "a.com/gpu=1"]).ok();
    wait_for_listing(&client, "0 0/1 1/5 missing: a.com/gpu=0");
    client.wait_for_events("", seconds(30), "DeviceMissing");
}

/// Submits a Job that runs a script. `flags` are split at spaces.
fn submit(client: &Client, name: &str, flags: &str, script: &str) {
    let run = format!("job run --detach --image any --name {name} {flags} -- sh -c");
    client.raftsman(&Vec::from_iter(run.split_whitespace().chain([script]))).ok();
}

fn wait_for_why(client: &Client, job: &str, words: &str) {
    eventually(seconds(60), || {
        let why = client.raftsman(&["job", "why", job]).stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        if why.contains(words) { Ok(()) } else { Err(why) }
    });
}

#[test]
fn a_task_that_fails_on_an_unhealthy_node_is_requeued() {
    let directory = tempfile::tempdir().unwrap();
    let [broken, end] = ["broken", "end"].map(|name| directory.path().join(name).display().to_string());
    let check = format!("[ ! -e {broken} ] || ! echo GPU is gone");
    let cluster = Cluster::start(&["--node-name", "n1", "--health-check", &check, "--health-check-interval", "1s"]);
    let client = cluster.client();
    client.raftsman(&["queue", "create", "q", "--cpu", "100"]).ok();
    let script = format!("until [ -e {end} ]; do sleep 0.1; done; [ ! -e {broken} ]");
    let jobs = [("queued", "--queue q --cpu 10m"), ("requeued", "--requeue"), ("plain", "")];
    for (name, flags) in jobs {
        submit(&client, name, flags, &script);
        client.wait_for("job", name, seconds(60), |job| job["status"]["ready"] == 1);
    }
    fs::write(&broken, "").unwrap();
    wait_for_listing(&client, "n1 Ready,Unhealthy");
    wait_for_why(&client, "plain", "which is unhealthy (health check failed: GPU is gone)");
    fs::write(&end, "").unwrap();
    for (name, _) in jobs {
        wait_for_why(&client, name, "node n1 was unhealthy (health check failed: GPU is gone)");
    }
    client.wait_for_job("plain", "Failed", seconds(60));
    wait_for_why(&client, "plain", "create new Jobs with --requeue");
    fs::remove_file(&broken).unwrap();
    for name in ["queued", "requeued"] {
        assert!(client.wait_for_job(name, "Complete", seconds(60))["status"]["failed"].is_null());
    }
}

#[test]
fn a_container_that_would_restart_in_place_triggers_the_health_check() {
    assert_requeued_after_a_restart_in_place(&[]);
}

#[test]
fn a_container_that_restarts_beside_another_triggers_the_health_check() {
    assert_requeued_after_a_restart_in_place(&[json!({"name": "other", "image": "any", "command": ["sleep", "600"]})]);
}

fn assert_requeued_after_a_restart_in_place(others: &[serde_json::Value]) {
    let directory = tempfile::tempdir().unwrap();
    let broken = directory.path().join("broken").display().to_string();
    let check = format!("[ ! -e {broken} ] || ! echo GPU is gone");
    let cluster = Cluster::start(&["--node-name", "n1", "--health-check", &check, "--health-check-interval", "1h"]);
    let client = cluster.client();
    let container = json!({"name": "main", "image": "any", "command": ["sh", "-c", format!("touch {broken}; exit 1")]});
    let containers = [others, &[container]].concat();
    let pod = json!({"restartPolicy": "OnFailure", "terminationGracePeriodSeconds": 1, "containers": containers});
    let template = json!({"spec": pod});
    // Beside another container, the first restart does not wait for the check.
    let spec = json!({"backoffLimit": 1 + 2 * others.len(), "requeueLimit": 5, "template": template});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": spec}));
    wait_for_why(&client, "j", "node n1 was unhealthy (health check failed: GPU is gone), which used no retry");
    assert!(client.get("job", "j")["status"]["failed"].is_null());
}

#[test]
fn a_pod_shows_its_exit_while_it_waits_for_the_health_check() {
    let directory = tempfile::tempdir().unwrap();
    let slow = directory.path().join("slow").display().to_string();
    let check = format!("while [ -e {slow} ]; do sleep 0.1; done");
    let cluster = Cluster::start(&["--node-name", "n1", "--health-check", &check, "--health-check-timeout", "10m"]);
    let client = cluster.client();
    submit(&client, "j", "", &format!(": >{slow}; exit 3"));
    let is_waiting = |pod: &Value| {
        let status = &pod["status"];
        status["phase"] == "Running" && status["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 3
    };
    client.wait_for_pods("j", seconds(60), |pods| pods.iter().any(is_waiting));
    fs::remove_file(&slow).unwrap();
    client.wait_for_job("j", "Failed", seconds(60));
}

#[test]
fn one_users_separate_jobs_stop_using_a_faulty_gpu() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name).display().to_string();
    let describe = |names: &[&str]| {
        let device = |name: &&str| json!({"name": name, "containerEdits": {"env": [format!("GPU={name}")]}});
        let devices = Vec::from_iter(names.iter().map(device));
        fs::write(at("new"), json!({"cdiVersion": "0.6.0", "kind": "nvidia.com/gpu", "devices": devices}).to_string())
            .unwrap();
        fs::rename(at("new"), at("gpu.json")).unwrap();
    };
    describe(&["0", "1"]);
    let cluster = Cluster::start(&["--node-name", "n1", "--cdi-spec-dir", &at("")]);
    let client = cluster.client();
    client.raftsman(&["queue", "create", "q", "--gpu", "2"]).ok();
    client.raftsman(&["queue", "hold", "q"]).ok();
    let script = format!("[ $GPU = 1 ] && until [ -e {} ]; do sleep 0.1; done", at("end"));
    (0..8).for_each(|number| submit(&client, &format!("j{number}"), "--queue q --gpus 1", &script));
    client.raftsman(&["queue", "resume", "q"]).ok();
    wait_for_why(&client, "j7", "have failed on device nvidia.com/gpu=0 of node n1, so the Job avoids it");

    let command = format!("until [ -e {} ]; do sleep 0.1; done", at("bob"));
    let container = json!({"name": "main", "image": "any", "command": ["sh", "-c", command], "resources": {"limits": {"nvidia.com/gpu": 1}}});
    let spec = json!({"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "bob"}, "spec": spec});
    client.kubectl_with(&["create", "-f", "-", "--as=bob", "--as-group=system:masters"], &job.to_string()).ok();
    let job = client.wait_for("job", "bob", seconds(60), |job| job["status"]["ready"] == 1);
    assert!(job["status"]["avoidance"].is_null(), "{job}");
    fs::write(at("bob"), "").unwrap();
    client.wait_for_job("bob", "Complete", seconds(60));

    fs::write(at("end"), "").unwrap();
    client.wait_for_job("j7", "Complete", seconds(60));
    // On a slow machine, a fourth Job may have tried the GPU again.
    let failed = client.list("jobs", "").iter().filter(|job| job["status"]["failed"] == 1).count();
    assert!((3..=4).contains(&failed), "{failed}");

    fs::remove_file(at("end")).unwrap();
    submit(&client, "last", "--gpus 1", &script);
    client.wait_for("job", "last", seconds(60), |job| job["status"]["ready"] == 1);
    describe(&["0"]);
    wait_for_why(&client, "last", "is missing from node n1");
    fs::write(at("end"), "").unwrap();
}

#[test]
fn a_node_short_of_disk_says_so_and_evicts_nobody_in_vain() {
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
    let mount = json!({"volumeMounts": [{"name": "data", "mountPath": "/mnt"}]});
    create(&client, "modest", "head -c 1M /dev/zero > /mnt/file; touch /mnt/full; sleep 600", volume, mount);
    client.wait_for_pod("modest", "Running");
    client.kubectl(&["exec", "modest", "--", "sh", "-c", "until [ -e /mnt/full ]; do sleep 0.1; done"]).ok();
    // More than the disk has.
    cluster.kill_and_restart(&[&reserve[..], &["--eviction-hard", "nodefs.available<99.9%"]].concat());
    let client = cluster.client();
    client.wait_for_events("", seconds(30), "FreeDiskSpaceFailed");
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
    a_task_that_was_bound_before_the_taint_keeps_its_retry(&client, name.as_str().unwrap());
    let status = client.get("pod", "modest")["status"].take();
    assert_eq!((&status["phase"], &status["reason"]), (&json!("Running"), &Value::Null), "{status}");
}

fn a_task_that_was_bound_before_the_taint_keeps_its_retry(client: &Client, node: &str) {
    client.create_from(&tests::cluster::job("unlucky", "true", r#""backoffLimit": 0"#));
    let pods = client.wait_for_pods("unlucky", seconds(30), |pods| pods.len() == 1);
    let pod = pods[0]["metadata"]["name"].as_str().unwrap();
    let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod}, "target": {"name": node}});
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, binding.to_string()).unwrap();
    let path = format!("/api/v1/namespaces/{}/pods/{pod}/binding", client.namespace);
    client.kubectl(&["create", "--raw", &path, "-f", file.path().to_str().unwrap()]).ok();
    client.wait_for_pods("unlucky", seconds(30), |pods| pods.len() == 2);
    assert_eq!(client.get("job", "unlucky")["status"]["failed"], Value::Null);
    let why = client.raftsman(&["job", "why", "unlucky"]).stdout;
    tests::process::assert_has(&why, &["OutOfService", "used no retry", "DiskPressure"]);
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
    // Without a limit, its cgroup takes a whole CPU from the agent and the other tests.
    let limited = json!({"resources": {"requests": {"cpu": "10m"}, "limits": {"cpu": "100m"}}});
    create(&client, "busy", "while :; do :; done", json!({}), limited);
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
