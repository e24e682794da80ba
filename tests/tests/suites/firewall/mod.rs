//! The node's nftables table and NetworkPolicy, with real packets between network namespaces.

mod api;
mod failures;
mod model;
mod nat;
mod policy;

use serde_json::{Value, json};
use tests::patience::{eventually, seconds};
use tests::pod_network::{self, PodCluster};

const PEER: &str = include_str!("peer.py");
const DROPPED: &str = "dropped";

/// A Pod that runs peer.py, or a machine that can run it.
#[derive(Clone, Debug)]
struct Peer {
    name: String,
    /// Empty for a machine.
    node: String,
    ip: String,
}

impl Peer {
    fn machine(cluster: &PodCluster, name: &str) -> Peer {
        Peer { name: name.to_owned(), node: String::new(), ip: cluster.team.host(name) }
    }

    fn tcp(&self, port: u16) -> String {
        format!("tcp:{}:{port}", self.ip)
    }

    fn udp(&self, port: u16) -> String {
        format!("udp:{}:{port}", self.ip)
    }

    /// What this peer answers to a client with that address.
    fn greets(&self, client: &str) -> String {
        format!("{} {client}", self.name)
    }

    /// What each target answers. A Pod gets the request from its node, which no policy blocks.
    fn probe(&self, cluster: &PodCluster, targets: &[impl AsRef<str>]) -> Result<Vec<String>, String> {
        let targets: Vec<&str> = targets.iter().map(AsRef::as_ref).collect();
        let ran = if self.node.is_empty() {
            cluster.on(&self.name, &peer_command(&format!("probe {}", targets.join(" "))))
        } else {
            cluster
                .on(&self.node, &format!("curl -sS --noproxy '*' -m 20 http://{}:7000/{}", self.ip, targets.join(",")))
        };
        serde_json::from_str(&ran.stdout).map_err(|_| format!("{} does not probe: {}", self.name, ran.stderr))
    }

    /// Waits until all targets give these answers in one round.
    #[track_caller]
    fn expect(&self, cluster: &PodCluster, expected: &[(&str, &str)]) {
        let (targets, answers): (Vec<&str>, Vec<&str>) = expected.iter().copied().unzip();
        eventually(seconds(60), || {
            let found = self.probe(cluster, &targets)?;
            if found == answers {
                Ok(())
            } else {
                Err(format!("from {}: {found:?} instead of {expected:?}", self.name))
            }
        });
    }
}

fn peer_command(arguments: &str) -> String {
    format!("/usr/bin/python3 -S {}/tests/suites/firewall/peer.py {arguments}", env!("CARGO_MANIFEST_DIR"))
}

/// A Pod that serves. Its TCP port 8000 has the name `web`.
fn peer_pod(name: &str, node: &str) -> Value {
    let mut pod = pod_network::pod(name, node, "");
    let container = &mut pod["spec"]["containers"][0];
    container["command"] = json!(["/usr/bin/python3", "-S", "-c", PEER, "serve", name]);
    container["ports"] = json!([{"name": "web", "containerPort": 8000}]);
    pod
}

/// A Pod that runs some Python with the module `socket`, and ends.
fn script_pod(name: &str, node: &str, script: &str) -> Value {
    let mut pod = pod_network::pod(name, node, "");
    pod["spec"]["containers"][0]["command"] =
        json!(["/usr/bin/python3", "-S", "-c", format!("import socket\n{script}")]);
    pod
}

/// Applies objects of any namespace with one request of kubectl.
#[track_caller]
fn apply(cluster: &PodCluster, objects: &[Value]) {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string();
    let mut command = cluster.admin().kubectl_command(&["apply", "--server-side", "--validate=false", "-f", "-"]);
    tests::process::Ran::with_input(&mut command, list.as_bytes()).ok();
}

/// Creates Pods of [`peer_pod`], and waits until they serve.
#[track_caller]
fn start<const N: usize>(cluster: &PodCluster, pods: [Value; N]) -> [Peer; N] {
    apply(cluster, &pods);
    pods.map(|pod| {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (name, mut client) = (text(&pod["metadata"]["name"]), cluster.admin());
        client.namespace = pod["metadata"]["namespace"].as_str().unwrap_or("default").to_owned();
        let ip = text(&client.wait_for_pod(&name, "Running")["status"]["podIP"]);
        let peer = Peer { name, node: text(&pod["spec"]["nodeName"]), ip };
        eventually(seconds(60), || peer.probe(cluster, &["seen"]));
        peer
    })
}

fn policy(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec})
}

/// Selects the Pod of this name.
fn app(name: &str) -> Value {
    json!({"matchLabels": {"app": name}})
}

fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

/// Python that sends one datagram.
fn send(text: &str, address: &str, port: u16) -> String {
    format!("socket.socket(type=socket.SOCK_DGRAM).sendto(b\"{text}\", (\"{address}\", {port}))\n")
}
