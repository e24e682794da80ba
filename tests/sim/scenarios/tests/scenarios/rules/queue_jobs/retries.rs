//! Jobs that cannot run, and queues that change under their Jobs.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, run_cases};
use tests::fields::condition;
use tests::jobs::{create_class, wait_complete, wait_ready, wait_until};
use tests::queues::{QUEUE_LABEL, create_queue, kueue, queued, resources, wait_held};
use tests::sim::scenario;
use tests::simulated::job;

use crate::rules::{SOON, label};

#[test]
fn jobs_that_cannot_run_harm_nobody_and_recover() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        create_class(&cluster.client(), "high", 100);
        run_cases(
            &cluster,
            &[
                ("rejected", a_rejected_job_preempts_only_once),
                ("scoped", a_forbidden_class_does_not_preempt),
                ("capacity", running_jobs_count_towards_a_first_quota),
            ],
        );
        // Any new queue would wake these Jobs, so they come last.
        run_cases(&cluster, &[("flavors", other_flavors_end_the_wait_for_nodes)]);
    });
}

fn urgent(client: &Client, name: &str) -> Value {
    let mut job = queued(client, job(name, "", json!({})));
    job["spec"]["template"]["spec"]["priorityClassName"] = json!("high");
    job
}

fn start_victim(client: &Client) {
    create_queue(client, &["--jobs", "1", "--preempt"]);
    client.create(&queued(client, job("low", "run=1h", json!({}))));
    wait_ready(client, "low", 1);
}

fn a_rejected_job_preempts_only_once(client: &Client) {
    label(client, "namespace", &client.namespace, "pod-security.kubernetes.io/enforce", "baseline");
    start_victim(client);
    let mut host = urgent(client, "host");
    host["spec"]["template"]["spec"]["hostPID"] = json!(true);
    client.create(&host);
    wait_until(client, "host", |status| {
        condition(status, "Requeued").is_object() && condition(status, "QuotaReserved")["reason"] == "WaitingForQuota"
    });
    assert_eq!(wait_ready(client, "low", 1)["status"]["queue"]["evictions"], 1);
}

fn a_forbidden_class_does_not_preempt(client: &Client) {
    let scope = json!({"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": ["high"]}]});
    let spec = json!({"hard": {"pods": "0"}, "scopeSelector": scope});
    client.create(&json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "high"}, "spec": spec}));
    start_victim(client);
    client.create(&urgent(client, "forbidden"));
    wait_held(client, "forbidden", "ExceedsMaxQuota");
    assert_eq!(client.get("job", "low")["status"]["queue"]["evictions"], Value::Null);
    client.delete("resourcequota", "high");
    wait_complete(client, "forbidden");
}

fn running_jobs_count_towards_a_first_quota(client: &Client) {
    create_queue(client, &["--cohort", "capacity"]);
    let mut running = queued(client, job("running", "run=1h", json!({})));
    *resources(&mut running) = json!({"requests": {"cpu": "1"}});
    client.create(&running);
    wait_ready(client, "running", 1);
    client.raftsman(&["queue", "update", "capacity", "--cpu", "1"]).ok();
    client.wait_for("clusterqueue", "capacity", SOON, |queue| {
        let usage = &queue["status"]["flavorsUsage"][0];
        usage["name"] == "default-flavor" && usage["resources"][0]["total"] == "1"
    });
}

fn other_flavors_end_the_wait_for_nodes(client: &Client) {
    let flavor = json!({"name": "typo", "resources": [{"name": "pods", "nominalQuota": "2"}]});
    let groups = json!([{"coveredResources": ["pods"], "flavors": [flavor]}]);
    create_queue(client, &["--jobs", "1"]);
    client.create(&kueue("ResourceFlavor", "typo", json!({"nodeLabels": {"pool": "typo"}})));
    client.create(&kueue("ClusterQueue", "typo", json!({"namespaceSelector": {}, "resourceGroups": groups})));
    client.create(&kueue("LocalQueue", "typo", json!({"clusterQueue": "typo"})));
    for name in ["moved", "stays"] {
        let mut job = job(name, "", json!({}));
        job["metadata"]["labels"][QUEUE_LABEL] = json!("typo");
        client.create(&job);
        wait_held(client, name, "Unschedulable");
    }
    // The label cannot change during a retry.
    std::thread::sleep(SOON);
    label(client, "job", "moved", QUEUE_LABEL, "flavors");
    wait_complete(client, "moved");
    client.patch("resourceflavor", "typo", &json!({"spec": {"nodeLabels": null}}));
    wait_complete(client, "stays");
}
