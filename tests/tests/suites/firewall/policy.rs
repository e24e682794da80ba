//! NetworkPolicy on two nodes.

use serde_json::{Value, json};
use tests::patience::{eventually, seconds};
use tests::pod_network::PodCluster;

use super::{DROPPED, Peer, app, apply, model, peer_command, peer_pod, policy, script_pod, send, start};

const DNS: &str = "dns:10.47.0.10:53";
const API: &str = "open:10.47.0.1:443";

#[test]
fn policies_allow_exactly_what_they_say() {
    let mut cluster = PodCluster::start(&["n1", "n2"]);
    let peers = start(&cluster, [peer_pod("db", "n1"), peer_pod("near", "n1"), peer_pod("far", "n2")]);
    default_deny_holds_from_the_first_packet(&cluster, &peers);
    one_rule_opens_one_path(&cluster, &peers);
    a_new_pod_that_is_allowed_connects_at_once(&cluster, &peers);
    dns_and_the_api_are_selected_as_on_kubernetes(&cluster, &peers);
    egress_applies_after_dnat_and_to_the_node(&cluster, &peers);
    the_table_outlasts_a_flush_and_the_agent(&mut cluster, &peers);
    a_huge_policy_loads_and_one_too_many_allows_nothing(&cluster, &peers);
    model::compare(&cluster, peers);
}

fn allow_into_db(from: Value) -> Value {
    policy("into-db", json!({"podSelector": app("db"), "ingress": [{"from": from, "ports": [{"port": "web"}]}]}))
}

fn default_deny_holds_from_the_first_packet(cluster: &PodCluster, [db, near, far]: &[Peer; 3]) {
    far.expect(cluster, &[(&db.tcp(8000), &db.greets(&far.ip))]);
    let deny = json!({"podSelector": app("denied"), "policyTypes": ["Egress"]});
    let sender = |name: &str| script_pod(name, "n1", &(send(name, &db.ip, 8000) + &send(name, &far.ip, 8000)));
    apply(cluster, &[policy("deny-one", deny), sender("denied")]);
    cluster.finish("denied");
    apply(cluster, &[sender("free")]);
    for receiver in [db, far] {
        receiver.expect(cluster, &[("seen", "free")]);
    }

    let deny = policy("deny", json!({"policyTypes": ["Ingress", "Egress"]})).to_string();
    assert_eq!(cluster.admin().kubectl_with(&["create", "-f", "-"], &deny).stderr, "", "no warning");
    for client in [near, far] {
        client.expect(cluster, &[(&db.tcp(8000), DROPPED), (&db.udp(8000), DROPPED), (DNS, DROPPED), (API, DROPPED)]);
    }
    let mut probed = peer_pod("probed", "n2");
    probed["spec"]["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": "web"}, "periodSeconds": 1});
    apply(cluster, &[probed]);
    cluster.admin().wait_for_condition("pod", "probed", "Ready", seconds(60));
    cluster.admin().start_delete("pod", "probed");
}

fn one_rule_opens_one_path(cluster: &PodCluster, [db, near, far]: &[Peer; 3]) {
    let open = policy("open", json!({"policyTypes": ["Egress"], "egress": [{}]}));
    apply(cluster, &[open, allow_into_db(json!([{"podSelector": {"matchLabels": {"role": "client"}}}]))]);
    cluster.admin().kubectl(&["label", "pod", "far", "role=client"]).ok();
    let (web, hello) = (db.tcp(8000), db.greets(&far.ip));
    far.expect(
        cluster,
        &[(&web, &hello), (&db.tcp(8001), DROPPED), (&db.udp(8000), DROPPED), (&near.tcp(8000), DROPPED)],
    );
    near.expect(cluster, &[(&web, DROPPED), (DNS, "answered")]);
    db.expect(cluster, &[(&far.tcp(8000), DROPPED), (DNS, "answered")]);

    // The labels of the selected Pod count too.
    cluster.admin().kubectl(&["label", "pod", "near", "app=db", "--overwrite"]).ok();
    far.expect(cluster, &[(&near.tcp(8000), &near.greets(&far.ip))]);
    cluster.admin().kubectl(&["label", "pod", "near", "app=near", "--overwrite"]).ok();
    cluster.admin().kubectl(&["label", "pod", "far", "role-"]).ok();
    far.expect(cluster, &[(&web, DROPPED), (&near.tcp(8000), DROPPED), (DNS, "answered")]);
}

fn a_new_pod_that_is_allowed_connects_at_once(cluster: &PodCluster, [db, ..]: &[Peer; 3]) {
    let script = format!("print(socket.create_connection((\"{}\", 8000), 60).recv(64).decode())", db.ip);
    let mut pod = script_pod("eager", "n2", &script);
    pod["metadata"]["labels"]["role"] = json!("client");
    apply(cluster, &[pod]);
    assert!(cluster.finish("eager").starts_with("db 10."));
}

fn allow_out_of_far(cluster: &PodCluster, egress: Value) {
    apply(cluster, &[policy("open", json!({"podSelector": app("far"), "policyTypes": ["Egress"], "egress": egress}))]);
}

fn dns_and_the_api_are_selected_as_on_kubernetes(cluster: &PodCluster, [.., far]: &[Peer; 3]) {
    let kube_dns = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
    });
    allow_out_of_far(cluster, json!([{"to": [kube_dns], "ports": [{"protocol": "UDP", "port": 53}]}]));
    far.expect(cluster, &[(DNS, "answered"), ("open:10.47.0.10:53", DROPPED), (API, DROPPED)]);
    let server = json!({"ipBlock": {"cidr": format!("{}/32", cluster.team.host("a"))}});
    allow_out_of_far(cluster, json!([{"to": [server], "ports": [{"port": 6443}]}]));
    far.expect(cluster, &[(DNS, DROPPED), (API, "open")]);
}

fn egress_applies_after_dnat_and_to_the_node(cluster: &PodCluster, [db, _, far]: &[Peer; 3]) {
    let ports = json!([{"port": 80, "targetPort": 8000}]);
    let spec = json!({"selector": {"app": "db"}, "ports": ports, "clusterIP": "10.47.0.80"});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "db"}, "spec": spec});
    // The block overlaps with the Pod.
    let from = json!([{"ipBlock": {"cidr": "10.48.0.0/12"}}, {"podSelector": app("far")}]);
    apply(cluster, &[service, allow_into_db(from)]);
    let node = Peer::machine(cluster, "n2");
    let _server = cluster.spawn_on("n2", &peer_command("serve n2"));
    let (hello, from_node) = (db.greets(&far.ip), node.greets(&far.ip));
    allow_out_of_far(cluster, json!([{"to": [{"ipBlock": {"cidr": format!("{}/32", node.ip)}}]}]));
    far.expect(cluster, &[("tcp:10.47.0.80:80", DROPPED), (&node.tcp(8000), &from_node)]);
    allow_out_of_far(cluster, json!([{"to": [{"podSelector": app("db")}], "ports": [{"port": 8000}]}]));
    far.expect(cluster, &[("tcp:10.47.0.80:80", &hello), (&node.tcp(8000), DROPPED)]);
}

fn the_table_outlasts_a_flush_and_the_agent(cluster: &mut PodCluster, [db, near, far]: &[Peer; 3]) {
    allow_out_of_far(cluster, json!([{}]));
    let (web, other, hello) = (db.tcp(8000), db.udp(8000), db.greets(&far.ip));
    let expected = [(web.as_str(), hello.as_str()), (other.as_str(), DROPPED)];
    far.expect(cluster, &expected);
    for damage in ["flush ruleset", "flush chain inet raftsman ingress_pods"] {
        cluster.on("n1", &format!("nft {damage}")).ok();
        eventually(seconds(60), || match cluster.on("n1", "nft list chain inet raftsman ingress_pods").stdout {
            chain if chain.contains(&db.ip) => Ok(()),
            chain => Err(chain),
        });
    }
    far.expect(cluster, &expected);

    cluster.team.kill("n1");
    far.expect(cluster, &expected);
    // No datagram gets through while the new agent takes over.
    let flood = format!("import socket, time\nwhile not time.sleep(0.005): {}", send("gap", &db.ip, 8000));
    let flooding = cluster.spawn_on("n2", &format!("python3 -S -c '{flood}'"));
    cluster.team.restart("n1");
    apply(cluster, &[policy("into-near", json!({"podSelector": app("near"), "ingress": [{}]}))]);
    far.expect(cluster, &[(&near.tcp(8000), &near.greets(&far.ip))]);
    drop(flooding);
    let seen = db.probe(cluster, &["seen"]).expect("db answers its node");
    assert!(!seen[0].contains("gap"), "{seen:?}");
}

fn a_huge_policy_loads_and_one_too_many_allows_nothing(cluster: &PodCluster, [db, _, far]: &[Peer; 3]) {
    let rule = |index: u32| {
        let block = json!({"cidr": "0.0.0.0/0", "except": [format!("172.16.{}.{}/32", index / 256, index % 256)]});
        let ports = [json!({"port": 7102 + index}), json!({"port": 1, "endPort": 9}), json!({"port": 5})];
        json!({"from": [{"ipBlock": block}], "ports": ports})
    };
    // The last rule of the first policy allows TCP port 8001. The second policy would allow everything.
    let into_db = |name, rules: Vec<Value>| policy(name, json!({"podSelector": app("db"), "ingress": rules}));
    let marker = policy(
        "wide-3",
        json!({"podSelector": app("db"), "ingress": [{"ports": [{"protocol": "UDP", "port": 8001}]}]}),
    );
    apply(cluster, &[into_db("wide-1", (0..900).map(rule).collect()), into_db("wide-2", vec![json!({}); 900]), marker]);
    let hello = db.greets(&far.ip);
    far.expect(cluster, &[(&db.tcp(8001), &hello), (&db.udp(8001), &hello), (&db.udp(8000), DROPPED)]);
}
