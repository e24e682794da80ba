//! Nodes find out by probing that their Pods' traffic is lost, say why, and recover.

use serde_json::{Value, json};
use tests::cluster::job;
use tests::patience::{eventually, seconds};
use tests::pod_network::{PodCluster, pod};
use tests::process::binary;

use super::{condition, wait_for_output};

const HEALTHY: &str = "NoProbeFailing";

/// Waits until the node is Ready with this reason for `NetworkDegraded`.
#[track_caller]
pub fn wait_for_reason(cluster: &PodCluster, name: &str, reason: &str, is_tainted: bool) {
    cluster.admin().wait_for("node", name, seconds(180), |node| {
        condition(node, "NetworkDegraded")["reason"] == reason
            && condition(node, "Ready")["status"] == "True"
            && (condition(node, "NetworkUnavailable")["status"] == "True") == is_tainted
            && node["spec"]["taints"].to_string().contains("network-unavailable") == is_tainted
    });
}

fn add_rule(cluster: &PodCluster, node: &str, hook: &str, rule: &str) {
    let chain = format!("add chain inet site rules {{ type filter hook {hook} priority 20; }}");
    cluster.on(node, &format!("nft 'add table inet site; {chain}; add rule inet site rules {rule}'")).ok();
}

fn unblock(cluster: &PodCluster, node: &str) {
    cluster.on(node, "nft delete table inet site").ok();
}

fn submit(cluster: &PodCluster, name: &str, script: &str) {
    cluster.admin().create(&serde_json::from_str::<Value>(&job(name, script, r#""backoffLimit": 0"#)).unwrap());
}

#[track_caller]
fn wait_for_words(cluster: &PodCluster, command: &[&str], words: &str) -> String {
    eventually(seconds(60), || match cluster.team.raftsman(command).stdout {
        output if output.contains(words) => Ok(output),
        output => Err(output),
    })
}

fn doctor(cluster: &PodCluster, node: &str) -> String {
    let (program, data) = (binary("raftsman"), cluster.team.data_dir(node));
    cluster.on(node, &format!("{} doctor --role agent --data-dir {}", program.display(), data.display())).stdout
}

#[track_caller]
fn assert_never_reported(cluster: &PodCluster, node: &str) {
    let log = cluster.team.log(node);
    assert!(!log.contains("Pods cannot reach") && !log.contains("full-size"), "{log}");
}

#[test]
fn a_host_firewall_keeps_new_pods_away_until_it_is_fixed() {
    let mut cluster = PodCluster::start(&["n1", "n2", "upgraded"]);
    cluster.team.raftsman(&["node", "cordon", "upgraded"]).ok();
    cluster.team.kill("upgraded");
    std::fs::remove_file(cluster.team.data_dir("upgraded").join("agent/probes-enforced")).unwrap();
    add_rule(&cluster, "upgraded", "forward", "drop");
    cluster.team.restart("upgraded");
    cluster.run(&pod("running", "n1", "exec sleep 600"));
    add_rule(&cluster, "n1", "input", "ip saddr 10.48.0.0/12 reject");
    add_rule(&cluster, "n2", "forward", "drop");
    wait_for_reason(&cluster, "n1", "DNSUnreachable", true);
    wait_for_reason(&cluster, "n2", "ServiceUnreachable", true);
    wait_for_reason(&cluster, "upgraded", "ServiceUnreachable", false);
    cluster.admin().wait_for_event_of("Node", "n1", "Pods cannot reach cluster DNS");
    wait_for_words(&cluster, &["status"], "node n2 does not work: Pods cannot reach Services; accept the Pod range");
    submit(&cluster, "waiting", "true");
    let why = wait_for_words(&cluster, &["job", "why", "waiting"], "Node n1 reports: Pods cannot reach cluster DNS");
    assert!(why.contains("input chain") && !why.contains("kubectl taint"), "{why}");

    // A killed agent leaves neither its report nor the probe's link.
    assert!(doctor(&cluster, "n2").contains("Pods cannot reach Services"));
    cluster.team.kill("n2");
    assert!(!doctor(&cluster, "n2").contains("Pods cannot reach Services"));
    wait_for_output("0", || cluster.on("n2", "(ip link; ip route) | grep -c rmpod"));

    // Neither a policy nor the loss of its own link makes the probe fail.
    cluster.admin().create(&json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]},
    }));
    wait_for_output("1", || cluster.on("n1", "nft list set inet raftsman api_denied | grep -c elements"));
    cluster.on("n1", "ip link delete rmpodprobe").ok();
    unblock(&cluster, "n1");
    wait_for_reason(&cluster, "n1", HEALTHY, false);
    cluster.admin().wait_for_job("waiting", "Complete", seconds(90));
    cluster.exec("running", "true").ok();
}

#[test]
fn an_mtu_black_hole_is_reported_and_the_nodes_stay_in_service() {
    let cluster = PodCluster::start(&["n1", "n2"]);
    add_rule(&cluster, "n2", "input", "udp dport 4789 ip length 1500 drop");
    wait_for_reason(&cluster, "n1", "LargePacketsLost", false);
    wait_for_reason(&cluster, "n2", "LargePacketsLost", false);
    let status = wait_for_words(&cluster, &["status"], "node n1 is degraded: full-size packets are lost");
    assert!(!status.contains("short of resources"), "{status}");
    for (name, script) in [("hanging", "exec sleep 600"), ("failing", "exit 1")] {
        submit(&cluster, name, script);
        wait_for_words(&cluster, &["job", "why", name], "--pod-mtu below 1450");
    }
}

#[test]
fn only_the_node_that_blocks_vxlan_goes_out_of_service() {
    let cluster = PodCluster::start(&["n1", "n2", "n3"]);
    add_rule(&cluster, "n3", "input", "udp dport 4789 drop");
    wait_for_reason(&cluster, "n3", "NoPeerReachable", true);
    wait_for_words(&cluster, &["status"], "open UDP port 4789");
    let nodes = wait_for_words(&cluster, &["node", "list"], "Ready,NetworkUnavailable");
    assert!(nodes.contains("behind NAT needs --pod-network=false"), "{nodes}");
    for node in ["n1", "n2"] {
        wait_for_reason(&cluster, node, HEALTHY, false);
        assert!(!cluster.team.log(node).contains("NoPeerReachable"));
    }
}

/// `RAFTSMAN_PROBE_ROUNDS=10` outlasts the threshold for a silent peer too.
#[test]
fn an_outage_of_the_control_plane_and_the_only_peer_raises_no_alarm() {
    let mut cluster = PodCluster::start(&["n1", "n2"]);
    wait_for_reason(&cluster, "n2", HEALTHY, false);
    cluster.team.kill("a");
    cluster.team.kill("n2");
    add_rule(&cluster, "n1", "input", "udp dport 20053 counter");
    let rounds = tests::dice::rounds("RAFTSMAN_PROBE_ROUNDS", 4);
    eventually(seconds(300), || {
        let count = cluster.on("n1", r"nft list table inet site | grep -oP 'packets \K\d+'").ok();
        if count.trim().parse::<usize>().unwrap() >= rounds { Ok(()) } else { Err(count) }
    });
    assert_never_reported(&cluster, "n1");
}
