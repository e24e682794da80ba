//! A server loses its link to the other two, while a node and a user still reach it, or it takes no connections.
//!
//! `make test-upgrade` sets RAFTSMAN_RELEASED, and the node then runs the agent of the last release.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tests::cluster::job;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{assert_has, binary, released, text};

/// Starts a command, and waits for its first line.
fn streaming(mut command: Command) -> Child {
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let length = BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    assert!(length > 0, "{command:?} has ended");
    child
}

#[test]
fn its_node_moves_and_its_user_is_refused() {
    let members = Members::start_with(Setup { nodes: vec!["n".into()], network: true, ..Setup::of(Program::Server) });
    let _agent = members.start_agent("n", Command::new(released().unwrap_or_else(|| binary("raftsman"))));
    let (cut_off, healthy) = (members.admin(0, "default"), members.admin(1, "default"));
    let (kubeconfig, server) = (members.folder().join("alice.kubeconfig"), members.api_url(0));
    cut_off.raftsman(&["user", "add", "alice", "--role", "edit", "--out", text(&kubeconfig)]).ok();
    let alice = ["--kubeconfig", text(&kubeconfig), "--server", &server];
    let as_alice = |args: &[&str]| cut_off.kubectl_command(&[&alice[..], args].concat());

    healthy.create_from(&job("old", "trap 'exit 1' TERM; sleep 600 & wait", ""));
    let pods =
        healthy.wait_for_pods("old", seconds(120), |pods| pods.iter().any(|pod| pod["status"]["phase"] == "Running"));
    let pod = pods[0]["metadata"]["name"].as_str().unwrap();
    let mut watch = streaming(as_alice(&["get", "jobs", "--watch"]));
    let mut exec = streaming(as_alice(&["exec", pod, "--", "sh", "-c", "echo begun; sleep 600"]));

    members.network().isolate(0);
    let end = |child: &mut Child| eventually(seconds(120), || child.try_wait().unwrap().ok_or("it runs".to_owned()));
    end(&mut watch);
    assert!(!end(&mut exec).success());
    let secrets = [&alice[..], &["get", "--raw", "/api/v1/namespaces/default/secrets?resourceVersion=0"]].concat();
    assert_has(&cut_off.kubectl_anywhere(&secrets).fails(1), &["no quorum"]);

    healthy.raftsman(&["user", "revoke", "alice"]).ok();
    healthy.create_from(&job("new", "true", ""));
    healthy.raftsman(&["job", "cancel", "old"]).ok();
    healthy.wait_for_job("new", "Complete", seconds(120));
    healthy.wait_for_pods("old", seconds(120), <[Value]>::is_empty);

    members.network().heal();
    eventually(seconds(120), || {
        let error = cut_off.kubectl_anywhere(&secrets).fails(1);
        if error.contains("logged in") { Ok(()) } else { Err(error) }
    });
}

#[test]
fn a_leader_that_takes_no_inbound_connections_is_replaced() {
    let members = Members::start_with(Setup { nodes: vec!["n".into()], network: true, ..Setup::of(Program::Server) });
    let _agent = members.agent("n");
    let leader = members.leader();
    members.network().close_ports(leader, &[2379, 2380, 6443]);
    eventually(seconds(60), || {
        let log = members.log(leader);
        if log.contains("cannot connect to its peer port") { Ok(()) } else { Err(log) }
    });

    let healthy = members.admin((leader + 1) % 3, "default");
    eventually(seconds(60), || Ok(healthy.get_raw("/api/v1/namespaces")?));
    healthy.create_from(&job("new", "true", ""));
    healthy.wait_for_job("new", "Complete", seconds(120));
}
