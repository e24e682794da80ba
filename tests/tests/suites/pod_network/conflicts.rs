//! The agent and `doctor` compare the Pod network with what the host already uses.

use std::process::Command;

use tests::pod_network::{PodCluster, pod};
use tests::process::{Ran, binary};

use super::bad_input::wait_for_problem;
use super::{network_of, wait_for_output};

#[test]
fn doctor_names_each_kind_of_conflict() {
    let resolved = "mkdir -p /run/systemd/resolve; echo nameserver 10.50.0.2 >/run/systemd/resolve/resolv.conf";
    let vpn = "ip route add default dev lo table 7; ip rule add not fwmark 7 lookup 7 priority 70";
    let bypass = format!("{vpn}; ip rule add to 10.32.0.0/11 lookup main priority 69");
    let firewall = "nft 'table inet site { chain last { type filter hook input priority 0; counter reject; }; }'";
    let tunnel = |options: &str| format!("ip link add other up type vxlan dstport 4789 {options}");
    let fine = "no address range overlaps";
    for (set_up, expected) in [
        (resolved, "overlaps the nameserver 10.50.0.2 in /run/systemd/resolve/resolv.conf"),
        ("ip route add 10.47.3.0/24 dev lo table 1000", "overlaps the route to 10.47.3.0/24 in table 1000"),
        ("ip rule add to 10.50.0.0/16 lookup 7 priority 70", "overlaps the routing rule 70 for 10.50.0.0/16"),
        (vpn, "ip rule add to 10.48.0.0/12 lookup main priority 69"),
        (&bypass, fine),
        (&tunnel("id 42 remote 10.50.0.9"), "overlaps the endpoint 10.50.0.9 of the tunnel other"),
        (&tunnel("id 29293"), "another --vxlan-port"),
        (&tunnel("external"), "another --vxlan-port"),
        (&tunnel("id 42"), fine),
        ("busybox httpd -p 20443 -h /run", "listens on port 20443"),
        (firewall, "the nftables chain inet site last drops Pod traffic"),
        ("iptables -A FORWARD -m comment --comment last -j DROP", "the iptables chain FORWARD drops Pod traffic"),
        ("sysctl net.ipv4.ip_forward=0; mount --bind -o ro /proc/sys /proc/sys", "cannot set net.ipv4.ip_forward=1"),
    ] {
        let doctor = format!("{} doctor --role agent --data-dir /run/data -o json", binary("raftsman").display());
        let script = format!("mount -t tmpfs none /run; ip link set lo up; {set_up}; {doctor}");
        let namespaces = ["--net", "--pid", "--fork", "--mount-proc"];
        let ran = Ran::run(Command::new("unshare").args(namespaces).args(["sh", "-ec", &script]));
        assert!(ran.stdout.contains(expected), "{set_up}: {ran}");
    }
}

#[test]
fn a_conflict_stops_a_new_node_and_only_warns_on_one_that_has_its_network() {
    let mut cluster = PodCluster::start(&[]);
    let resolv_conf = cluster.team.folder().join("resolv.conf");
    let set_nameserver = |address: &str| std::fs::write(&resolv_conf, format!("nameserver {address}\n")).unwrap();
    let conflict = "overlaps the nameserver 10.50.0.2";
    set_nameserver("10.50.0.2");
    cluster.on("n1", "sysctl net.ipv4.ip_forward=0 && ip link add other up type vxlan dstport 4789 external").ok();
    let before = network_of(&cluster, "n1");
    cluster.team.join_agent("n1", &["--resolv-conf", resolv_conf.to_str().unwrap()]);
    wait_for_problem(&cluster, "n1", Some(conflict));
    set_nameserver("127.0.0.1");
    wait_for_problem(&cluster, "n1", Some("UDP port 4789 on this node belongs to another program"));
    assert_eq!(network_of(&cluster, "n1"), before);
    assert_eq!(cluster.on("n1", "sysctl -n net.ipv4.ip_forward").ok(), "0\n");
    cluster.on("n1", "ip link delete other").ok();
    wait_for_output("1", || cluster.on("n1", "sysctl -n net.ipv4.ip_forward"));

    set_nameserver("10.50.0.2");
    cluster.team.restart("n1");
    cluster.admin().wait_for_event_of("Node", "n1", conflict);
    cluster.apply(&pod("runs", "n1", "true"));
    cluster.finish("runs");
    wait_for_problem(&cluster, "n1", None);

    cluster.on("n1", "nft 'table inet site { chain last { type filter hook forward priority 0; drop; }; }'").ok();
    cluster.admin().wait_for_event_of("Node", "n1", "the nftables chain inet site last drops Pod traffic");
}
