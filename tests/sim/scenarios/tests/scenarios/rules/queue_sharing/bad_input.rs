use serde_json::json;
use tests::cluster::Client;
use tests::jobs::create_all;
use tests::process::assert_has;
use tests::queues::{cluster_queue, kueue};

use super::{create_queue, job, patch, wait_for, wait_reason, wait_running};

pub fn impossible_jobs_block_nobody(client: &Client) {
    create_queue(client, "strict", "any", "2", json!({"queueingStrategy": "StrictFIFO"}));
    let mut gpu = job("gpu", "strict", "1");
    gpu["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"] = json!({"nvidia.com/gpu": "1"});
    let mut memory = job("memory", "strict", "1");
    memory["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["memory"] = json!("1Gi");
    create_all(
        client,
        [job("huge", "strict", "3"), gpu, memory, job("large", "strict", "2"), job("small", "strict", "1")],
    );
    assert_has(
        &wait_reason(client, "huge", "QuotaReserved", "ExceedsMaxQuota"),
        &["3 cpu requested, at most 2 in flavor any"],
    );
    assert_has(&wait_reason(client, "gpu", "QuotaReserved", "NoMatchingFlavor"), &["has no quota for nvidia.com/gpu"]);
    wait_reason(client, "small", "QuotaReserved", "WaitingForQuota");
    wait_running(client, &["memory"]);
    patch(client, "clusterqueue", "strict", json!({"queueingStrategy": "BestEffortFIFO"}));
    wait_running(client, &["memory", "small"]);
}

pub fn missing_and_shrunk_queues_lose_nothing(client: &Client) {
    create_all(client, [job("first", "later", "2"), job("second", "later", "2")]);
    assert_has(&wait_reason(client, "first", "QuotaReserved", "Misconfigured"), &["LocalQueue later does not exist"]);
    create_queue(client, "later", "unknown", "2", json!({}));
    let inactive = wait_for(client, "clusterqueue", "later", "/status/conditions/0/reason", "FlavorNotFound");
    assert_has(inactive["status"]["conditions"][0]["message"].as_str().unwrap(), &["does not exist: unknown"]);
    client.create(&kueue("ResourceFlavor", "unknown", json!({})));
    wait_running(client, &["first"]);

    patch(client, "clusterqueue", "later", cluster_queue("later", "unknown", "1")["spec"].clone());
    wait_reason(client, "second", "QuotaReserved", "ExceedsMaxQuota");
    client.delete("clusterqueue", "later");
    assert_has(&wait_reason(client, "second", "QuotaReserved", "Misconfigured"), &["ClusterQueue later"]);
    client.create(&cluster_queue("later", "unknown", "3"));
    wait_reason(client, "second", "QuotaReserved", "WaitingForQuota");
    wait_running(client, &["first"]);
    client.delete("job", "first");
    wait_running(client, &["second"]);
}
