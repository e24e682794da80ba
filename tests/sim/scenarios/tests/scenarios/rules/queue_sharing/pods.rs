use serde_json::{Value, json};
use tests::cluster::Client;
use tests::jobs::{create_all, names};
use tests::queues::kueue;

use super::{create_queue, job, wait_for, wait_reason, wait_running};
use crate::rules::label;

fn pod(name: &str, cpu: &str) -> Value {
    let mut pod = job(name, "mixed", cpu)["spec"]["template"].clone();
    (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = (json!("v1"), json!("Pod"), json!(name));
    pod["metadata"]["labels"] = json!({"kueue.x-k8s.io/queue-name": "mixed"});
    pod
}

pub fn bare_pods_wait_for_quota(client: &Client) {
    label(client, "node", &names(client, "nodes")[0], "kind", "spot");
    let tolerations = json!([{"key": "spot", "operator": "Exists"}]);
    client.create(&kueue(
        "ResourceFlavor",
        "spot",
        json!({"nodeLabels": {"kind": "spot"}, "tolerations": tolerations}),
    ));
    create_queue(client, "mixed", "spot", "1", json!({"preemption": {"withinClusterQueue": "LowerPriority"}}));
    create_all(client, [pod("huge", "2"), pod("first", "1")]);
    let first = wait_for(client, "pod", "first", "/status/phase", "Running");
    assert_eq!(first["spec"]["nodeSelector"], json!({"kind": "spot"}));
    assert!(first["spec"]["tolerations"].as_array().unwrap().contains(&tolerations[0]), "{first:#}");
    client.wait_for_event("huge", "exceeds the quota of ClusterQueue mixed");

    let mut last = pod("last", "1");
    last["metadata"]["labels"]["kueue.x-k8s.io/max-exec-time-seconds"] = json!("5000");
    create_all(client, [job("between", "mixed", "1"), last]);
    wait_for(client, "localqueue", "mixed", "/status/pendingWorkloads", 3);
    client.delete("pod", "first");
    wait_running(client, &["between"]);
    assert_eq!(client.get("pod", "last")["spec"]["schedulingGates"], json!([{"name": "kueue.x-k8s.io/admission"}]));
    client.delete("job", "between");
    let last = wait_for(client, "pod", "last", "/status/phase", "Running");
    assert_eq!(last["spec"]["activeDeadlineSeconds"], 5000);

    let mut urgent = job("urgent", "mixed", "1");
    urgent["metadata"]["labels"]["kueue.x-k8s.io/priority-class"] = json!("high");
    client.create(&urgent);
    wait_reason(client, "urgent", "QuotaReserved", "QuotaReserved");
    client.wait_for_event("last", "a workload that ranks higher");
}
