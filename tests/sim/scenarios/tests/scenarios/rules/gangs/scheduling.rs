//! Gangs and preemption on five simulated nodes. The cases run in turn, because each needs the whole cluster.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::exposition::scrape;
use tests::fields::condition;
use tests::jobs::{create_class, pods, wait_ready};
use tests::objects::Selector;
use tests::patience::seconds;
use tests::process::free_port;
use tests::sim::scenario;

use super::{clear, gang, whole_node_pod};
use crate::rules::SOON;

#[test]
fn gangs_start_and_are_preempted_as_a_whole() {
    scenario(|| {
        let metrics = format!("127.0.0.1:{}", free_port());
        let cluster = Cluster::start(&["--runtime", "simulated", "--nodes", "5", "--listen-metrics", &metrics]);
        let client = cluster.client();
        two_gangs_that_each_need_60_percent_both_finish(&client);
        a_gang_stays_in_one_domain(&client);
        a_preempted_gang_restarts(&client, &Client::at(&cluster.data(), "other-team"));
        let exposition = scrape(&metrics).unwrap();
        assert!(exposition.value("scheduler_preemption_attempts_total", "") >= Some(1.0));
        assert!(exposition.value("scheduler_preemption_victims_sum", "") >= Some(5.0));
    });
}

/// Waits until the Job has this many Pods, all of which wait with a message that contains `words`.
#[track_caller]
fn wait_unschedulable(client: &Client, job: &str, size: usize, words: &str) {
    client.wait_for_all("pods", &format!("job-name={job}"), seconds(15), |pods| {
        let says = |pod: &&Value| {
            condition(&pod["status"], "PodScheduled")["message"].as_str().is_some_and(|it| it.contains(words))
        };
        let statuses = || format!("{:?}", pods.iter().map(|pod| &pod["status"]).collect::<Vec<_>>());
        if pods.len() == size && pods.iter().filter(says).count() == size { Ok(()) } else { Err(statuses()) }
    });
}

fn two_gangs_that_each_need_60_percent_both_finish(client: &Client) {
    client.create(&gang("too-large", 6, 60, ""));
    client.create(&gang("first", 3, 60, "run=1h"));
    wait_ready(client, "first", 3);
    client.create(&gang("second", 3, 60, ""));
    wait_unschedulable(client, "second", 3, "Insufficient cpu. Only 2 of 3 Pods of the gang fit.");
    wait_unschedulable(client, "too-large", 6, client::api::placement::NEVER_FITS);
    // The gangs that wait leave the two free nodes to others.
    client.create(&gang("small", 2, 60, ""));
    client.wait_for_job("small", "Complete", SOON);
    client.delete("job", "first");
    let both = [gang("a", 3, 60, "run=500ms"), gang("b", 3, 60, "run=500ms")];
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": both}));
    for name in ["second", "a", "b"] {
        client.wait_for_job(name, "Complete", SOON);
        let times: BTreeSet<String> = pods(client, name)
            .iter()
            .map(|pod| condition(&pod["status"], "PodScheduled")["lastTransitionTime"].to_string())
            .collect();
        assert_eq!(times.len(), 1, "the Pods of {name} were bound at {times:?}");
    }
    clear(client);
}

fn a_gang_stays_in_one_domain(client: &Client) {
    let nodes = client.list("nodes", "");
    let nodes: Vec<&str> = nodes.iter().map(|node| node["metadata"]["name"].as_str().unwrap()).collect();
    for (node, rack) in nodes.iter().zip(["small", "large", "small", "large", "large"]) {
        client.patch("node", node, &json!({"metadata": {"labels": {"rack": rack}}}));
    }
    for name in ["racked", "no-rack"] {
        let mut job = gang(name, 3, 60, "run=1h");
        job["spec"]["scheduling"]["schedulingConstraints"] = json!({"topology": [{"key": "rack"}]});
        client.create(&job);
        wait_ready(client, "racked", 3);
    }
    let pods = pods(client, "racked");
    let used: BTreeSet<&str> = pods.iter().map(|pod| pod["spec"]["nodeName"].as_str().unwrap()).collect();
    assert_eq!(used, [nodes[1], nodes[3], nodes[4]].into());
    wait_unschedulable(client, "no-rack", 3, "Only 2 of 3 Pods of the gang fit in one domain of \"rack\".");
    clear(client);
}

fn a_preempted_gang_restarts(client: &Client, other: &Client) {
    create_class(client, "high", 100);
    other.create_namespace();
    client.create(&gang("low", 5, 60, "run=1h"));
    wait_ready(client, "low", 5);
    let uids = || pods(client, "low").iter().map(|pod| pod["metadata"]["uid"].to_string()).collect::<BTreeSet<_>>();
    let before = uids();

    let (mut polite, mut raw) = (whole_node_pod("polite", "high"), whole_node_pod("raw", ""));
    (polite["spec"]["preemptionPolicy"], raw["spec"]["priority"]) = (json!("Never"), json!(1000));
    let mut too_large = gang("too-large", 6, 60, "");
    too_large["spec"]["template"]["spec"]["priorityClassName"] = json!("high");
    other.create(&json!({"apiVersion": "v1", "kind": "List", "items": [polite, raw, too_large]}));
    ["polite", "raw"].iter().for_each(|name| other.wait_for_event(name, "Insufficient cpu"));
    wait_unschedulable(other, "too-large", 6, "Only 0 of 6");
    assert_eq!(uids(), before);
    wait_ready(client, "low", 5);
    clear(other);

    other.create(&whole_node_pod("confidential", "high"));
    other.wait_for_pod("confidential", "Running");
    wait_unschedulable(client, "low", 5, "Only 4 of 5");
    let events = client.wait_for_all("events", Selector::Fields("reason=Preempted"), SOON, |events| {
        let events = json!(events).to_string();
        if events.matches("Preempted by pod").count() == 5 { Ok(events) } else { Err(events) }
    });
    assert!(!events.contains("confidential") && !events.contains(&other.namespace), "{events}");
    clear(other);
    let job = wait_ready(client, "low", 5);
    assert_eq!(job["status"]["failed"], Value::Null);
    assert!(uids().is_disjoint(&before));
}
