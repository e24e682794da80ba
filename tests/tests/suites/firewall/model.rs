//! Random policies, compared with a direct reading of the NetworkPolicy API. `RAFTSMAN_POLICY_ROUNDS` sets the number of rounds.
//! With it, the seed is random or `RAFTSMAN_SEED`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::dice::{Dice, rounds};
use tests::patience::{eventually, seconds};
use tests::pod_network::PodCluster;

use super::{DROPPED, Peer, apply, namespace, peer_pod, policy, start};

const ROUNDS: &str = "RAFTSMAN_POLICY_ROUNDS";
const NAMESPACES: [&str; 2] = ["default", "other"];
const PORTS: [(&str, u16); 4] = [("TCP", 8000), ("TCP", 8001), ("UDP", 8000), ("UDP", 8001)];

struct Pod {
    peer: Peer,
    namespace: &'static str,
    color: &'static str,
    /// The number of its TCP port `web`.
    web: u16,
}

struct World {
    pods: Vec<Pod>,
    namespace_colors: BTreeMap<&'static str, &'static str>,
    policies: Vec<Value>,
}

pub(super) fn compare(cluster: &PodCluster, [db, near, far]: [Peer; 3]) {
    cluster.admin().kubectl(&["delete", "networkpolicies", "--all"]).ok();
    apply(cluster, &[namespace("other")]);
    let other = |name, node| {
        let mut pod = peer_pod(name, node);
        pod["metadata"]["namespace"] = json!("other");
        pod["spec"]["containers"][0]["ports"][0]["containerPort"] = json!(8001);
        pod
    };
    let [x, y] = start(cluster, [other("x", "n1"), other("y", "n2")]);
    let pods = [db, near, far].map(|peer| Pod { peer, namespace: "default", color: "", web: 8000 });
    let pods = pods.into_iter().chain([x, y].map(|peer| Pod { peer, namespace: "other", color: "", web: 8001 }));
    let mut world = World { pods: pods.collect(), namespace_colors: BTreeMap::new(), policies: Vec::new() };
    let mut dice = if std::env::var_os(ROUNDS).is_some() { Dice::thrown() } else { Dice::seeded(1) };
    let mut outcomes = [0, 0];
    for round in 0..rounds(ROUNDS, 3) {
        world.change(cluster, &mut dice);
        for client in &world.pods {
            eventually(seconds(60), || world.check(cluster, client));
        }
        let allowed = world.pods.iter().flat_map(|client| world.expected(client)).map(|(_, answer)| answer != DROPPED);
        allowed.for_each(|is_allowed| outcomes[usize::from(is_allowed)] += 1);
        println!("round {round}: {outcomes:?} connections denied and allowed so far");
    }
    assert!(outcomes.iter().all(|count| *count > 0));
}

fn pick<T: Clone>(dice: &mut Dice, items: &[T]) -> T {
    items[dice.roll(items.len() as u64) as usize].clone()
}

fn some(dice: &mut Dice, most: u64, mut one: impl FnMut(&mut Dice) -> Value) -> Vec<Value> {
    (0..dice.roll(most + 1)).map(|_| one(dice)).collect()
}

fn color(dice: &mut Dice) -> &'static str {
    pick(dice, &["red", "blue"])
}

fn selector(dice: &mut Dice) -> Value {
    let color = color(dice);
    let not = json!({"matchExpressions": [{"key": "color", "operator": "NotIn", "values": [color]}]});
    pick(dice, &[json!({}), json!({"matchLabels": {"color": color}}), not])
}

fn port(dice: &mut Dice) -> Value {
    let protocol = pick(dice, &["TCP", "TCP", "UDP", "SCTP"]);
    let range = json!({"port": 7990, "endPort": pick(dice, &[8000, 8001])});
    let mut port =
        pick(dice, &[json!({}), json!({"port": 8000}), json!({"port": 8001}), json!({"port": "web"}), range]);
    port["protocol"] = json!(protocol);
    port
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn selects(selector: &Value, color: &str) -> bool {
    selector["matchLabels"]["color"].as_str().is_none_or(|wanted| wanted == color)
        && selector["matchExpressions"][0]["values"][0] != color
}

fn contains(cidr: &Value, address: &str) -> bool {
    let (base, length) = cidr.as_str().and_then(|cidr| cidr.split_once('/')).expect("a CIDR");
    let bits = |address: &str| u64::from(address.parse::<Ipv4Addr>().expect("an address").to_bits());
    (bits(base) ^ bits(address)) >> (32 - length.parse::<u32>().expect("a length")) == 0
}

impl World {
    fn change(&mut self, cluster: &PodCluster, dice: &mut Dice) {
        for pod in &mut self.pods {
            let before = std::mem::replace(&mut pod.color, color(dice));
            if before != pod.color {
                let client = Client::at(cluster.admin().data(), pod.namespace);
                client.patch("pod", &pod.peer.name, &json!({"metadata": {"labels": {"color": pod.color}}}));
            }
        }
        let mut objects = Vec::new();
        for name in NAMESPACES {
            let (mut object, color) = (namespace(name), color(dice));
            object["metadata"]["labels"] = json!({"color": color});
            self.namespace_colors.insert(name, color);
            objects.push(object);
        }
        self.policies = (0..4).map(|index| self.policy(dice, index)).collect();
        objects.extend(self.policies.clone());
        apply(cluster, &objects);
    }

    fn policy(&self, dice: &mut Dice, index: usize) -> Value {
        let rules = |dice: &mut Dice, peers: &str| {
            some(dice, 3, |dice| json!({peers: some(dice, 2, |dice| self.peer(dice)), "ports": some(dice, 2, port)}))
        };
        let spec = json!({
            "podSelector": selector(dice),
            "policyTypes": pick(dice, &[json!(["Ingress"]), json!(["Egress"]), json!(["Ingress", "Egress"])]),
            "ingress": rules(dice, "from"),
            "egress": rules(dice, "to"),
        });
        let mut policy = policy(&format!("random-{index}"), spec);
        policy["metadata"]["namespace"] = json!(NAMESPACES[index % 2]);
        policy
    }

    fn peer(&self, dice: &mut Dice) -> Value {
        let address = format!("{}/32", self.pods[dice.roll(self.pods.len() as u64) as usize].peer.ip);
        match dice.roll(5) {
            0 => json!({"podSelector": selector(dice)}),
            1 => json!({"namespaceSelector": selector(dice)}),
            2 => json!({"namespaceSelector": selector(dice), "podSelector": selector(dice)}),
            3 => json!({"ipBlock": {"cidr": address}}),
            _ => json!({"ipBlock": {"cidr": pick(dice, &["0.0.0.0/0", "10.48.0.0/12"]), "except": [address]}}),
        }
    }

    fn is_peer(&self, peer: &Value, namespace: &str, pod: &Pod) -> bool {
        if let Some(block) = peer.get("ipBlock") {
            let has = |cidr| contains(cidr, &pod.peer.ip);
            return has(&block["cidr"]) && !items(&block["except"]).iter().any(has);
        }
        let in_namespace = match peer.get("namespaceSelector") {
            Some(selector) => selects(selector, self.namespace_colors[pod.namespace]),
            None => pod.namespace == namespace,
        };
        in_namespace && selects(&peer["podSelector"], pod.color)
    }

    /// Whether the policies of one end allow a connection.
    fn allows(&self, direction: &str, client: &Pod, server: &Pod, (protocol, number): (&str, u16)) -> bool {
        let (own, other, field, peers) =
            if direction == "Ingress" { (server, client, "ingress", "from") } else { (client, server, "egress", "to") };
        let specs = self.policies.iter().filter(|policy| policy["metadata"]["namespace"] == own.namespace);
        let applies = |spec: &&Value| {
            selects(&spec["podSelector"], own.color) && items(&spec["policyTypes"]).contains(&json!(direction))
        };
        let specs: Vec<&Value> = specs.map(|policy| &policy["spec"]).filter(applies).collect();
        let is_port = |port: &Value| {
            let last = port["endPort"].as_u64().or(port["port"].as_u64()).unwrap_or(u64::MAX);
            let is_number = match &port["port"] {
                Value::String(_) => protocol == "TCP" && number == server.web,
                first => (first.as_u64().unwrap_or(0)..=last).contains(&u64::from(number)),
            };
            port["protocol"] == protocol && is_number
        };
        let any_or_all =
            |list: &Value, matches: &dyn Fn(&Value) -> bool| items(list).is_empty() || items(list).iter().any(matches);
        let is_match = |rule: &Value| {
            any_or_all(&rule["ports"], &is_port)
                && any_or_all(&rule[peers], &|peer| self.is_peer(peer, own.namespace, other))
        };
        specs.is_empty() || specs.iter().flat_map(|spec| items(&spec[field])).any(is_match)
    }

    /// Each target of a client, and its answer.
    fn expected(&self, client: &Pod) -> Vec<(String, String)> {
        let mut expected = Vec::new();
        for server in self.pods.iter().filter(|server| server.peer.ip != client.peer.ip) {
            for port in PORTS {
                let is_allowed =
                    ["Ingress", "Egress"].iter().all(|direction| self.allows(direction, client, server, port));
                let answer = if is_allowed { server.peer.greets(&client.peer.ip) } else { DROPPED.to_owned() };
                expected.push((format!("{}:{}:{}", port.0.to_lowercase(), server.peer.ip, port.1), answer));
            }
        }
        expected
    }

    fn check(&self, cluster: &PodCluster, client: &Pod) -> Result<(), String> {
        let (targets, answers): (Vec<String>, Vec<String>) = self.expected(client).into_iter().unzip();
        let found = client.peer.probe(cluster, &targets)?;
        let Some(index) = (0..targets.len()).find(|index| found[*index] != answers[*index]) else { return Ok(()) };
        let pods: Vec<_> = self.pods.iter().map(|pod| (&pod.peer, pod.color)).collect();
        let (policies, namespaces) = (json!(self.policies), &self.namespace_colors);
        let difference =
            format!("{} to {}: {} instead of {}", client.peer.name, targets[index], found[index], answers[index]);
        Err(format!("{difference}\n{policies}\n{pods:?}\n{namespaces:?}"))
    }
}
