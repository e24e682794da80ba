//! A cluster of real servers whose nodes are simulated, each by a process of its own, with short timers for dead nodes.

use std::process::Command;

use serde_json::{Value, json};

use crate::cluster::Daemon;
use crate::members::{Members, Program, Setup};
use crate::process::{Ran, binary};

const IDENTITY: &str = "system:simulated-nodes";

/// Servers that accept simulated nodes. They are not started yet.
pub fn prepare(count: usize) -> Members {
    let flags = ["--allow-simulated-nodes", "--node-grace", "20"].map(str::to_owned).to_vec();
    let members = Members::prepare(Setup { count, flags, ..Setup::of(Program::Server) });
    let pki = members.pki();
    let mut create = Command::new(binary("raftsman"));
    create.args(["token", "create", "--user", IDENTITY, "--group", IDENTITY, "--pki-dir"]).arg(pki.join("a"));
    let token = Ran::run(&mut create).ok();
    for index in 1..count {
        std::fs::copy(pki.join("a/tokens.json"), pki.join(members.name(index)).join("tokens.json")).expect("it exists");
    }
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "nodes",
        "contexts": [{"name": "nodes", "context": {"cluster": "a", "user": "nodes"}}],
        "clusters": [{"name": "a", "cluster": {"server": members.api_url(0), "certificate-authority": pki.join("ca.crt")}}],
        "users": [{"name": "nodes", "user": {"token": token.trim()}}],
    });
    std::fs::write(pki.join("simulated.kubeconfig"), kubeconfig.to_string()).expect("the directory is writable");
    members
}

/// Starts the agent of a node without waiting for it.
pub fn launch_node(members: &Members, name: &str) -> Daemon {
    let servers: Vec<String> = (0..members.count()).map(|index| members.api_url(index)).collect();
    let mut command = Command::new(binary("raftsman"));
    command.args(["agent", "--runtime", "simulated", "--node-name", name, "--server", &servers.join(",")]);
    command.arg("--kubeconfig").arg(members.pki().join("simulated.kubeconfig"));
    command.arg("--data-dir").arg(members.folder().join(format!("agent-{name}")));
    Daemon::launch(members.folder(), &format!("agent-{name}"), command)
}

/// Starts a new node. Its Pods are given up about 21 s after it dies, instead of more than six minutes.
pub fn add_node(members: &Members, name: &str) -> Daemon {
    let mut agent = launch_node(members, name);
    agent.wait_ready();
    let annotations = json!({"raftsman.io/simulate-time-scale": "300"});
    members.admin(0, "default").patch("node", name, &json!({"metadata": {"annotations": annotations}}));
    agent
}

/// The template of a Pod that behaves as `simulate` says, such as `run=2s,exit=1`.
pub fn template(simulate: &str) -> Value {
    json!({
        "metadata": {"annotations": {"raftsman.io/simulate": simulate}},
        "spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 3, "containers": [{"name": "main", "image": "none"}]},
    })
}

/// A Job of such Pods. `spec` has its other fields.
pub fn job(name: &str, simulate: &str, mut spec: Value) -> Value {
    spec["template"] = template(simulate);
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
}
