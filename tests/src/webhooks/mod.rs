//! Webhooks, with receivers on loopback ports.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

pub mod receiver;

use std::process::Command;

use serde_json::{Value, json};

use crate::cluster::Client;
use crate::patience::{eventually, seconds};
use crate::process::{Ran, binary};

/// Runs `raftsman webhook ARGS` as the admin. `Client::raftsman` would add `--namespace`, which is a filter here.
pub fn webhook(client: &Client, args: &[&str], input: &str) -> Ran {
    let mut command = Command::new(binary("raftsman"));
    command.arg("webhook").args(args);
    command.env("RAFTSMAN_KUBECONFIG", client.kubeconfig()).env("XDG_CACHE_HOME", client.data().join(".cache"));
    Ran::with_input(&mut command, input.as_bytes())
}

/// Adds a webhook, and returns its secret.
#[track_caller]
pub fn add(client: &Client, name: &str, url: &str, flags: &[&str]) -> String {
    webhook(client, &[&["add", name, "--url-file", "-"], flags].concat(), &format!("{url}\r\n")).ok()
}

/// Waits until a webhook's entry in `webhook list` satisfies `holds`, and returns it.
#[track_caller]
pub fn wait_for_status(client: &Client, name: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(seconds(120), || {
        let ran = webhook(client, &["list", "-o", "json"], "");
        let list: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.to_string())?;
        let found = list["items"].as_array().unwrap().iter().find(|item| item["name"] == name && holds(item));
        found.cloned().ok_or_else(|| list.to_string())
    })
}

pub fn create_cron_job(client: &Client, name: &str, start_within: &str, mut spec: Value, job: Value) {
    spec["jobTemplate"] = json!({"spec": job});
    let metadata = json!({"name": name, "annotations": {"raftsman.io/start-within-seconds": start_within}});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec}));
}
