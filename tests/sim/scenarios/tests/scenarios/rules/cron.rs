//! CronJobs: start times, concurrency policies, history limits and deletion.

use std::time::Instant;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::fields::{condition, name, unix};
use tests::jobs::names;
use tests::objects::Selector;
use tests::patience::seconds;
use tests::process::deployed;
use tests::simulated::{self, job};

use crate::rules::{SOON, assert_due, assert_elapsed, delete_with, in_cluster};

/// A CronJob whose Pods behave as `simulate` says. `spec` has its other fields.
fn cron_job(name: &str, schedule: &str, simulate: &str, mut spec: Value) -> Value {
    spec["schedule"] = json!(schedule);
    spec["jobTemplate"] = json!({"spec": {"template": simulated::template(simulate)}});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
}

fn scheduled(job: &Value) -> &Value {
    &job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"]
}

fn created(object: &Value) -> &str {
    object["metadata"]["creationTimestamp"].as_str().unwrap()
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
fn hello_starts_at_the_beginning_of_each_minute() {
    in_cluster(|client| {
        client.create_from(&deployed("examples/hello.yaml"));
        for minute in 1..=3 {
            let job = until_jobs(&client, 61, |jobs| jobs.len() == minute).pop().unwrap();
            assert_eq!(*scheduled(&job), format!("2030-01-01T00:0{minute}:00Z"));
            assert_due(scheduled(&job), 0);
            client.wait_for_job(name(&job), "Complete", SOON);
        }
    });
}

#[test]
fn forbid_waits_and_then_starts_the_missed_time_at_once() {
    in_cluster(|client| {
        client.create(&cron_job("f", "@every 5s", "run=8s", json!({"concurrencyPolicy": "Forbid"})));
        until_jobs(&client, 6, |jobs| jobs.len() == 1);
        let start = Instant::now();
        let expected =
            "JobAlreadyActive: Not starting job because prior execution is running and concurrency policy is Forbid";
        until_told(&client, "f", expected, 7);
        assert_eq!(client.list("jobs", "").len(), 1, "the second time waits");
        let jobs = until_jobs(&client, 5, |jobs| jobs.len() == 2);
        assert_elapsed(start, 7.95..8.25);
        assert_eq!(unix(scheduled(&jobs[1])), unix(scheduled(&jobs[0])) + 5);
        assert_eq!(condition(&jobs[0]["status"], "Complete")["status"], "True");
        let active = client.get("cronjob", "f")["status"]["active"].clone();
        assert_eq!((active.as_array().unwrap().len(), &active[0]["uid"]), (1, &jobs[1]["metadata"]["uid"]));
    });
}

#[test]
fn replace_ends_the_run_before() {
    in_cluster(|client| {
        client.create(&cron_job("r", "@every 5s", "run=1h", json!({"concurrencyPolicy": "Replace"})));
        let first = until_jobs(&client, 7, |jobs| jobs.len() == 1 && jobs[0]["status"]["ready"] == 1).remove(0);
        let last = until_jobs(&client, 6, |jobs| jobs.len() == 1 && name(&jobs[0]) != name(&first)).remove(0);
        assert_due(scheduled(&first), 5);
        until_told(&client, "r", &format!("SuccessfulDelete: Deleted job {}", name(&first)), 3);
        until_told(&client, "r", &format!("SuccessfulCreate: Created job {}", name(&last)), 3);
        until_pods(&client, 3, |pods| matches!(pods, [pod] if pod["metadata"]["labels"]["job-name"] == name(&last)));
    });
}

#[test]
fn the_history_keeps_as_many_as_it_says() {
    in_cluster(|client| {
        let limits = json!({"successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 0});
        client.create(&cron_job("h", "0 0 1 1 *", "", limits));
        for run in ["one", "two", "three"] {
            client.raftsman(&["cron", "run", "h", "--name", run]).ok();
            client.wait_for_job(run, "Complete", SOON);
            // Starts are whole seconds: the next is later.
            std::thread::sleep(seconds(1));
        }
        let kept = until_jobs(&client, 3, |jobs| jobs.len() == 1);
        assert_eq!(name(&kept[0]), "three");
        assert_eq!(kept[0]["metadata"]["annotations"]["cronjob.kubernetes.io/instantiate"], "manual");
        until_told(&client, "h", "SuccessfulDelete: Deleted job one", 3);
        assert_eq!(client.get("cronjob", "h")["status"].get("active"), None, "what is started by hand is never active");
    });
}

#[test]
fn suspended_it_starts_nothing_and_resumed_it_starts_what_was_missed() {
    in_cluster(|client| {
        client.create(&cron_job("s", "@every 5s", "", json!({"suspend": true})));
        let start = &client.get("cronjob", "s")["metadata"]["creationTimestamp"];
        std::thread::sleep(seconds(12));
        assert_eq!(names(&client, "jobs"), [""; 0]);
        client.patch("cronjob", "s", &json!({"spec": {"suspend": false}}));
        let missed = until_jobs(&client, 1, |jobs| jobs.len() == 1).remove(0);
        assert_eq!(unix(scheduled(&missed)), unix(start) + 10, "only the latest missed time is started");
        until_jobs(&client, 5, |jobs| jobs.len() == 2);
        assert_due(start, 15);
    });
}

#[test]
fn deleting_a_cron_job_takes_its_jobs_or_leaves_them() {
    in_cluster(|client| {
        for (cascade, left) in [("Background", 0), ("Foreground", 0), ("Orphan", 1)] {
            client.create(&cron_job("c", "0 0 1 1 *", "run=1h", json!({})));
            client.raftsman(&["cron", "run", "c", "--name", "run"]).ok();
            until_pods(&client, 3, |pods| pods.len() == 1);
            delete_with(&client, "cronjob", "c", cascade);
            client.wait_until_gone("cronjob", "c", SOON);
            until_jobs(&client, 3, |jobs| {
                jobs.len() == left && jobs.iter().all(|job| job["metadata"].get("ownerReferences").is_none())
            });
            until_pods(&client, 3, |pods| pods.len() == left);
        }
    });
}

#[test]
fn a_namespace_is_furnished_and_emptied() {
    in_cluster(|client| {
        let client = client.new_namespace("doomed");
        for (kind, name) in [("serviceaccount", "default"), ("configmap", "kube-root-ca.crt")] {
            client.get(kind, name);
        }
        client.create(&cron_job("c", "* * * * *", "run=1h", json!({})));
        client.create(&job("j", "run=1h", json!({})));
        client.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}}));
        client.wait_for_event_of("Job", "j", "SuccessfulCreate");
        let event_ids = || client.list("events", "").into_iter().map(|event| event["metadata"]["uid"].clone());
        let old_events: Vec<Value> = event_ids().collect();
        client.delete("namespace", "doomed");
        client.create_namespace();
        for kind in ["pods", "jobs", "cronjobs"] {
            assert!(client.list(kind, "").is_empty(), "a new namespace of that name holds old {kind}");
        }
        // Events are written in batches, so one about a deleted object may still arrive.
        assert!(!event_ids().any(|id| old_events.contains(&id)), "a new namespace of that name holds old events");
        let maps: Vec<String> = client.list("configmaps", "").iter().map(|map| name(map).to_owned()).collect();
        assert_eq!(maps, ["kube-root-ca.crt"]);
    });
}
