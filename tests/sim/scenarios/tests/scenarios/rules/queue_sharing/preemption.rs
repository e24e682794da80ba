use serde_json::json;
use tests::cluster::Client;
use tests::jobs::create_all;

use super::{create_queue, job, patch, wait_for, wait_reason, wait_running};
use crate::rules::{SOON, delete_with};

pub fn only_a_class_preempts(client: &Client) {
    let class = json!({
        "apiVersion": "kueue.x-k8s.io/v1beta2", "kind": "WorkloadPriorityClass", "metadata": {"name": "high"}, "value": 10,
    });
    client.create(&class);
    create_queue(client, "ranked", "any", "3", json!({"preemption": {"withinClusterQueue": "LowerPriority"}}));
    create_all(client, [job("large", "ranked", "2"), job("small", "ranked", "1")]);
    wait_running(client, &["large", "small"]);
    let mut raw = job("raw", "ranked", "2");
    raw["spec"]["template"]["spec"]["priority"] = json!(1000);
    client.create(&raw);
    wait_reason(client, "raw", "QuotaReserved", "WaitingForQuota");

    let mut urgent = job("urgent", "ranked", "2");
    urgent["metadata"]["labels"]["kueue.x-k8s.io/priority-class"] = json!("high");
    client.create(&urgent);
    wait_running(client, &["small", "urgent"]);
    wait_reason(client, "large", "Evicted", "Preempted");
    ["raw", "urgent"].iter().for_each(|name| client.delete("job", name));
    wait_running(client, &["large", "small"]);
    let evictions = ["large", "small"].map(|name| client.get("job", name)["status"]["queue"]["evictions"].as_i64());
    assert_eq!(evictions, [Some(1), None]);
}

pub fn draining_evicts_jobs_and_orphaned_pods(client: &Client) {
    create_queue(client, "drained", "any", "2", json!({}));
    create_all(client, ["kept", "orphaning", "third"].map(|name| job(name, "drained", "1")));
    wait_running(client, &["kept", "orphaning"]);
    delete_with(client, "job", "orphaning", "Orphan");
    client.wait_until_gone("job", "orphaning", SOON);
    patch(client, "localqueue", "drained", json!({"stopPolicy": "Hold"}));
    wait_reason(client, "third", "QuotaReserved", "Suspended");
    let held = wait_for(client, "localqueue", "drained", "/status/conditions/0/reason", "Stopped");
    assert_eq!(held["status"]["admittedWorkloads"], 2, "the orphaned Pod holds its quota");

    patch(client, "clusterqueue", "drained", json!({"stopPolicy": "HoldAndDrain"}));
    wait_reason(client, "kept", "Evicted", "ClusterQueueStopped");
    client.wait_for_pods("orphaning", SOON, <[_]>::is_empty);
    wait_for(client, "clusterqueue", "drained", "/status/admittedWorkloads", 0);
    for kind in ["clusterqueue", "localqueue"] {
        patch(client, kind, "drained", json!({"stopPolicy": "None"}));
    }
    wait_running(client, &["kept", "third"]);
}
