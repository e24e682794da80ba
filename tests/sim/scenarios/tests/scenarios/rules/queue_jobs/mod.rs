//! Jobs in queues, from admission to their last Pod: order, eviction, limits and gangs.

mod gangs;
mod holding;
mod order;
mod resource_quotas;
mod retries;

use serde_json::json;
use tests::cluster::Client;

fn pod_quota(client: &Client, pods: usize) {
    let spec = json!({"hard": {"pods": pods.to_string()}});
    client.create(&json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "pods"}, "spec": spec}));
}
