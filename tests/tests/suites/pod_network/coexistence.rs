//! A host with its own firewall, tunnel, networks and resolver works the same before, with and after the Pod network.
//!
//! ```text
//!  neighbour 192.0.2.2 -- br0 -- n1 -- lan -- private 198.51.100.2, the resolver
//!                                |  \-- VXLAN 42 on port 4789 -- outside 203.0.113.2
//!                             docker0, later -- container 172.17.0.2
//! ```

use tests::pod_network::{PodCluster, pod};
use tests::process::binary;

use super::{SERVE, ask, node_events, wait_for_output};

/// A stateful firewall that closes port 8080, with the rules for Pods that the manual asks for.
const FIREWALL: &str = "table inet site { chain input { type filter hook input priority 0; ip saddr 10.48.0.0/12 accept; \
    iifname lo accept; ct state established,related accept; ct state new udp dport 4789 accept; icmp type echo-request accept; \
    reject; }; }";
const SYSCTLS: &str = "net.ipv4.ip_forward=0 net.ipv4.conf.all.accept_redirects=0 net.ipv4.conf.tunnel.forwarding=1 \
    net.ipv4.conf.lan.forwarding=1 net.ipv4.tcp_keepalive_time=200 net.netfilter.nf_conntrack_tcp_timeout_close_wait=1 \
    net.netfilter.nf_conntrack_tcp_timeout_established=999999";
const RESOLVE: &str = "busybox nslookup -type=a db.example.com. | grep -o 203.0.113.9";

#[test]
fn a_host_works_the_same_before_with_and_after_the_pod_network() {
    let mut cluster = PodCluster::start(&[]);
    build_the_site(&cluster);
    let server = format!("/usr/bin/python3 -S {}/tests/suites/pod_network/site_server.py", env!("CARGO_MANIFEST_DIR"));
    let _servers =
        [("private", server.as_str()), ("n1", SERVE)].map(|(machine, script)| cluster.spawn_on(machine, script));
    let resolv_conf = cluster.team.folder().join("resolv.conf");
    std::fs::write(&resolv_conf, "nameserver 198.51.100.2\n").unwrap();
    the_site_works(&cluster);
    let before = state(&cluster);

    cluster.team.join_agent("n1", &["--resolv-conf", resolv_conf.to_str().unwrap()]);
    cluster.run(&pod("client", "n1", "exec sleep 600"));
    wait_for_output("203.0.113.9", || cluster.exec("client", RESOLVE));
    the_site_works(&cluster);
    connections_last_as_on_the_host(&cluster);
    // The next agent finds forwarding on. Its table is in place once it has started a Pod.
    cluster.team.restart("n1");
    cluster.apply(&pod("later", "n1", "true"));
    cluster.finish("later");
    let _container = cluster.spawn_on("container", "exec busybox nc -ll -p 8080 -e /bin/echo container");
    docker_is_installed(&cluster);
    the_site_works(&cluster);
    cluster.admin().delete("pod", "client");
    super::wait_until_clean(&cluster, "n1");
    assert_eq!(
        ["NetworkRepaired", "HostConflict", "HostFirewall"].map(|reason| node_events(&cluster, "n1", reason)),
        [""; 3]
    );

    cluster.team.stop("n1");
    let reset =
        |flag: &str| cluster.on("n1", &format!("{} node reset-network {flag} 2>&1", binary("raftsman").display())).ok();
    assert!(reset("").contains("now routes between its networks"));
    assert!(reset("--restore-sysctls").contains("on the bridge docker0"));
    reaches(&cluster, "container", "198.51.100.2");
    cluster.on("n1", "ip link delete docker0 && ip link delete container && nft delete table ip docker").ok();
    assert!(!reset("--restore-sysctls").contains("warning"));
    assert_eq!(state(&cluster), before);
    the_site_works(&cluster);
}

#[test]
fn a_host_that_was_forwarding_stays_a_router() {
    let mut cluster = PodCluster::start(&[]);
    build_the_site(&cluster);
    cluster.on("n1", "sysctl net.ipv4.ip_forward=1").ok();
    cluster.team.join_agent("n1", &[]);
    cluster.apply(&pod("first", "n1", "true"));
    cluster.finish("first");
    reaches(&cluster, "neighbour", "198.51.100.2");

    // The table of release 0.2.0, which does not tell who turned forwarding on.
    cluster.team.stop("n1");
    cluster.on("n1", "nft 'flush chain inet raftsman filter_forward; delete chain inet raftsman forward_other'").ok();
    cluster.team.restart("n1");
    cluster.admin().wait_for_event_of("Node", "n1", "an earlier release may have turned net.ipv4.ip_forward on");
    cluster.apply(&pod("second", "n1", "true"));
    cluster.finish("second");
    reaches(&cluster, "neighbour", "198.51.100.2");

    // The event's advice.
    cluster.on("n1", "sysctl net.ipv4.ip_forward=0").ok();
    cluster.admin().wait_for_event_of("Node", "n1", "restored net.ipv4.ip_forward=1");
    cluster.on("neighbour", &ping("198.51.100.2")).fails(1);
    for (machine, bridge, net) in [("vm", "virbr0", "192.168.122"), ("compose", "br-0123456789ab", "172.18.0")] {
        plug(&cluster, machine, bridge, true, net);
        reaches(&cluster, machine, "192.0.2.2");
    }
    reaches(&cluster, "neighbour", "192.168.122.2");
    cluster.on("neighbour", &ping("172.18.0.2")).fails(1);

    // The manual's way to make the node a router again.
    cluster.on("n1", "rm /run/raftsman-network/*-$(stat -L -c %i /proc/self/ns/net)-*.json").ok();
    cluster.team.restart("n1");
    reaches(&cluster, "neighbour", "198.51.100.2");
}

/// Connects `machine`, as NET.2, to n1, which has NET.1 on `link`.
fn plug(cluster: &PodCluster, machine: &str, link: &str, is_bridge: bool, net: &str) {
    let peer = format!("type veth peer name eth0 netns {}", cluster.on(machine, "ip netns identify").ok().trim());
    let create = match is_bridge {
        true => format!("ip link add {link} type bridge && ip link add name {machine} up master {link} {peer}"),
        false => format!("ip link add {link} {peer}"),
    };
    cluster.on("n1", &format!("{create} && ip address add {net}.1/24 dev {link} && ip link set {link} up")).ok();
    let configure =
        format!("ip address add {net}.2/24 dev eth0 && ip link set eth0 up && ip route add default via {net}.1");
    cluster.on(machine, &configure).ok();
}

fn build_the_site(cluster: &PodCluster) {
    plug(cluster, "neighbour", "br0", true, "192.0.2");
    plug(cluster, "private", "lan", false, "198.51.100");
    for (machine, remote, own) in [("n1", "outside", 1), ("outside", "n1", 2)] {
        let create =
            format!("ip link add tunnel up type vxlan id 42 dstport 4789 remote {}", cluster.team.host(remote));
        cluster.on(machine, &format!("{create} && ip address add 203.0.113.{own}/24 dev tunnel")).ok();
    }
    cluster.on("outside", "ip route add 198.51.100.0/24 via 203.0.113.1").ok();
    let policy = "ip route add default via 198.51.100.2 table 7 && ip rule add fwmark 7 lookup 7";
    cluster.on("n1", &format!("{policy} && nft '{FIREWALL}' && sysctl {SYSCTLS}")).ok();
}

fn ping(address: &str) -> String {
    format!("busybox ping -c 1 -W 1 {address} >/dev/null && echo reached")
}

#[track_caller]
fn reaches(cluster: &PodCluster, machine: &str, address: &str) {
    wait_for_output("reached", || cluster.on(machine, &ping(address)));
}

#[track_caller]
fn the_site_works(cluster: &PodCluster) {
    reaches(cluster, "outside", "203.0.113.1");
    // The host forwards between these two links, but not for its neighbour.
    reaches(cluster, "outside", "198.51.100.2");
    reaches(cluster, "neighbour", "192.0.2.1");
    cluster.on("neighbour", &ping("198.51.100.2")).fails(1);
    wait_for_output("203.0.113.9", || cluster.on("n1", &RESOLVE.replace('|', "198.51.100.2 |")));
    wait_for_output("open", || cluster.on("n1", &format!("{} >/dev/null && echo open", ask("192.0.2.1"))));
    cluster.on("neighbour", &ask("192.0.2.1")).fails(1);
}

fn connections_last_as_on_the_host(cluster: &PodCluster) {
    let half_close =
        "import socket; s = socket.create_connection(('198.51.100.2', 7000), 20); s.shutdown(1); print(s.recv(9))";
    assert_eq!(cluster.exec("client", &format!("/usr/bin/python3 -S -c \"{half_close}\"")).ok(), "b'result'\n");
    assert_eq!(cluster.exec("client", "cat /proc/sys/net/ipv4/tcp_keepalive_time").ok(), "200\n");
    assert_eq!(cluster.on("n1", "sysctl -n net.netfilter.nf_conntrack_tcp_timeout_established").ok(), "999999\n");
}

fn docker_is_installed(cluster: &PodCluster) {
    plug(cluster, "container", "docker0", true, "172.17.0");
    let nat = "table ip docker { chain published { type nat hook prerouting priority -100; tcp dport 8081 dnat to 172.17.0.2:8080; }; \
               chain outbound { type nat hook postrouting priority 100; ip saddr 172.17.0.0/24 masquerade; }; }";
    cluster.on("n1", &format!("nft '{nat}'")).ok();
    reaches(cluster, "container", "192.0.2.2");
    wait_for_output("container", || cluster.on("neighbour", "busybox nc -w 2 192.0.2.1 8081 </dev/null"));
    cluster.on("neighbour", &ping("172.17.0.2")).fails(1);
}

/// The links, addresses, routes, rules, firewall and sysctls of n1.
fn state(cluster: &PodCluster) -> String {
    let network = "ip -brief link && ip -4 -brief address && ip -4 route show table all && ip rule && nft list ruleset";
    cluster.on("n1", &format!("{network} && sysctl --all --pattern '^net' | grep -v nf_conntrack_count")).ok()
}
