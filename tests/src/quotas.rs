//! ResourceQuotas and their usage.

use serde_json::{Value, json};

use crate::cluster::Client;
use crate::patience::seconds;

pub fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

pub fn quota(name: &str, hard: Value) -> Value {
    object("ResourceQuota", name, json!({"hard": hard}))
}

#[track_caller]
pub fn wait_for_usage(client: &Client, name: &str, expected: &Value) {
    client.wait_for("quota", name, seconds(120), |quota| quota["status"]["used"] == *expected);
}
