//! A node whose `nft` is missing, slow or broken, and addresses that are used again.

use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::json;
use tests::patience::{eventually, seconds};
use tests::pod_network::PodCluster;
use tests::process::write_program;
use tests::team::Setup;

use super::{DROPPED, Peer, app, apply, peer_pod, policy, script_pod, send, start};

#[test]
fn no_pod_starts_unprotected_or_inherits_rules() {
    let tools = tempfile::tempdir().expect("a directory");
    // Each node has five addresses for Pods.
    let server_flags = ["--pod-cidr", "10.48.0.0/24", "--node-prefix-length", "29"].map(String::from).into();
    let mut cluster = PodCluster::start_with(Setup { server_flags, ..Setup::default() }, &["n2"]);
    let (url, token) = (cluster.team.url(), cluster.team.token(&[]));
    // The harness starts the agent with nsenter, from the agent's own PATH.
    symlink(cluster.on("n1", "command -v nsenter").ok().trim(), tools.path().join("nsenter")).expect("a link");
    let path = tools.path().to_str().expect("UTF-8");
    cluster.team.launch("n1", &["agent", "--join", &url, "--token", &token], &[("PATH", path)]);
    cluster.team.wait_ready("n1");
    let [server] = start(&cluster, [peer_pod("server", "n2")]);

    without_nft(&cluster, tools.path());
    with_a_slow_and_a_broken_nft(&cluster, tools.path(), &server);
    a_pod_without_rules_starts_during_a_load(&cluster, tools.path());
    a_reused_address(&cluster, &server);
}

/// Puts an `nft` into the agent's PATH that runs a line of shell first.
fn install_nft(cluster: &PodCluster, tools: &Path, first: &str) {
    let real = cluster.on("n1", "command -v nft").ok();
    let version = tempfile::Builder::new().tempdir_in(tools).expect("a directory").keep();
    write_program(version.join("nft"), format!("#!/bin/sh\n{first}\nexec {} \"$@\"\n", real.trim()));
    symlink(version.join("nft"), tools.join("next")).expect("a link");
    std::fs::rename(tools.join("next"), tools.join("nft")).expect("a link");
}

#[track_caller]
fn assert_ready(cluster: &PodCluster) {
    cluster.admin().wait_for_condition("node", "n1", "Ready", seconds(60));
}

fn without_nft(cluster: &PodCluster, tools: &Path) {
    let mut on_host = script_pod("on-host", "n1", "");
    on_host["spec"]["hostNetwork"] = json!(true);
    apply(cluster, &[on_host, script_pod("waiting", "n1", "")]);
    cluster.finish("on-host");
    cluster.admin().wait_for_event("waiting", "install the package nftables");
    assert_ready(cluster);
    install_nft(cluster, tools, "");
    cluster.finish("waiting");
}

fn with_a_slow_and_a_broken_nft(cluster: &PodCluster, tools: &Path, server: &Peer) {
    let deny = json!({"podSelector": {"matchLabels": {"role": "denied"}}, "policyTypes": ["Egress"]});
    let sender = |name: &str, role: &str| {
        let mut pod = script_pod(name, "n1", &send(role, &server.ip, 8000));
        pod["metadata"]["labels"]["role"] = json!(role);
        pod
    };
    install_nft(cluster, tools, "echo 'Error: out of order' >&2; exit 1");
    apply(cluster, &[policy("deny", deny), sender("held", "denied")]);
    cluster.admin().wait_for_event("held", "Error: out of order");
    apply(cluster, &[sender("free", "free")]);
    cluster.finish("free");
    assert_eq!(cluster.admin().get("pod", "held")["status"]["phase"], "Pending");
    assert_ready(cluster);

    install_nft(cluster, tools, "/bin/sleep 1");
    apply(cluster, &[sender("late", "denied")]);
    cluster.finish("late");
    cluster.finish("held");
    server.expect(cluster, &[("seen", "free")]);
    install_nft(cluster, tools, "");
}

fn a_pod_without_rules_starts_during_a_load(cluster: &PodCluster, tools: &Path) {
    // Each `nft` appends a line to the gate, and waits until the gate is removed.
    let gate = tools.join("gate");
    let wait = format!("echo >>{0}; while [ -e {0} ]; do /bin/sleep 0.2; done", gate.display());
    install_nft(cluster, tools, &wait);
    let mut selected = script_pod("selected", "n1", "");
    selected["metadata"]["labels"]["role"] = json!("denied");
    apply(cluster, &[selected]);
    eventually(seconds(60), || if gate.exists() { Ok(()) } else { Err("nft has not started".to_owned()) });
    apply(cluster, &[script_pod("plain", "n1", "")]);
    cluster.finish("plain");
    assert_eq!(std::fs::read_to_string(&gate).expect("the gate"), "\n", "the first load is still running");
    assert_eq!(cluster.admin().get("pod", "selected")["status"]["phase"], "Pending");
    install_nft(cluster, tools, "");
    std::fs::remove_file(gate).expect("the gate");
    cluster.finish("selected");
}

fn a_reused_address(cluster: &PodCluster, server: &Peer) {
    let ingress = json!([{"from": [{"podSelector": {"matchLabels": {"role": "client"}}}]}]);
    let ended = json!({"podSelector": app("ended"), "policyTypes": ["Ingress"]});
    let mut first = script_pod("ended", "n1", &format!("socket.create_connection((\"{}\", 8000), 60)", server.ip));
    first["metadata"]["labels"]["role"] = json!("client");
    let into_server = policy("into-server", json!({"podSelector": app("server"), "ingress": ingress}));
    apply(cluster, &[into_server, policy("into-ended", ended), first]);
    let address = cluster.admin().wait_for_pod("ended", "Succeeded")["status"]["podIP"].clone();
    eventually(seconds(60), || match cluster.leftovers("n1") {
        left if left.is_empty() => Ok(()),
        left => Err(left.join("\n")),
    });

    let pods = start(cluster, ["p1", "p2", "p3", "p4", "p5"].map(|name| peer_pod(name, "n1")));
    let heir = pods.iter().find(|pod| address == pod.ip.as_str()).expect("the node has no other address");
    heir.expect(cluster, &[(&server.tcp(8000), DROPPED), ("dns:10.47.0.10:53", "answered")]);
    server.expect(cluster, &[(&heir.tcp(8000), &heir.greets(&server.ip))]);

    cluster.admin().kubectl(&["label", "pod", &heir.name, "role=client"]).ok();
    let (target, hello) = (server.tcp(8000), server.greets(&heir.ip));
    heir.expect(cluster, &[(&target, &hello)]);
    cluster.admin().delete("pod", "ended");
    // This change follows the deletion through the view.
    let witness = pods.iter().find(|pod| pod.ip != heir.ip).expect("five Pods");
    cluster.admin().kubectl(&["label", "pod", &witness.name, "role=client"]).ok();
    witness.expect(cluster, &[(&target, &server.greets(&witness.ip))]);
    heir.expect(cluster, &[(&target, &hello)]);
}
