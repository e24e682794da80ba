//! A ResourceQuota that binds before the queue's own quota changes neither order nor preemption.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, run_cases};
use tests::jobs::{create_class, pods, wait_complete, wait_ready};
use tests::patience::eventually;
use tests::queues::{create_queue, kueue, queued, wait_held};
use tests::sim::scenario;
use tests::simulated::job;

use super::pod_quota;
use crate::rules::SOON;

#[test]
fn a_queue_decides_about_the_resource_quota_too() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        create_class(&cluster.client(), "high", 100);
        run_cases(
            &cluster,
            &[
                ("order", a_strict_queue_keeps_its_order),
                ("preemption", idle_quota_does_not_stop_a_preemption),
                ("unqueued", an_unqueued_pod_counts),
                ("promised", an_unqueued_job_leaves_the_room_of_a_preemptor),
            ],
        );
    });
}

#[test]
fn a_backlog_in_a_full_namespace_does_not_block_a_shared_strict_queue() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        let client = &cluster.client();
        pod_quota(client, 1);
        create_queue(client, &["--jobs", "2", "--strict"]);
        client.create(&queued(client, job("running", "run=1h", json!({}))));
        (0..15).for_each(|number| client.create(&queued(client, job(&format!("j{number}"), "", json!({})))));
        wait_held(client, "j14", "WaitingForQuota");
        let shared = client.get("localqueue", &client.namespace)["spec"].clone();
        let other = &client.new_namespace("other");
        other.create(&kueue("LocalQueue", &other.namespace, shared));
        other.create(&queued(other, job("free", "", json!({}))));
        wait_complete(other, "free");
    });
}

fn started_at(client: &Client, name: &str) -> String {
    pods(client, name)[0]["metadata"]["creationTimestamp"].as_str().unwrap().to_owned()
}

fn a_strict_queue_keeps_its_order(client: &Client) {
    pod_quota(client, 2);
    create_queue(client, &["--jobs", "10", "--strict"]);
    let names = ["first", "pair", "later0", "later1"];
    for (name, run, size) in [(names[0], "run=8s", 1), (names[1], "run=3s", 2), (names[2], "", 1), (names[3], "", 1)] {
        client.create(&queued(client, job(name, run, json!({"parallelism": size, "completions": size}))));
    }
    for name in ["pair", "later1"] {
        wait_held(client, name, "WaitingForQuota");
    }
    let why = client.raftsman(&["job", "why", "pair"]).stdout;
    assert!(why.contains("waiting for pods in ResourceQuota pods"), "{why}");
    names.iter().for_each(|name| drop(wait_complete(client, name)));
    assert!(started_at(client, "first") < started_at(client, "pair"));
    assert!(started_at(client, "pair") < started_at(client, "later0").min(started_at(client, "later1")));
}

fn idle_quota_does_not_stop_a_preemption(client: &Client) {
    pod_quota(client, 2);
    create_queue(client, &["--jobs", "10", "--preempt"]);
    client.create(&queued(client, job("sweep", "run=1h", json!({"parallelism": 3, "completions": 4}))));
    wait_ready(client, "sweep", 2);
    let mut urgent = queued(client, job("urgent", "", json!({})));
    urgent["spec"]["template"]["spec"]["priorityClassName"] = json!("high");
    client.create(&urgent);
    wait_complete(client, "urgent");
    assert_eq!(wait_ready(client, "sweep", 2)["status"]["failed"], Value::Null);
}

fn an_unqueued_pod_counts(client: &Client) {
    client.create(&job("unqueued", "run=1h", json!({})));
    wait_ready(client, "unqueued", 1);
    pod_quota(client, 1);
    create_queue(client, &["--jobs", "10"]);
    client.create(&queued(client, job("queued", "", json!({}))));
    eventually(SOON, || match wait_held(client, "queued", "WaitingForQuota") {
        message if message.contains("ResourceQuota pods") => Ok(()),
        message => Err(message),
    });
    client.delete("job", "unqueued");
    wait_complete(client, "queued");
}

fn an_unqueued_job_leaves_the_room_of_a_preemptor(client: &Client) {
    pod_quota(client, 2);
    create_queue(client, &["--jobs", "10", "--preempt"]);
    for (name, simulate) in [("fast", "run=1h"), ("slow", "run=1h,stop=5s")] {
        client.create(&queued(client, job(name, simulate, json!({}))));
        wait_ready(client, name, 1);
    }
    client.create(&job("unqueued", "run=1h", json!({})));
    let mut urgent = queued(client, job("urgent", "", json!({"parallelism": 2, "completions": 2})));
    urgent["spec"]["template"]["spec"]["priorityClassName"] = json!("high");
    client.create(&urgent);
    wait_complete(client, "urgent");
}
