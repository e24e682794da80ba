//! The allocation of `spec.podCIDR`. The Nodes here are only objects, so no network is set up.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::seconds;
use tests::team::Team;

fn node(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": spec, "status": {"declaredFeatures": ["PodNetwork"]}})
}

fn create(client: &Client, names: impl Iterator<Item = String>) {
    let items: Vec<Value> = names.map(|name| node(&name, json!({}))).collect();
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
}

/// The subnets by node, once `count` nodes have one. At no time may two have the same.
#[track_caller]
fn subnets(client: &Client, count: usize) -> BTreeMap<String, String> {
    client.wait_for_all("nodes", "", seconds(60), |nodes| {
        let subnet = |node: &Value| {
            Some((node["metadata"]["name"].as_str()?.to_owned(), node["spec"]["podCIDRs"][0].as_str()?.to_owned()))
        };
        let found: BTreeMap<String, String> = nodes.iter().filter_map(subnet).collect();
        assert_eq!(found.values().collect::<BTreeSet<_>>().len(), found.len(), "{found:?}");
        if found.len() == count { Ok(found) } else { Err(format!("{found:?}")) }
    })
}

#[test]
fn several_servers_never_allocate_a_subnet_twice() {
    let mut team = Team::prepare(Default::default());
    team.init("a", &["--pod-cidr=10.48.0.0/18"]);
    team.join_server("b", &[]);
    let (a, b) = (team.admin_at("a"), team.admin_at("b"));
    std::thread::scope(|scope| {
        for (prefix, client) in [("a", &a), ("b", &b)] {
            scope.spawn(move || create(client, (0..31).map(|index| format!("{prefix}{index}"))));
        }
    });
    let first = subnets(&a, 62);

    let refusal = a.kubectl_with(&["create", "-f", "-"], &node("thief", json!({"podCIDR": first["b3"]})).to_string());
    assert!(refusal.fails(1).contains("overlaps the podCIDR of node b3"));
    let refusal = a.kubectl(&["patch", "node", "a0", "-p", r#"{"spec": {"podCIDR": "10.48.63.0/24"}}"#]);
    assert!(refusal.fails(1).contains("may not change podCIDR"));

    // A deleted node's subnet waits for its return, until no other is left.
    a.kubectl(&["delete", "node", "a1", "a2"]).ok();
    create(&b, ["c0", "c1", "a1"].map(String::from).into_iter());
    let second = subnets(&b, 63);
    assert!(second["a1"] == first["a1"] && !second.values().any(|subnet| *subnet == first["a2"]), "{second:?}");
    create(&a, ["c2", "c3"].map(String::from).into_iter());
    assert!(subnets(&a, 64).values().any(|subnet| *subnet == first["a2"]));

    let widened = ["server", "--pod-cidr=10.48.0.0/17"];
    team.start_as("b", &widened);
    assert!(subnets(&a, 65).values().any(|subnet| subnet == "10.48.64.0/24"));
}
