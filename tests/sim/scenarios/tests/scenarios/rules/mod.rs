//! The rules and timers of the controllers and the scheduler.

mod alerts;
mod cron;
mod gangs;
mod garbage;
mod history_filters;
mod job_history;
mod job_policies;
mod job_timers;
mod log_copies;
mod placement;
mod queue_answers;
mod queue_jobs;
mod queue_nodes;
mod queue_sharing;
mod quotas;
mod rejected_writes;
mod rendezvous;
mod reservations;
mod retirement;
mod webhooks;
mod workflows;

use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::connection::Request;
use tests::fields::unix;
use tests::sim::scenario;

/// The limit for a reaction that needs no timer. It is shorter than a back-off or a heartbeat, which could hide a lost wake-up.
const SOON: Duration = Duration::from_secs(5);

/// Runs a scenario on a `dev` cluster with one simulated node.
fn in_cluster(script: impl FnOnce(Client)) {
    scenario(|| script(Cluster::start(&["--runtime", "simulated"]).client()));
}

/// Asserts that a timer of `delay` seconds from a stored time has just fired: not early, and less than 250 ms late.
#[track_caller]
fn assert_due(start: &Value, delay: i64) {
    let late = UNIX_EPOCH.elapsed().unwrap().as_secs_f64() - (unix(start) + delay) as f64;
    assert!((0.0..0.25).contains(&late), "{late:+.3} s from the expected time, {delay} s after {start}");
}

#[track_caller]
fn assert_elapsed(start: Instant, expected_seconds: Range<f64>) {
    let elapsed = start.elapsed().as_secs_f64();
    assert!(expected_seconds.contains(&elapsed), "took {elapsed:.3} s, expected {expected_seconds:?}");
}

/// Starts to delete an object with this propagation policy.
#[track_caller]
fn delete_with(client: &Client, kind: &str, name: &str, policy: &str) {
    let group = if kind.ends_with("job") { "apis/batch" } else { "api" };
    let scope = if kind == "namespace" { String::new() } else { format!("/namespaces/{}", client.namespace) };
    let (path, options) = (format!("/{group}/v1{scope}/{kind}s/{name}"), json!({"propagationPolicy": policy}));
    Request::write("DELETE", &path, &options).call(client.kubeconfig().as_ref()).unwrap();
}

/// Creates a subresource of a Pod.
#[track_caller]
fn post(client: &Client, pod: &str, subresource: &str, body: &Value) {
    let path = format!("/api/v1/namespaces/{}/pods/{pod}/{subresource}", client.namespace);
    Request::write("POST", &path, body).call(client.kubeconfig().as_ref()).unwrap();
}

#[track_caller]
fn label(client: &Client, kind: &str, name: &str, key: &str, value: impl Into<Value>) {
    client.patch(kind, name, &json!({"metadata": {"labels": {key: value.into()}}}));
}

#[test]
fn a_panic_in_the_log_of_a_daemon_fails_its_scenario() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        std::fs::write(cluster.folder.path().join("dev.log"), "thread 'worker' panicked at lib.rs:1:1:\n").unwrap();
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(cluster))).unwrap_err();
        assert!(panic.downcast::<String>().unwrap().contains("panicked at lib.rs:1:1"));
    });
}
