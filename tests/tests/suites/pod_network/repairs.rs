//! The agent restores what other programs remove, and reports exactly that.

use tests::pod_network::{PodCluster, pod};

use super::{SERVE, ask, node_events, wait_for_output};

#[test]
fn damage_is_repaired_and_reported_and_ordinary_changes_are_not() {
    let mut cluster = PodCluster::start(&["n1"]);
    let left = cluster.run(&pod("left", "n1", SERVE));
    let link = cluster.on("n1", &format!("ip route show {left} | cut -d' ' -f3")).ok().trim().to_owned();
    // Another firewall, a new peer, a Pod that ends, and a restart with another MTU.
    cluster.on("n1", "iptables -P FORWARD DROP").ok();
    cluster.team.join_agent("n2", &[]);
    cluster.run(&pod("right", "n2", SERVE));
    wait_for_output("left", || cluster.exec("right", &ask(&left)));
    cluster.team.start_as("n1", &["agent", "--pod-mtu=1400"]);
    cluster.apply(&pod("short", "n1", "true"));
    cluster.finish("short");
    assert!(!cluster.team.log("n1").contains("NetworkRepaired"), "{}", cluster.team.log("n1"));

    let is_repaired = |cluster: &PodCluster, reports: &[&str]| {
        for report in reports {
            cluster.admin().wait_for_event_of("Node", "n1", report);
            assert!(cluster.team.log("n1").contains(report), "{report}");
        }
        wait_for_output("left", || cluster.exec("right", &ask(&left)));
    };
    let damage = format!(
        "set -e; ip route flush proto 82; ip neighbour flush dev rmvxlan nud permanent; nft flush set inet raftsman nodes
         sysctl net.ipv4.conf.{link}.forwarding=0 net.netfilter.nf_conntrack_tcp_timeout_close_wait=60"
    );
    cluster.on("n1", &damage).ok();
    let (route, forwarding) = (format!("the route to {left}/32"), format!("{link}.forwarding=1"));
    is_repaired(&cluster, &[&route, "the route to 10.48.1.0/24", "the neighbour 10.48.1.1", &forwarding]);
    is_repaired(&cluster, &["NetworkPolicy was not enforced", "close_wait=86400"]);
    cluster.on("n1", &format!("iptables -F FORWARD && ip link delete {link} && ip link set rmvxlan down")).ok();
    is_repaired(&cluster, &["restored the iptables rules", "the link rmvxlan"]);
    assert_eq!(node_events(&cluster, "n2", "NetworkRepaired"), "");

    // While no agent runs.
    let right = cluster.ip("right");
    cluster.team.kill("n2");
    cluster.on("n2", &format!("nft flush ruleset && ip link set $(ip route show {right} | cut -d' ' -f3) down")).ok();
    cluster.team.restart("n2");
    for report in ["NetworkPolicy was not enforced", &format!("the route to {right}/32")] {
        cluster.admin().wait_for_event_of("Node", "n2", report);
    }
    wait_for_output("right", || cluster.exec("left", &ask(&right)));
}
