//! What servers and nodes do with `envUpload` and `nodeCache`.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::jobs::{ends, pods};
use tests::patience::{until_ok, wait_for_text};
use tests::process::{assert_has, text};

fn upload(client: &Client, name: &str, content: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join(name), content).unwrap();
    client.raftsman(&["files", "upload", &format!("{}:.", text(directory.path()))]).ok().trim().to_owned()
}

/// Passes restricted Pod Security, and has its cache at `/mnt`.
fn pod(name: &str, user: u32, image: &str, script: &str) -> Value {
    let security = json!({"runAsUser": user, "runAsNonRoot": true, "allowPrivilegeEscalation": false,
                          "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"}});
    let container = json!({"name": "main", "image": image, "command": ["sh", "-ec", script], "securityContext": security,
                           "volumeMounts": [{"name": "cache", "mountPath": "/mnt"}]});
    let spec =
        json!({"restartPolicy": "Never", "containers": [container], "volumes": [{"name": "cache", "nodeCache": {}}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

fn sweep(name: &str, table: &str, completions: u32, script: &str) -> Value {
    let mut pod = pod("", 1000, "any", script)["spec"].take();
    pod["containers"][0]["envUpload"] = json!(table);
    let metadata = json!({"annotations": {"raftsman.io/parameters": "A"}});
    let spec = json!({"completionMode": "Indexed", "completions": completions, "parallelism": completions,
                      "backoffLimitPerIndex": 0, "template": {"metadata": metadata, "spec": pod}});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
}

/// The logs of all Pods, in the order of their indexes.
fn output(client: &Client, job: &str, condition: &str) -> String {
    ends(client, job, condition);
    let log = |pod: &Value| client.logs(pod["metadata"]["name"].as_str().unwrap(), None).unwrap_or_default();
    pods(client, job).iter().map(log).collect()
}

fn rejection(client: &Client, object: &Value) -> String {
    client.kubectl_with(&["create", "-f", "-"], &object.to_string()).fails(1)
}

/// Runs a Pod that leaves its name in its cache, and returns the names that it found there.
fn visit(client: &Client, name: &str, user: u32, image: &str) -> String {
    client.create(&pod(name, user, image, &format!("[ -O /mnt ]; ls /mnt; touch /mnt/{name}")));
    client.wait_for_pod(name, "Succeeded");
    client.logs(name, None).unwrap()
}

#[test]
fn each_index_gets_its_row_as_text_or_fails_without_blaming_the_node() {
    let client = Cluster::shared("env-upload");
    let rows = [json!({"A": "007", "B": "row"}), json!({"A": "$$ $(B)"}), json!({"A": 7})];
    let table = upload(&client, "0.jsonl", &rows.map(|row| row.to_string()).join("\n"));
    let mut job = sweep("rows", &table, 4, r#"echo "$A|$B|"'$(A)'"#);
    job["spec"]["template"]["spec"]["containers"][0]["env"] = json!([{"name": "B", "value": "<$(A)>"}]);
    client.create(&job);
    client.create(&sweep("other", &upload(&client, "rows.csv", "A\n1\n"), 1, "echo ran"));
    assert_eq!(output(&client, "rows", "Failed"), "007|<007>|007\n$$ $(B)|<$$ $(B)>|$$ $(B)\n");
    assert_has(
        &json!(pods(&client, "rows")).to_string(),
        &["index 2: the row is not", "line 3", "index 3: the table has no"],
    );
    assert_eq!(client.get("job", "rows")["status"]["avoidance"], Value::Null);
    assert_eq!(output(&client, "other", "Failed"), "");
    let why = client.raftsman(&["job", "why", "other"]).stdout;
    assert_has(&why, &["0.jsonl", "--each-row"]);
    assert!(!why.contains("job retry"), "{why}");

    assert_has(&rejection(&client, &sweep("a", "rows.csv", 1, "")), &["envUpload", "must be a digest"]);
    assert_has(&rejection(&client.new_namespace("env-upload-other"), &job), &["is not stored in namespace"]);
    job["spec"]["completionMode"] = json!("NonIndexed");
    assert_has(&rejection(&client, &job), &["must be `Indexed` if a container has `envUpload`"]);
}

#[test]
fn a_retry_keeps_the_table_and_starts_over_with_another() {
    let client = Cluster::shared("env-upload-retry");
    let apply = |rows: [&str; 2]| {
        let table = upload(&client, "0.jsonl", &rows.map(|value| json!({"A": value}).to_string()).join("\n"));
        let template = json!({"spec": sweep("", &table, 2, "echo $A; [ $A != bad ]")["spec"]});
        let cron_job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "grid"},
                              "spec": {"schedule": "@yearly", "failedJobsHistoryLimit": 9, "jobTemplate": template}});
        client.kubectl_with(&["apply", "-f", "-"], &cron_job.to_string()).ok();
    };
    apply(["a", "bad"]);
    assert_has(&client.kubectl(&["create", "job", "run", "--from=cronjob/grid"]).fails(1), &["raftsman cron run"]);
    client.raftsman(&["cron", "run", "grid", "--name", "run"]).ok();
    assert_eq!(output(&client, "run", "Failed"), "a\nbad\n");
    apply(["c", "d"]);
    client.delete("job", "run");
    until_ok(|| client.raftsman(&["job", "retry", "run"]));
    assert_eq!(output(&client, "run-r1", "Failed"), "bad\n");
    client.raftsman(&["job", "retry", "run-r1", "--latest"]).ok();
    assert_eq!(output(&client, "run-r2", "Complete"), "c\nd\n");
    client.raftsman(&["job", "retry", "run-r2", "--rerun"]).ok();
    assert_eq!(output(&client, "run-r3", "Complete"), "c\nd\n");
}

#[test]
fn a_cache_is_shared_within_one_namespace_user_and_image() {
    let outer = Cluster::shared("node-cache");
    let client = outer.new_namespace("node-cache-inner");
    client.kubectl(&["label", "namespace", "node-cache-inner", "pod-security.kubernetes.io/enforce=restricted"]).ok();
    assert_eq!(visit(&client, "first", 1000, "any"), "");
    assert_eq!(visit(&client, "user", 1001, "any"), "");
    assert_eq!(visit(&client, "image", 1000, "other"), "");
    assert_eq!(visit(&outer, "namespace", 1000, "any"), "");
    let mut mixed = pod("mixed", 1001, "any", "ls /mnt");
    mixed["spec"]["initContainers"] = pod("", 1000, "any", "touch /mnt/init")["spec"]["containers"].take();
    mixed["spec"]["initContainers"][0]["name"] = json!("init");
    client.create(&mixed);
    client.wait_for_pod("mixed", "Succeeded");
    assert_eq!(client.logs("mixed", Some("main")).unwrap(), "init\n");
    assert_eq!(visit(&client, "second", 1000, "any"), "first\n");
    client.kubectl(&["delete", "namespace", "node-cache-inner"]).ok();
    client.create_namespace();
    assert_eq!(visit(&client, "third", 1000, "any"), "");
}

#[test]
fn a_pod_keeps_its_row_and_its_discarded_cache_across_restarts() {
    let mut cluster = Cluster::start(&[]);
    let client = cluster.client();
    let table = upload(&client, "0.jsonl", r#"{"A": "kept"}"#);
    let script = "cd /mnt; if [ -e go ]; then echo $A; exit; fi; touch .discard; echo waiting; \
                  until [ -e go ]; do sleep 0.1; done; exit 1";
    let mut job = sweep("long", &table, 1, script);
    job["spec"]["backoffLimitPerIndex"] = Value::Null;
    job["spec"]["template"]["spec"]["restartPolicy"] = json!("OnFailure");
    client.create(&job);
    wait_for_text(&["waiting"], || client.kubectl(&["logs", "job/long"]).stdout);
    let entry = fs::read_dir(cluster.data().join("agent/files/node-caches")).unwrap().next().unwrap().unwrap().path();
    cluster.kill_and_restart(&[]);
    visit(&client, "go", 1000, "any");
    assert!(!entry.join("tree/go").exists(), "a new Pod got the discarded cache");
    fs::write(entry.join("tree/go"), "").unwrap();
    assert_eq!(output(&client, "long", "Complete"), "kept\n");
}
