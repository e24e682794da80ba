//! Jobs that their queue cannot admit.

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::fields::{each, parse};
use tests::jobs::create_all;
use tests::process::assert_has;
use tests::queues::{cluster_queue, cpu_job, local_queue};

use super::why;
use crate::rules::SOON;

/// Waits for this reason, part of the message and part of the next step. None of these Jobs has an expected start.
#[track_caller]
fn explained(client: &Client, name: &str, [reason, message, next_step]: [&str; 3]) -> Value {
    let why = why(client, name, |why| why["reason"] == reason && why["message"].as_str().unwrap().contains(message));
    assert_has(why["nextStep"].as_str().unwrap(), &[next_step]);
    assert_eq!((&why["state"], &why["queue"]["expectedStart"]), (&json!("Waiting"), &Value::Null), "{why:#}");
    why
}

pub fn bad_input_is_explained(admin: &Client) {
    let client = admin.new_namespace("causes");
    let queues = [("small", "any", "200m"), ("vast", "any", "1M"), ("typo", "nay", "1")];
    let queues =
        queues.iter().flat_map(|(name, flavor, cpu)| [cluster_queue(name, flavor, cpu), local_queue(name, name)]);
    let jobs = [
        ("oversized", "small", "3"),
        ("holder", "small", "200m"),
        ("next", "small", "200m"),
        ("giant", "vast", "100k"),
        ("flavorless", "typo", "1"),
        ("lost", "absent", "1"),
    ];
    create_all(&client, queues.chain(jobs.map(|(name, queue, cpu)| cpu_job(name, queue, cpu, json!({})))));
    client.wait_for_job("holder", "Admitted", SOON);

    let oversized = explained(&client, "oversized", ["ExceedsMaxQuota", "cpu", "raise the quota"]);
    assert_eq!(each(&oversized["queue"]["shortages"], "/maximum"), json!(["200m"]));
    explained(&client, "giant", ["Unschedulable", "Insufficient cpu", "No suitable node is large enough"]);
    explained(&client, "flavorless", ["Misconfigured", "nay", "create the ResourceFlavor"]);
    explained(&client, "lost", ["Misconfigured", "absent", "raftsman queue create"]);
    explained(&client, "next", ["WaitingForQuota", "waits for quota in the queue small", "raftsman queue show small"]);

    let state = || parse(&client.raftsman(&["queue", "show", "small", "-o", "json"]).ok())["queue"].take();
    client.raftsman(&["queue", "hold", "small"]).ok();
    explained(&client, "next", ["Suspended", "small", "raftsman queue resume small"]);
    assert_eq!(state()["state"], "Held");
    client.raftsman(&["queue", "resume", "small"]).ok();
    client.patch("clusterqueue", "small", &cluster_queue("small", "any", "100m"));
    explained(&client, "next", ["ExceedsMaxQuota", "cpu", "raise the quota"]);
    let quota = &state()["quotas"][0];
    assert_eq!([&quota["used"], &quota["nominal"]], ["200m", "100m"]);
    client.delete("clusterqueue", "small");
    let next = explained(&client, "next", ["Misconfigured", "small", "raftsman queue create"]);
    assert_eq!(next["queue"]["position"], 2);
    let missing = state();
    assert_eq!((&missing["state"], &missing["admitted"]), (&json!("Missing"), &json!(1)));
}
