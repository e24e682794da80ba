//! kubectl's conventions in the CLI.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod completion;
mod cron;
mod flags;
mod jobs;
mod logs;
mod nodes;
mod output;
mod watch;

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, job};
use tests::process::{Ran, binary};

/// Bash with `raftsman` on its PATH, and without any cluster.
fn bash(script: &str) -> Command {
    let path = format!("{}:/usr/bin:/bin", binary("raftsman").parent().unwrap().display());
    let mut command = Command::new("bash");
    command.args(["--norc", "-o", "pipefail", "-ec", script]).env_clear().env("PATH", path).env("HOME", "/nonexistent");
    command
}

/// Runs a script against the client's cluster. `$NS` is the client's namespace, and `r` is `raftsman -n $NS`.
fn sh(client: &Client, script: &str) -> Ran {
    let mut command = bash(&format!("r() {{ raftsman -n \"$NS\" \"$@\"; }}\n{script}"));
    Ran::run(command.env("KUBECONFIG", client.kubeconfig()).env("NS", &client.namespace))
}

#[track_caller]
fn json_of(client: &Client, script: &str) -> Value {
    serde_json::from_str(&sh(client, script).ok()).unwrap()
}

/// Creates a Job with the label `team`. `spec` is as in [`job`].
fn create_job(client: &Client, name: &str, team: &str, script: &str, spec: &str) {
    let mut object: Value = serde_json::from_str(&job(name, script, spec)).unwrap();
    object["metadata"]["labels"] = json!({"team": team});
    client.create(&object);
}

/// The spec of a Job that never gets a Pod.
const IDLE: &str = r#""parallelism": 0, "completions": 1"#;

/// One line for each name, such as `job.batch/a suspended`.
fn lines(kind: &str, names: &[&str], suffix: &str) -> String {
    names.iter().map(|name| format!("{kind}/{name}{suffix}\n")).collect()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}
