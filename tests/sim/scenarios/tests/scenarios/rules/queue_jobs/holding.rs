//! When a Job holds quota and how much, and Jobs that must not block their queue.

use std::time::Instant;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, run_cases};
use tests::fields::condition;
use tests::jobs::{names, pods, wait_complete, wait_ready, wait_until};
use tests::patience::{eventually, seconds};
use tests::queues::{QUEUE_LABEL, create_queue, queued, resources, wait_held};
use tests::sim::scenario;
use tests::simulated::{job, template};

use super::{gangs, pod_quota};
use crate::rules::{SOON, assert_elapsed, label};

#[test]
fn a_job_holds_only_the_quota_that_it_can_use() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        run_cases(
            &cluster,
            &[
                ("defaults", limit_range_defaults_are_charged),
                ("deadlines", deadlines_start_at_admission),
                ("dependencies", dependents_leave_the_quota_to_their_parents),
                ("suspension", a_suspended_or_failed_job_returns_its_quota),
                ("cron", manual_runs_need_a_slot_and_quota),
            ],
        );
        run_cases(
            &cluster,
            &[
                ("too-large", a_job_that_fits_no_node_steps_aside),
                ("rejected", a_job_whose_pods_are_rejected_steps_aside),
                ("resource-quota", a_resource_quota_slows_a_job_down),
                ("tail", gangs::the_last_pods_start),
                ("gangs", gangs::one_of_two_gangs_gets_the_resource_quota),
                ("queued-gangs", gangs::one_of_two_queued_gangs_gets_the_resource_quota),
            ],
        );
        run_cases(&cluster, &[("large-gangs", gangs::large_gangs_do_not_split_a_resource_quota)]);
    });
}

fn limit_range_defaults_are_charged(client: &Client) {
    let limits = json!([{"type": "Container", "defaultRequest": {"cpu": "1"}}]);
    client.create(
        &json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "l"}, "spec": {"limits": limits}}),
    );
    create_queue(client, &["--cpu", "4"]);
    let mut limited = job("limited", "run=1h", json!({}));
    *resources(&mut limited) = json!({"limits": {"cpu": "3"}});
    for (name, manifest, cpu) in [("plain", job("plain", "run=1h", json!({})), "1"), ("limited", limited, "3")] {
        client.create(&queued(client, manifest));
        assert_eq!(wait_ready(client, name, 1)["status"]["queue"]["admission"]["requests"]["cpu"], cpu);
        assert_eq!(pods(client, name)[0]["spec"]["containers"][0]["resources"]["requests"]["cpu"], cpu);
    }
    client.create(&queued(client, job("third", "", json!({}))));
    wait_held(client, "third", "WaitingForQuota");
}

fn deadlines_start_at_admission(client: &Client) {
    create_queue(client, &["--jobs", "1"]);
    client.create(&queued(client, job("first", "run=1h", json!({}))));
    wait_ready(client, "first", 1);
    client.create(&queued(client, job("active", "run=1h", json!({"activeDeadlineSeconds": 2}))));
    let mut limited = queued(client, job("limited", "run=1h", json!({})));
    limited["metadata"]["labels"]["kueue.x-k8s.io/max-exec-time-seconds"] = json!("2");
    client.create(&limited);
    std::thread::sleep(seconds(3));
    for name in ["active", "limited"] {
        wait_held(client, name, "WaitingForQuota");
        assert_eq!(client.get("job", name)["status"]["startTime"], Value::Null);
    }
    let freed = Instant::now();
    client.delete("job", "first");
    for (name, end) in [("active", 2.0), ("limited", 4.0)] {
        let status =
            wait_until(client, name, |status| condition(status, "Failed")["status"] == "True")["status"].take();
        let failed = condition(&status, "Failed");
        assert_eq!(
            (&failed["reason"], &status["startTime"]),
            (&json!("DeadlineExceeded"), &status["queue"]["admission"]["time"])
        );
        assert_elapsed(freed, end..end + 0.75);
    }
}

/// The dependents are first in line.
fn dependents_leave_the_quota_to_their_parents(client: &Client) {
    create_queue(client, &["--pods", "2"]);
    let indexed = |parallelism| json!({"completionMode": "Indexed", "completions": 4, "parallelism": parallelism});
    let mut by_index = indexed(2);
    by_index["dependsOn"] = json!([{"name": "parent", "condition": "IndexComplete"}]);
    client.create(&queued(client, job("last", "", json!({"dependsOn": [{"name": "by-index"}]}))));
    client.create(&queued(client, job("by-index", "", by_index)));
    client.create(&queued(client, job("parent", "run=200ms", indexed(1))));
    wait_complete(client, "last");
}

fn a_suspended_or_failed_job_returns_its_quota(client: &Client) {
    create_queue(client, &["--jobs", "1"]);
    for name in ["a", "b", "c"] {
        client.create(&queued(client, job(name, "run=1h", json!({}))));
    }
    wait_ready(client, "a", 1);
    client.raftsman(&["job", "suspend", "a"]).ok();
    wait_ready(client, "b", 1);
    client.raftsman(&["job", "resume", "a"]).ok();
    wait_held(client, "a", "WaitingForQuota");
    client.patch("job", "b", &json!({"spec": {"activeDeadlineSeconds": 1}}));
    assert_eq!(wait_ready(client, "a", 1)["status"]["failed"], Value::Null, "it has kept its place before c");
    client.raftsman(&["job", "retry", "b"]).ok();
    wait_held(client, "b-r1", "WaitingForQuota");
    client.raftsman(&["job", "cancel", "a"]).ok();
    wait_ready(client, "c", 1);
}

fn manual_runs_need_a_slot_and_quota(client: &Client) {
    create_queue(client, &["--jobs", "1"]);
    let run = json!({"metadata": {"labels": {QUEUE_LABEL: "cron"}}, "spec": {"template": template("run=200ms")}});
    for (name, policy) in [("allow", "Allow"), ("forbid", "Forbid")] {
        let spec = json!({"schedule": "0 0 29 2 *", "concurrencyPolicy": policy, "jobTemplate": run});
        client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}));
        client.raftsman(&["cron", "run", name]).ok();
    }
    let jobs = client.list("jobs", QUEUE_LABEL);
    assert_eq!(jobs.len(), 2);
    for job in jobs {
        let job = wait_complete(client, job["metadata"]["name"].as_str().unwrap());
        assert_eq!(job["status"]["queue"]["admission"]["clusterQueue"], "cron");
    }
}

fn a_job_that_fits_no_node_steps_aside(client: &Client) {
    create_queue(client, &["--jobs", "1", "--strict"]);
    let (mut huge, mut picky) = (job("huge", "", json!({})), job("picky", "", json!({"backoffLimit": 0})));
    *resources(&mut huge) = json!({"requests": {"cpu": "1000"}});
    picky["spec"]["template"]["spec"]["nodeSelector"] = json!({"disk": "fast"});
    for manifest in [huge, picky, job("small", "", json!({}))] {
        client.create(&queued(client, manifest));
    }
    wait_complete(client, "small");
    assert!(wait_held(client, "huge", "Unschedulable").contains("Insufficient cpu"));
    label(client, "node", &names(client, "nodes")[0], "disk", "fast");
    wait_complete(client, "picky");
}

fn a_job_whose_pods_are_rejected_steps_aside(client: &Client) {
    create_queue(client, &["--jobs", "1", "--strict"]);
    let enforce =
        |level: &str| label(client, "namespace", &client.namespace, "pod-security.kubernetes.io/enforce", level);
    enforce("baseline");
    let mut host = job("host", "", json!({}));
    host["spec"]["template"]["spec"]["hostPID"] = json!(true);
    client.create(&queued(client, host));
    client.create(&queued(client, job("plain", "", json!({}))));
    wait_complete(client, "plain");
    assert!(wait_held(client, "host", "FailedCreate").contains("PodSecurity"));
    enforce("privileged");
    wait_complete(client, "host");
}

fn a_resource_quota_slows_a_job_down(client: &Client) {
    create_queue(client, &["--jobs", "2"]);
    pod_quota(client, 2);
    client.create(&queued(client, job("wide", "run=1h", json!({"parallelism": 5, "completions": 5}))));
    wait_until(client, "wide", |status| status["ready"] == 2 && status["queue"]["admission"]["count"] == 2);
    client.create(&queued(client, job("next", "", json!({"parallelism": 3, "completions": 6}))));
    wait_held(client, "next", "WaitingForQuota");
    eventually(SOON, || match client.raftsman(&["job", "why", "next"]) {
        ran if ran.stdout.contains("waiting for pods in ResourceQuota pods") => Ok(()),
        ran => Err(ran.to_string()),
    });
    client.delete("job", "wide");
    wait_complete(client, "next");
}
