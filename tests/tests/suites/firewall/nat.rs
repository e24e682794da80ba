//! Services, hostPorts and masquerade, and the packets that a node must not pass on.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::objects::Selector;
use tests::patience::{eventually, seconds};
use tests::pod_network::PodCluster;

use super::{DROPPED, Peer, apply, peer_command, peer_pod, script_pod, send, start};

#[test]
fn the_table_translates_and_guards() {
    let cluster = PodCluster::start(&["n1", "n2"]);
    let mut one = peer_pod("one", "n1");
    one["spec"]["containers"][0]["ports"] = json!([
        {"containerPort": 8000, "hostPort": 9000},
        {"containerPort": 8000, "hostPort": 9000, "protocol": "UDP"},
        {"containerPort": 8001, "hostPort": 9001, "hostIP": "127.0.0.1"},
    ]);
    let peers = start(&cluster, [one, peer_pod("two", "n2"), peer_pod("client", "n1")]);
    let _server = cluster.spawn_on("outside", &peer_command("serve outside"));
    services(&cluster, &peers);
    session_affinity(&cluster, &peers);
    host_ports(&cluster, &peers);
    a_host_process_keeps_its_port(&cluster);
    forged_sources(&cluster, &peers);
    only_nodes_reach_the_tunnel(&cluster);
    a_segment_outside_the_window(&cluster);
    other_firewalls(&cluster, &peers);
}

fn service(name: &str, address: &str, selector: Value) -> Value {
    let port =
        |protocol: &str| json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": 80, "targetPort": 8000});
    let spec = json!({"clusterIP": address, "selector": selector, "ports": [port("TCP"), port("UDP")]});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

/// The node's address in the Pod range.
fn gateway(pod: &Peer) -> String {
    format!("{}.1", pod.ip.rsplit_once('.').expect("an address").0)
}

/// The different answers to many connections.
fn answers(cluster: &PodCluster, client: &Peer, target: &str) -> Result<BTreeSet<String>, String> {
    client.probe(cluster, &[target; 24]).map(BTreeSet::from_iter)
}

#[track_caller]
fn expect_answers(cluster: &PodCluster, client: &Peer, target: &str, servers: &[&Peer]) {
    let expected: BTreeSet<String> = servers.iter().map(|server| server.greets(&client.ip)).collect();
    eventually(seconds(60), || {
        let found = answers(cluster, client, target)?;
        if found == expected { Ok(()) } else { Err(format!("{found:?} instead of {expected:?}")) }
    });
}

fn services(cluster: &PodCluster, [one, two, client]: &[Peer; 3]) {
    // The UDP client keeps its source port, so it stays one flow.
    let (tcp, udp) = ("tcp:10.47.0.80:80", "udp:10.47.0.80:80:5000");
    let select = |name: &str| apply(cluster, &[service("web", "10.47.0.80", json!({"app": name}))]);
    let node = Peer::machine(cluster, "n1");
    select("absent");
    client.expect(cluster, &[(tcp, "refused"), (udp, "refused"), ("tcp:10.47.0.81:80", DROPPED)]);
    node.expect(cluster, &[(tcp, "refused")]);
    for server in [two, one] {
        select(&server.name);
        client.expect(cluster, &[(tcp, &server.greets(&client.ip)), (udp, &server.greets(&client.ip))]);
        node.expect(cluster, &[(tcp, &server.greets(&gateway(one)))]);
    }
    one.expect(cluster, &[(tcp, &one.greets(&gateway(one)))]);

    let outside = Peer::machine(cluster, "outside");
    client.expect(cluster, &[(&outside.tcp(8000), &outside.greets(&node.ip))]);
    outside_cannot_reach_pods(cluster, [&one.udp(8000), &two.udp(8000), tcp]);
}

/// A neighbor of n1, on a link of its own, uses the node as its router. Only the hostPort answers.
fn outside_cannot_reach_pods(cluster: &PodCluster, targets: [&str; 3]) {
    let probe = peer_command(&format!("probe tcp:192.0.2.1:9000 {}", targets.join(" ")));
    let script = format!(
        "unshare --net sh -ec '
         ip link add neighbor type veth peer name uplink netns '$$'
         nsenter --net=/proc/'$$'/ns/net sh -ec \"ip address add 192.0.2.1/24 dev uplink; ip link set uplink up\"
         ip address add 192.0.2.2/24 dev neighbor; ip link set neighbor up; ip route add default via 192.0.2.1
         for _ in $(seq 40); do if {probe} | grep one; then break; fi; done
         ip link delete neighbor' && true"
    );
    let answers: Vec<String> = serde_json::from_str(&cluster.on("n1", &script).ok()).expect("a list");
    assert_eq!(answers, ["one 192.0.2.2", DROPPED, DROPPED, DROPPED]);
}

fn session_affinity(cluster: &PodCluster, [one, two, client]: &[Peer; 3]) {
    let (random, sticky) = ("tcp:10.47.0.82:80", "tcp:10.47.0.83:80");
    let mut objects =
        [("random", "10.47.0.82"), ("sticky", "10.47.0.83")].map(|(name, ip)| service(name, ip, json!({"pool": "a"})));
    objects[1]["spec"]["sessionAffinity"] = json!("ClientIP");
    apply(cluster, &objects);
    cluster.admin().kubectl(&["label", "pod", "two", "pool=a"]).ok();
    expect_answers(cluster, client, sticky, &[two]);
    // The client stays although the table is replaced for the new endpoint.
    cluster.admin().kubectl(&["label", "pod", "one", "pool=a"]).ok();
    expect_answers(cluster, client, random, &[one, two]);
    expect_answers(cluster, client, sticky, &[two]);
    cluster.admin().kubectl(&["label", "pod", "two", "pool-"]).ok();
    expect_answers(cluster, client, sticky, &[one]);
}

fn host_ports(cluster: &PodCluster, [one, two, client]: &[Peer; 3]) {
    let [n1, n2, outside] = ["n1", "n2", "outside"].map(|name| Peer::machine(cluster, name));
    let (tcp, udp, local) = (n1.tcp(9000), format!("{}:5001", n1.udp(9000)), one.greets(&gateway(one)));
    outside.expect(
        cluster,
        &[(&tcp, &one.greets(&outside.ip)), (&udp, &one.greets(&outside.ip)), (&n1.tcp(9001), "refused")],
    );
    n1.expect(cluster, &[(&tcp, &one.greets(&n1.ip)), ("tcp:127.0.0.1:9000", &local), ("tcp:127.0.0.1:9001", &local)]);
    client.expect(cluster, &[(&tcp, &one.greets(&client.ip))]);
    two.expect(cluster, &[(&tcp, &one.greets(&n2.ip))]);
    one.expect(cluster, &[(&tcp, &local)]);

    // A UDP flow follows the port from one Pod to the next.
    cluster.admin().delete("pod", "one");
    outside.expect(cluster, &[(&tcp, "refused"), (&udp, "refused")]);
    let mut next = peer_pod("next", "n1");
    next["spec"]["containers"][0]["ports"] = json!([{"containerPort": 8000, "hostPort": 9000, "protocol": "UDP"}]);
    let [next] = start(cluster, [next]);
    outside.expect(cluster, &[(&udp, &next.greets(&outside.ip))]);
}

fn a_host_process_keeps_its_port(cluster: &PodCluster) {
    let [n2, outside] = ["n2", "outside"].map(|name| Peer::machine(cluster, name));
    let server = cluster.spawn_on("n2", &peer_command("serve n2"));
    outside.expect(cluster, &[(&n2.tcp(8000), &n2.greets(&outside.ip))]);
    let mut pod = script_pod("rival", "n2", "");
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 8000}]);
    apply(cluster, &[pod]);
    cluster.admin().wait_for_event("rival", "host port 8000/TCP, which a process on the node uses");
    outside.expect(cluster, &[(&n2.tcp(8000), &n2.greets(&outside.ip))]);
    drop(server);
    cluster.finish("rival");
}

fn forged_sources(cluster: &PodCluster, [_, two, client]: &[Peer; 3]) {
    let sources = [&client.ip, &two.ip, &gateway(client), &cluster.team.host("n1"), &"192.0.2.9".to_owned()];
    // The server on `outside` takes requests like a Pod.
    let targets = [client, two, &Peer { node: "outside".to_owned(), ..Peer::machine(cluster, "outside") }];
    let addresses = targets.map(|target| &target.ip);
    let script = format!(
        "for target in {addresses:?}:
    for source in {sources:?} + [\"\"]:
        sender = socket.socket(type=socket.SOCK_DGRAM)
        sender.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        sender.bind((source, 0))
        sender.sendto(b\"forged\" if source else b\"honest\", (target, 8001))"
    );
    let mut forger = script_pod("forger", "n1", &script);
    forger["spec"]["containers"][0]["securityContext"] = json!({"capabilities": {"add": ["NET_ADMIN", "NET_RAW"]}});
    apply(cluster, &[forger]);
    cluster.finish("forger");
    for target in targets {
        let seen = eventually(seconds(60), || match target.probe(cluster, &["seen"])?.remove(0) {
            seen if seen.contains("honest") => Ok(seen),
            seen => Err(seen),
        });
        assert!(!seen.contains("forged"), "{} saw {seen}", target.name);
    }
}

/// Each sender uses another length, and a table of the test records the lengths that pass ours.
fn only_nodes_reach_the_tunnel(cluster: &PodCluster) {
    let observer = "table ip observer { set lengths { typeof udp length; flags dynamic; }; chain last { \
                    type filter hook input priority 50; udp dport 4789 udp length < 20 add @lengths { udp length }; }; }";
    cluster.on("n1", &format!("nft '{observer}'")).ok();
    let (n1, own) = (cluster.team.host("n1"), cluster.wait_for_network("n1").replace(".0/24", ".1"));
    let script = send("x", &n1, 4789) + &send("xx", &own, 4789);
    apply(cluster, &[script_pod("tunnel-1", "n1", &script), script_pod("tunnel-2", "n2", &script)]);
    cluster.finish("tunnel-1");
    cluster.finish("tunnel-2");
    for (machine, text) in [("outside", "xxx"), ("n2", "xxxx")] {
        cluster.on(machine, &format!("python3 -S -c 'import socket\n{}'", send(text, &n1, 4789))).ok();
    }
    let lengths = eventually(seconds(60), || match cluster.on("n1", "nft list set ip observer lengths").ok() {
        set if set.contains("12") => Ok(set),
        set => Err(set),
    });
    assert!(lengths.contains("elements = { 12 }"), "{lengths}");
}

fn a_segment_outside_the_window(cluster: &PodCluster) {
    // The table must do without this setting, which an agent cannot always make.
    cluster.on("n1", "echo 0 > /proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal").ok();
    let script = format!(
        "import time
while (client := socket.socket()).connect_ex((\"{}\", 8100)): time.sleep(0.1)
while data := client.recv(16): client.send(data)",
        cluster.team.host("outside")
    );
    apply(cluster, &[script_pod("download", "n1", &script)]);
    let server = format!("python3 -S {}/tests/suites/firewall/segments.py", env!("CARGO_MANIFEST_DIR"));
    assert_eq!(cluster.on("outside", &server).ok().trim(), "survived");
}

fn other_firewalls(cluster: &PodCluster, [_, two, client]: &[Peer; 3]) {
    // As Docker and ufw do.
    let ufw = "iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT && iptables -P INPUT DROP";
    cluster.on("n1", &format!("iptables -P FORWARD DROP && {ufw}")).ok();
    let outside = Peer::machine(cluster, "outside");
    client.expect(
        cluster,
        &[(&outside.tcp(8000), &outside.greets(&cluster.team.host("n1"))), ("dns:10.47.0.10:53", "answered")],
    );
    cluster.on("n1", &advice(cluster, "n1", "without ufw `")).ok();
    two.expect(cluster, &[(&client.tcp(8000), &client.greets(&two.ip))]);

    cluster
        .on("n2", "nft 'table inet site { chain routed { type filter hook forward priority 0; policy drop; }; }'")
        .ok();
    for before in ["add the rules `", "accept` and `"] {
        cluster.on("n2", &format!("nft add rule inet site routed {}", advice(cluster, "n2", before))).ok();
    }
    two.expect(cluster, &[(&client.tcp(8000), &client.greets(&two.ip))]);
}

/// The command that follows these words in a warning about the node.
fn advice(cluster: &PodCluster, node: &str, before: &str) -> String {
    let selector = format!("involvedObject.name={node},reason=HostFirewall");
    cluster.admin().wait_for_all("events", Selector::Fields(&selector), seconds(60), |events| {
        let command =
            |event: &Value| Some(event["message"].as_str()?.split_once(before)?.1.split_once('`')?.0.to_owned());
        events.iter().find_map(command).ok_or_else(|| format!("no message has {before:?}"))
    })
}
