//! What client libraries expect of exec, watch, delete and the kubeconfig. These are the quick forms of `make test-ecosystem`.
//!
//! The cases that need control over single frames are Python modules, which use the WebSocket library of the official client.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod kubeconfig;

use std::process::Command;

use tests::cluster::{Client, Cluster};
use tests::peers::python;
use tests::process::{Ran, free_port, top};

/// Runs the `unittest` cases of a module in a namespace of their own.
fn run(module: &str) {
    run_with(&Cluster::shared(&module.replace('_', "-")), module);
}

fn run_with(client: &Client, module: &str) {
    let mut command = Command::new(python());
    command.args(["-B", "-m", "unittest", module]).current_dir(top().join("tests/tests/suites/client_protocols"));
    command.env("API", client.api()).env("NAMESPACE", &client.namespace).env("DATA", client.data());
    command.env("PORT", free_port().to_string());
    let ran = Ran::run(&mut command);
    assert!(!ran.stderr.contains("Ran 0 tests"), "{ran}");
    ran.ok();
}

#[test]
fn stdin_arrives_whole_after_a_close() {
    run("stdin_after_close");
}

#[test]
fn an_interrupted_stream_does_not_look_complete() {
    run("interrupted_streams");
}

#[test]
fn an_abandoned_command_is_killed_with_an_event() {
    run("abandoned_commands");
}

#[test]
fn every_websocket_subprotocol_works() {
    run("subprotocols");
}

#[test]
fn watches_work_over_a_websocket() {
    let flags = ["--runtime=simulated"];
    let mut cluster = Cluster::start(&flags);
    // A restart expires the earlier revisions.
    cluster.kill_and_restart(&flags);
    run_with(&cluster.client(), "websocket_watch");
}

#[test]
fn delete_returns_what_kubernetes_returns() {
    run("delete_responses");
}
