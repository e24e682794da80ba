//! Which address a node chooses, and what it does when that changes.

use serde_json::json;
use tests::patience::seconds;
use tests::pod_network::{PodCluster, pod};
use tests::process::binary;
use tests::team::{Setup, Team};

use super::probes::wait_for_reason;
use super::{SERVE, ask, wait_for_output};

const UPLINK: &str = "$(ip -brief link show type tun | cut -d' ' -f1)";

/// Gives the machine another address, and returns it. The test network delivers by the last byte, so that stays.
fn renumber(cluster: &PodCluster, machine: &str) -> String {
    let address = format!("192.0.2.{}", cluster.team.place(machine) + 1);
    let route = format!("ip route add {}.0/24 dev {UPLINK}", cluster.team.network().net());
    cluster
        .on(machine, &format!("ip address flush dev {UPLINK} && ip address add {address}/24 dev {UPLINK} && {route}"))
        .ok();
    address
}

#[test]
fn a_node_follows_its_address_unless_that_is_explicit() {
    let mut cluster = PodCluster::start(&["n1", "n2"]);
    let explicit = cluster.team.host("n3");
    cluster.team.join_agent("n3", &["--node-ip", &explicit]);
    let (left, right) = (cluster.run(&pod("left", "n1", SERVE)), cluster.run(&pod("right", "n2", SERVE)));
    let mut on_host = pod("on-host", "n2", "exec sleep 600");
    on_host["spec"]["hostNetwork"] = json!(true);
    cluster.run(&on_host);
    for machine in ["a", "n1"] {
        cluster.on(machine, &format!("ip route add 192.0.2.0/24 dev {UPLINK}")).ok();
    }
    // As on hosts with keepalived, where binding an address does not show that the host has it.
    cluster.on("n3", "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind").ok();
    renumber(&cluster, "n3");
    let new = renumber(&cluster, "n2");

    let admin = cluster.admin();
    admin.wait_for("node", "n2", seconds(90), |node| node["status"]["addresses"][0]["address"] == new);
    admin.wait_for("pod", "right", seconds(90), |pod| pod["status"]["hostIP"] == new);
    admin.wait_for("pod", "on-host", seconds(90), |pod| pod["status"]["podIP"] == new);
    wait_for_output("right", || cluster.exec("left", &ask(&right)));
    wait_for_output("left", || cluster.exec("right", &ask(&left)));
    admin.wait_for_event_of("Node", "n2", &format!("to {new}"));

    wait_for_reason(&cluster, "n3", "NodeAddressMissing", true);
    let status = cluster.team.raftsman(&["status"]).ok();
    assert!(status.contains(&format!("address {explicit}; restore it")) && status.contains("--node-ip"), "{status}");
}

#[test]
fn a_node_that_joins_by_a_dual_stack_name_uses_ipv4() {
    let mut cluster = PodCluster { team: Team::prepare(Setup { network: true, machines: 2, ..Setup::default() }) };
    let (ipv4, hosts) = (cluster.team.host("a"), cluster.team.folder().join("hosts"));
    // The test network carries no IPv6, so the agent runs beside its server, and the name is the one in every certificate.
    cluster.on("a", &format!("ip address add 2001:db8::1/64 dev {UPLINK} nodad")).ok();
    std::fs::write(&hosts, format!("2001:db8::1 localhost\n{ipv4} localhost\n")).unwrap();
    cluster.team.init("a", &[]);
    let agent = format!(
        "mount --bind {} /etc/hosts && exec {} agent --join https://localhost:6443 --token {} --node-name n1 \
         --image-root '*=/' --data-dir {}",
        hosts.display(),
        binary("raftsman").display(),
        cluster.team.token(&[]),
        cluster.team.data_dir("n1").display(),
    );
    let _agent = cluster.spawn_on("a", &format!("exec unshare --mount sh -c \"{agent}\""));
    let node = cluster.admin().wait_for("node", "n1", seconds(90), |node| node["status"]["addresses"].is_array());
    assert_eq!(node["status"]["addresses"][0]["address"], ipv4);
}
