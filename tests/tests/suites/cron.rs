//! CronJobs by the real clock, and what goes with the objects that they leave: history, cascades, namespaces.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use client::api::time;
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, job};
use tests::objects::Selector;
use tests::patience::seconds;

/// A CronJob whose Jobs run one shell script; `spec` is merged into its spec.
fn cron_job(name: &str, schedule: &str, script: &str, spec: Value) -> Value {
    let mut object = json!({
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": name},
        "spec": {"schedule": schedule, "jobTemplate": {"spec": {"template": {"spec": {
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": "busybox", "command": ["/bin/sh", "-c", script]}],
        }}}}},
    });
    for (field, value) in spec.as_object().unwrap() {
        object["spec"][field] = value.clone();
    }
    object
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

fn created(object: &Value) -> &str {
    object["metadata"]["creationTimestamp"].as_str().unwrap()
}

fn has_condition(object: &Value, kind: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
    conditions.iter().any(|condition| condition["type"] == kind && condition["status"] == "True")
}

/// Waits until the Jobs of the namespace are as `holds` says, and returns them, oldest first.
#[track_caller]
fn until_jobs(client: &Client, limit: u64, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    client.wait_for_all("jobs", "", seconds(limit), |jobs| {
        let mut jobs = jobs.to_vec();
        jobs.sort_by(|a, b| created(a).cmp(created(b)));
        let seen: Vec<String> = jobs.iter().map(|job| format!("{} {}", name(job), job["status"])).collect();
        if holds(&jobs) { Ok(jobs) } else { Err(seen.join("; ")) }
    })
}

/// Waits for an event of an object; events follow what they tell, in writes of their own.
#[track_caller]
fn until_told(client: &Client, object: &str, expected: &str, limit: u64) {
    client.wait_for_all(
        "events",
        Selector::Fields(&format!("involvedObject.name={object}")),
        seconds(limit),
        |events| {
            let line = |event: &Value| ["reason", "message"].map(|field| event[field].as_str().unwrap()).join(": ");
            if events.iter().any(|event| line(event) == expected) { Ok(()) } else { Err(format!("no {expected:?}")) }
        },
    );
}

#[track_caller]
fn until_pods(client: &Client, limit: u64, holds: impl Fn(&[Value]) -> bool) {
    client.wait_for_all("pods", "", seconds(limit), |pods| {
        if holds(pods) { Ok(()) } else { Err(format!("{:?}", pods.iter().map(name).collect::<Vec<_>>())) }
    });
}

#[test]
fn forbid_waits_and_then_starts_the_missed_time_at_once() {
    let client = Cluster::shared("forbid");
    let signals = tempfile::tempdir().unwrap();
    // The file releases one run.
    let script = "until rm /mnt/release 2>/dev/null; do sleep 0.2; done";
    let mut forbidding = cron_job("f", "@every 2s", script, json!({"concurrencyPolicy": "Forbid"}));
    let pod = &mut forbidding["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    pod["volumes"] = json!([{"name": "signals", "hostPath": {"path": signals.path()}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "signals", "mountPath": "/mnt"}]);
    client.create(&forbidding);
    until_jobs(&client, 90, |jobs| jobs.len() == 1);
    let expected =
        "JobAlreadyActive: Not starting job because prior execution is running and concurrency policy is Forbid";
    until_told(&client, "f", expected, 80);
    assert_eq!(client.list("jobs", "").len(), 1, "the second time waits");
    // No regular time is left that could stand in for the missed one.
    client.patch("cronjob", "f", &json!({"spec": {"stopAfter": time::rfc3339(std::time::SystemTime::now().into())}}));
    std::fs::write(signals.path().join("release"), "").unwrap();
    let jobs = until_jobs(&client, 60, |jobs| jobs.len() == 2);
    assert!(has_condition(&jobs[0], "Complete"), "the second starts when the first has ended");
    let active = client.get("cronjob", "f")["status"]["active"].clone();
    assert_eq!((active.as_array().unwrap().len(), &active[0]["uid"]), (1, &jobs[1]["metadata"]["uid"]));
    client.delete("cronjob", "f");
}

#[test]
fn replace_ends_the_run_before() {
    let client = Cluster::shared("replace");
    // Forbid keeps the first run until its Pod runs, however long that takes.
    client.create(&cron_job("r", "@every 2s", "sleep 600", json!({"concurrencyPolicy": "Forbid"})));
    let first = until_jobs(&client, 90, |jobs| jobs.len() == 1 && jobs[0]["status"]["ready"] == 1).remove(0);
    client.patch("cronjob", "r", &json!({"spec": {"concurrencyPolicy": "Replace"}}));
    until_jobs(&client, 90, |jobs| jobs.len() == 1 && name(&jobs[0]) != name(&first));
    client.patch("cronjob", "r", &json!({"spec": {"suspend": true}}));
    let last = until_jobs(&client, 30, |jobs| jobs.len() == 1).remove(0);
    until_told(&client, "r", &format!("SuccessfulDelete: Deleted job {}", name(&first)), 30);
    until_told(&client, "r", &format!("SuccessfulCreate: Created job {}", name(&last)), 30);
    until_pods(&client, 30, |pods| matches!(pods, [pod] if pod["metadata"]["labels"]["job-name"] == name(&last)));
    client.delete("cronjob", "r");
}

#[test]
fn the_history_keeps_as_many_as_it_says() {
    let client = Cluster::shared("history");
    let limits = json!({"successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 0});
    client.create(&cron_job("h", "0 0 1 1 *", "date", limits));
    for run in ["one", "two", "three"] {
        client.kubectl(&["create", "job", "--from=cronjob/h", run]).ok();
        client.wait_for_job(run, "Complete", seconds(40));
        // Starts are whole seconds: the next is later.
        std::thread::sleep(seconds(1));
    }
    let kept = until_jobs(&client, 60, |jobs| jobs.len() == 1);
    assert_eq!(name(&kept[0]), "three");
    assert_eq!(kept[0]["metadata"]["annotations"]["cronjob.kubernetes.io/instantiate"], "manual");
    until_told(&client, "h", "SuccessfulDelete: Deleted job one", 30);
    assert_eq!(client.get("cronjob", "h")["status"].get("active"), None, "what is started by hand is never active");
}

#[test]
fn suspended_it_starts_nothing_and_resumed_it_starts_what_was_missed() {
    let client = Cluster::shared("suspend");
    // The period leaves a busy controller time to start the missed run before the next one is due.
    client.create(&cron_job("s", "@every 15s", "date", json!({"suspend": true})));
    client.create(&cron_job("marker", "@every 15s", "date", json!({})));
    let is_marker = |job: &Value| name(job).starts_with("marker-");
    let before = until_jobs(&client, 90, |jobs| jobs.iter().any(is_marker));
    assert!(before.iter().all(is_marker), "{before:?}");
    client.patch("cronjob", "s", &json!({"spec": {"suspend": false}}));
    let mut jobs = until_jobs(&client, 30, |jobs| !jobs.iter().all(is_marker));
    jobs.retain(|job| !is_marker(job));
    let time = |job: &Value| name(job).rsplit_once('-').unwrap().1.parse::<u64>().unwrap();
    assert!(jobs.len() == 1 && time(&jobs[0]) <= time(&before[0]), "only the missed time is started: {jobs:?}");
    ["s", "marker"].iter().for_each(|name| client.delete("cronjob", name));
}

#[test]
fn deleting_a_cron_job_takes_its_jobs_or_leaves_them() {
    let client = Cluster::shared("cascade");
    for (cascade, left) in [("background", 0), ("foreground", 0), ("orphan", 1)] {
        client.create(&cron_job("c", "0 0 1 1 *", "sleep 600", json!({})));
        client.kubectl(&["create", "job", "--from=cronjob/c", "run"]).ok();
        until_pods(&client, 60, |pods| pods.len() == 1);
        client.kubectl(&["delete", "cronjob", "c", &format!("--cascade={cascade}"), "--timeout=30s"]).ok();
        let jobs = until_jobs(&client, 20, |jobs| {
            jobs.len() == left && jobs.iter().all(|job| job["metadata"].get("ownerReferences").is_none())
        });
        until_pods(&client, 30, |pods| pods.len() == left);
        if !jobs.is_empty() {
            client.delete("job", "run");
        }
    }
}

#[test]
fn a_namespace_is_furnished_and_emptied() {
    let client = Cluster::shared("ns");
    for (kind, name) in [("serviceaccount", "default"), ("configmap", "kube-root-ca.crt")] {
        client.get(kind, name);
    }
    client.create(&cron_job("c", "* * * * *", "sleep 600", json!({})));
    client.create_from(&job("j", "sleep 600", ""));
    client.kubectl(&["create", "configmap", "m", "--from-literal=a=b"]).ok();
    client.wait_for_event_of("Job", "j", "SuccessfulCreate");
    let event_ids = || client.list("events", "").into_iter().map(|event| event["metadata"]["uid"].clone());
    let old_events: Vec<Value> = event_ids().collect();
    client.kubectl_anywhere(&["delete", "namespace", &client.namespace, "--timeout=60s"]).ok();
    let gone = client.kubectl_anywhere(&["get", "namespace", &client.namespace]).fails(1);
    assert!(gone.contains("NotFound"), "{gone}");
    client.create_namespace();
    for kind in ["pods", "jobs", "cronjobs"] {
        assert!(client.list(kind, "").is_empty(), "a new namespace of that name holds old {kind}");
    }
    // Events are written in batches, so one about a deleted object may still arrive.
    assert!(!event_ids().any(|id| old_events.contains(&id)), "a new namespace of that name holds old events");
    let maps: Vec<String> = client.list("configmaps", "").iter().map(|map| name(map).to_owned()).collect();
    assert_eq!(maps, ["kube-root-ca.crt"]);
}
