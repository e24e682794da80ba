//! `raftsman queue`, and the flags of `job run` and `cron create` that concern queues. The guide covers the usual path.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::process::Command;

use client::api::time;
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

fn run(client: &Client, line: &str) -> Ran {
    client.raftsman(&line.split(' ').collect::<Vec<_>>())
}

fn offline(line: &str) -> Ran {
    let mut command = Command::new(binary("raftsman"));
    Ran::run(command.env_clear().env("RAFTSMAN_KUBECONFIG", "/nonexistent").args(line.split(' ')))
}

#[track_caller]
fn has(text: &str, words: &str) {
    assert!(text.contains(words), "{words:?} is not in:\n{text}");
}

fn quotas(client: &Client, name: &str) -> Value {
    client.get("clusterqueue", name)["spec"]["resourceGroups"][0]["flavors"][0]["resources"].clone()
}

#[test]
fn only_the_job_names_the_queue() {
    let flags = "--image i --queue q --priority-class high --array 6 --parallel 3 --gang --dry-run -o json";
    let parse = |line: String| serde_json::from_str::<Value>(&offline(&line).ok()).unwrap();
    let (job, cron) = (parse(format!("job run {flags}")), parse(format!("cron create c --schedule @daily {flags}")));
    assert_eq!(cron["metadata"]["labels"], Value::Null);
    assert_eq!(parse("job run --image i --array 1500 --gang --dry-run -o json".into())["spec"]["parallelism"], 1500);
    for job in [&job, &cron["spec"]["jobTemplate"]] {
        assert_eq!(job["metadata"]["labels"], json!({"kueue.x-k8s.io/queue-name": "q"}));
        assert_eq!(job["spec"]["scheduling"], json!({"schedulingPolicy": {"gang": {}}}));
        assert_eq!(job["spec"]["maxFailedIndexes"], 0);
        assert_eq!(job["spec"]["template"]["spec"]["priorityClassName"], "high");
        assert_eq!(job["spec"]["template"]["metadata"]["labels"], Value::Null);
    }
}

#[test]
fn bad_flags_are_usage_errors() {
    for (flags, words) in [
        ("q --memory 512m", "512Mi"),
        ("q --cpu=-1", "0 or more"),
        ("q --resource cpu", "NAME=QUANTITY"),
        ("q --gpu 1 --resource nvidia.com/gpu=2", "twice"),
        ("q --weight 2", "--cohort"),
        ("Q_ --jobs 1", "metadata.name"),
        ("q --cohort A_", "spec.cohortName"),
    ] {
        has(&offline(&format!("queue create {flags} --dry-run")).fails(2), words);
    }
}

#[test]
fn queues_are_created_whole_changed_and_deleted() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client();
    run(&client, "queue create a --jobs 1 --dry-run=server").ok();
    assert_eq!(client.kubectl(&["get", "clusterqueues,resourceflavors,localqueues", "-o", "name"]).ok(), "");
    let manifest = offline("queue create a --jobs 1 --cpu 2 --dry-run").ok();
    client.kubectl_with(&["apply", "-f", "-"], &manifest).ok();

    // The LocalQueue exists, so the ClusterQueue must not be left behind.
    has(&run(&client, "queue create a --cluster-queue other --jobs 2").fails(1), "already exists");
    client.kubectl(&["get", "clusterqueue", "other"]).fails(1);
    has(&run(&client, "queue create b --cluster-queue other").fails(1), "not found");

    run(&client, "queue update a --cpu 4 --gpu 1 --unlimited jobs --cohort lab --strict --max-length 5").ok();
    let expected = json!([{"name": "cpu", "nominalQuota": "4"}, {"name": "nvidia.com/gpu", "nominalQuota": "1"}]);
    assert_eq!(quotas(&client, "a"), expected);
    let spec = &client.get("clusterqueue", "a")["spec"];
    assert_eq!([&spec["queueingStrategy"], &spec["preemption"]["reclaimWithinCohort"]], ["StrictFIFO", "Any"]);
    has(&run(&client, "queue update a --cpu 4").ok(), "unchanged");
    has(&run(&client, "queue update a --cpu 8 --unlimited memory").fails(1), "no quota for memory");
    assert_eq!(quotas(&client, "a"), expected);

    run(&client, "queue create b --cluster-queue a").ok();
    run(&client, "queue hold b --local").ok();
    let policy = |kind, name| client.get(kind, name)["spec"]["stopPolicy"].clone();
    assert_eq!([policy("localqueue", "b"), policy("clusterqueue", "a")], ["Hold", "None"]);
    run(&client, "queue hold b --drain").ok();
    assert_eq!(policy("clusterqueue", "a"), "HoldAndDrain");
    run(&client, "queue resume b").ok();
    assert_eq!([policy("localqueue", "b"), policy("clusterqueue", "a")], ["None", "None"]);

    run(&client, "queue delete a").ok();
    has(&run(&client, "queue delete a").fails(1), "is used by queue b");
    run(&client, "job run --image i --queue b --after absent --detach").ok();
    let deleted = run(&client, "queue delete b");
    has(&deleted.stderr, "still wait for this queue: 1");
    deleted.ok();
    assert_eq!(client.kubectl(&["get", "clusterqueues,localqueues", "-o", "name"]).ok(), "");
    has(&run(&client, "queue hold b").fails(1), "queue b not found");
    a_backfill_continues_after_a_full_queue(&client);
}

fn a_rejected_run_is_listed(client: &Client) {
    client.raftsman(&["cron", "create", "often", "--schedule=@every 2s", "--image=i", "--queue=short"]).ok();
    let listed = eventually(seconds(180), || {
        std::thread::sleep(seconds(1));
        let listed = run(client, "cron list often -o wide").ok();
        if listed.contains("Rejected") { Ok(listed) } else { Err(listed) }
    });
    has(&listed, "ClusterQueue short is full");
    run(client, "cron delete often").ok();
}

fn a_backfill_continues_after_a_full_queue(client: &Client) {
    run(client, "queue create short --jobs 0 --max-length 2").ok();
    run(client, "cron create daily --schedule @daily --image i --queue short").ok();
    let from = time::rfc3339(time::later(std::time::SystemTime::now().into(), -3 * 86_400));
    let backfill = format!("cron backfill daily --from {from}");
    let rejected = run(client, &backfill).fails(4);
    let (_, flags) = rejected.trim().split_once("repeat the command with ").expect(&rejected);
    a_rejected_run_is_listed(client);
    run(client, "queue update short --max-length 0").ok();
    run(client, &format!("{backfill} {flags}")).ok();
    let path = r"jsonpath={.items[*].metadata.annotations.raftsman\.io/backfill}";
    let ranges = client.kubectl(&["get", "jobs", "-o", path]).ok();
    let ranges: Vec<&str> = ranges.split_whitespace().collect();
    assert_eq!(ranges, [ranges[0]; 3]);
}
