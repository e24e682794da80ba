//! Connections to Services on the Pod network.

use serde_json::{Value, json};
use tests::pod_network::{PodCluster, pod};

use super::{cluster_ip, list, service, slice, wait_for};

/// Replies with its first argument on a TCP and a UDP port.
const SERVER: &str = r#"
import socket, sys, threading
name, port = sys.argv[1].encode(), int(sys.argv[2])
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("", port))
def datagrams():
    while True:
        udp.sendto(name, udp.recvfrom(9)[1])
threading.Thread(target=datagrams, daemon=True).start()
tcp = socket.create_server(("", port))
while True:
    with tcp.accept()[0] as connection:
        connection.sendall(name)
"#;

/// Prints the distinct replies to 40 connections.
const CLIENT: &str = r#"
import socket, sys
replies = set()
for _ in range(40):
    with socket.socket(type=socket.SOCK_DGRAM if sys.argv[2] == "udp" else socket.SOCK_STREAM) as connection:
        connection.settimeout(5)
        connection.connect((sys.argv[1], 80))
        if sys.argv[2] == "udp":
            connection.send(b"?")
        replies.add(connection.recv(99).decode())
print(*sorted(replies), end="")
"#;

fn backend(name: &str, node: &str, port: u16) -> Value {
    let mut pod = pod(name, node, &format!("exec python3 -c '{SERVER}' {name} {port}"));
    pod["metadata"]["labels"]["tier"] = json!("web");
    pod["spec"]["containers"][0]["ports"] =
        json!([{"name": "tcp", "containerPort": port}, {"name": "udp", "containerPort": port, "protocol": "UDP"}]);
    pod
}

fn web(name: &str, mut spec: Value) -> Value {
    spec["selector"] = json!({"tier": "web"});
    spec["ports"] = json!([
        {"name": "a", "port": 80, "targetPort": "tcp"},
        {"name": "b", "port": 80, "targetPort": "udp", "protocol": "UDP"},
    ]);
    service(name, spec)
}

#[test]
fn a_pod_reaches_services_across_nodes_and_outside_the_cluster() {
    let cluster = PodCluster::start(&["n1", "n2"]);
    let _database = cluster.spawn_on("outside", &format!("exec python3 -c '{SERVER}' database 5432"));
    cluster.apply(&list([
        web("web", json!({})),
        web("sticky", json!({"sessionAffinity": "ClientIP"})),
        web("local", json!({"internalTrafficPolicy": "Local"})),
        service("db", json!({})),
        slice("db", &cluster.team.host("outside")),
        backend("near", "n1", 8001),
        backend("far", "n2", 8002),
    ]));
    cluster.run(&pod("client", "n1", "exec sleep 3600"));
    let replies =
        |from, service, protocol| cluster.exec(from, &format!("python3 -c '{CLIENT}' {service} {protocol}")).stdout;

    wait_for("far near", || replies("client", "web", "tcp"));
    wait_for("far near", || replies("client", "web", "udp"));
    wait_for("far near", || replies("near", "web", "tcp"));
    wait_for("near", || replies("client", "local", "tcp"));
    wait_for("database", || replies("client", "db", "tcp"));
    wait_for(true, || ["far", "near"].contains(&replies("client", "sticky", "tcp").as_str()));

    let variables = cluster.exec("client", "echo $WEB_SERVICE_HOST $WEB_SERVICE_PORT_A $KUBERNETES_SERVICE_HOST").ok();
    assert_eq!(variables, format!("{} 80 kubernetes.default.svc\n", cluster_ip(&cluster.admin(), "web")));

    cluster.admin().kubectl(&["label", "pod", "near", "tier-"]).ok();
    wait_for("far", || replies("client", "web", "tcp"));
    wait_for("far", || replies("client", "sticky", "tcp"));
}
