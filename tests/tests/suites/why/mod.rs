//! `raftsman job why`, and the same line in lists and watches: each reason for which a Job waits or fails, on a real node.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod advice;
mod clients;
mod failures;
mod tasks;
mod usage;
mod waiting;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::{eventually, seconds};

/// A Job that runs a shell script. It is changed by merging fields into its parts.
struct Job(Value);

impl Job {
    fn new(name: &str, script: &str) -> Job {
        Job(serde_json::from_str(&tests::cluster::job(name, script, r#""backoffLimit": 0"#)).unwrap())
    }

    fn merge(mut self, pointer: &str, fields: Value) -> Job {
        let Value::Object(fields) = fields else { panic!("not an object: {fields}") };
        self.0.pointer_mut(pointer).unwrap().as_object_mut().unwrap().extend(fields);
        self
    }

    fn spec(self, fields: Value) -> Job {
        self.merge("/spec", fields)
    }

    fn pod(self, fields: Value) -> Job {
        self.merge("/spec/template/spec", fields)
    }

    fn container(self, fields: Value) -> Job {
        self.merge("/spec/template/spec/containers/0", fields)
    }

    fn volume(self, mut source: Value) -> Job {
        source["name"] = json!("v");
        self.pod(json!({"volumes": [source]})).container(json!({"volumeMounts": [{"name": "v", "mountPath": "/mnt"}]}))
    }

    fn name(&self) -> &str {
        self.0["metadata"]["name"].as_str().unwrap()
    }
}

/// A Job, and its reason, part of its message and part of its next step.
type Case = (Job, [&'static str; 3]);

fn create(client: &Client, cases: &[Case]) {
    let items: Vec<&Value> = cases.iter().map(|(job, _)| &job.0).collect();
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
}

fn why(client: &Client, name: &str) -> Value {
    serde_json::from_str(&client.raftsman(&["job", "why", name, "-o", "json"]).ok()).unwrap()
}

/// Waits until `job why` gives this state, reason, message and next step, and returns all that it says.
#[track_caller]
fn explained(client: &Client, name: &str, state: &str, [reason, message, next_step]: [&str; 3]) -> Value {
    eventually(seconds(180), || {
        let why = why(client, name);
        let has = |field: &str, part: &str| why[field].as_str().unwrap().contains(part);
        if why["state"] == state && why["reason"] == reason && has("message", message) && has("nextStep", next_step) {
            return Ok(why);
        }
        std::thread::sleep(seconds(1) / 2);
        Err(format!("expected {state}, {reason}, {message:?} and {next_step:?}, but got {why:#}"))
    })
}

/// The row of a table that starts with this name.
#[track_caller]
fn row<'a>(table: &'a str, name: &str) -> &'a str {
    table.lines().find(|row| row.starts_with(&format!("{name} "))).unwrap_or_else(|| panic!("no {name} in\n{table}"))
}
