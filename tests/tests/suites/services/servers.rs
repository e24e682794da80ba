//! Allocation and the network view on three servers.

use std::collections::BTreeSet;

use client::network_view::NetworkViewStream;
use client::{Client, Config};
use proto::core_v1::Service;
use proto::raftsman_v1::network_view_item::Value as Item;
use proto::raftsman_v1::{NetworkViewItem, NetworkViewUpdate};
use serde_json::{Value, json};
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;

use super::{apply, cluster_ip, endpoints, list, service, wait_for_api_service};

fn typed(name: &str, spec: Value) -> Service {
    proto::json::decode(service(name, spec).to_string().as_bytes()).unwrap().value
}

fn connect(kubeconfig: impl AsRef<std::path::Path>, servers: Vec<String>) -> Client {
    Client::connect(&Config { servers, ..Config::from_kubeconfig(kubeconfig).unwrap() }).unwrap()
}

/// Reads up to the first update that is `wanted`.
async fn until(stream: &mut NetworkViewStream, wanted: impl Fn(&NetworkViewUpdate) -> bool) -> NetworkViewUpdate {
    loop {
        let update = tokio::time::timeout(seconds(60), stream.next()).await.unwrap().unwrap().unwrap();
        if wanted(&update) {
            return update;
        }
    }
}

/// All servers allocate at once until the range of 252 usable addresses is full.
async fn exhaust(members: &Members) {
    let clients =
        [0, 1, 2].map(|index| connect(members.admin(index, "default").kubeconfig(), vec![members.api_url(index)]));
    let rivals = clients
        .iter()
        .enumerate()
        .map(|(n, client)| client.create(typed(&format!("r{n}"), json!({"clusterIP": "10.9.0.2"}))));
    let rivals = futures::future::join_all(rivals).await;
    assert_eq!(rivals.iter().filter(|created| created.is_ok()).count(), 1, "{rivals:?}");
    let fill = async |(index, client): (usize, &Client)| {
        let mut addresses = Vec::new();
        for number in 0..1000 {
            match client.create(typed(&format!("s{index}-{number}"), json!({}))).await {
                Ok(created) => addresses.push(created.spec.unwrap().cluster_ip),
                Err(error) if error.to_string().contains("range is full") => return addresses,
                Err(error) => {
                    assert!(error.is_conflict() || error.to_string().contains("already allocated"), "{error}")
                }
            }
        }
        panic!("the range has no end");
    };
    let addresses = futures::future::join_all(clients.iter().enumerate().map(fill)).await.concat();
    assert_eq!((addresses.len(), addresses.iter().collect::<BTreeSet<_>>().len()), (251, 251));
    let admin = members.admin(0, "default");
    admin.kubectl(&["delete", "services", "--field-selector=spec.clusterIP=10.9.0.2"]).ok();
    apply(&admin, &list([service("db", json!({})), service("peers", json!({"clusterIP": "None"}))])).ok();
    assert_eq!(cluster_ip(&admin, "db"), "10.9.0.2");
}

/// A node that turns the Pod network off stays in the view until its last Pod on that network has ended.
async fn leave_pod_network(admin: &tests::cluster::Client, stream: &mut NetworkViewStream) {
    let set_status =
        |kind, name: &str, status: Value| admin.patch(kind, &format!("{name}/status"), &json!({"status": status}));
    let has_node = |update: &NetworkViewUpdate| update.items.iter().any(|item| item.key == "n1");
    admin.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
    let addresses = json!([{"type": "InternalIP", "address": "192.0.2.9"}]);
    set_status("node", "n1", json!({"declaredFeatures": ["PodNetwork"], "addresses": addresses}));
    until(stream, has_node).await;
    let ip = admin.get("node", "n1")["spec"]["podCIDR"].as_str().unwrap().replace(".0/24", ".7");
    set_status("pod", "bound", json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}]}));
    set_status("node", "n1", json!({"declaredFeatures": null}));
    apply(admin, &endpoints("peers", "192.0.2.2")).ok();
    let next = until(stream, |update| !update.items.is_empty()).await;
    assert!(!has_node(&next), "{next:?}");
    set_status("pod", "bound", json!({"phase": "Succeeded"}));
    assert!(until(stream, has_node).await.items.iter().any(|item| item.key == "n1" && item.removed));
}

async fn follow_view(members: &mut Members) {
    let node = connect(members.pki().join("node-n1.kubeconfig"), (0..3).map(|index| members.api_url(index)).collect());
    assert_eq!(node.network_view("n2").await.err().unwrap().reason(), "Forbidden");
    let mut stream = node.network_view("n1").await.unwrap();
    let snapshot = until(&mut stream, |_| true).await;
    let services = snapshot.items.iter().filter(|item| matches!(item.value, Some(Item::Service(_))));
    assert_eq!((snapshot.snapshot, services.count()), (true, 255));

    let serving = (0..3).find(|index| *members.api_url(*index) == *node.server().url).unwrap();
    let admin = members.admin((serving + 1) % 3, "default");
    apply(&admin, &endpoints("db", "192.0.2.1")).ok();
    let is_backend = |item: &NetworkViewItem| item.key == "default/db/0" && !item.removed;
    let delta = until(&mut stream, |update| update.items.iter().any(is_backend)).await;
    assert_eq!((delta.snapshot, delta.items.len()), (false, 1));

    admin.create(&tests::pod_network::pod("bound", "n1", "true"));
    let revision: i64 = admin.get("pod", "bound")["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
    until(&mut stream, |update| update.revision >= revision).await;

    leave_pod_network(&admin, &mut stream).await;

    members.kill(serving);
    while let Ok(Some(_)) = tokio::time::timeout(seconds(60), stream.next()).await.unwrap() {}
    let subscribe = async {
        loop {
            match node.network_view("n1").await {
                Ok(stream) => return stream,
                Err(_) => tokio::time::sleep(seconds(1)).await,
            }
        }
    };
    let mut stream = tokio::time::timeout(seconds(90), subscribe).await.unwrap();
    let again = until(&mut stream, |_| true).await;
    assert!(again.snapshot && again.revision >= revision && again.items.iter().any(is_backend));

    let resumed = until(&mut node.network_view_after("n1", again.digest).await.unwrap(), |_| true).await;
    assert!(!resumed.snapshot && resumed.revision >= again.revision && !resumed.items.iter().any(is_backend));
}

#[test]
fn three_servers_allocate_each_address_once_and_stream_the_view() {
    let flags = ["--service-cidr", "10.9.0.0/24"].map(str::to_owned).to_vec();
    let mut members = Members::start_with(Setup { flags, nodes: vec!["n1".into()], ..Setup::of(Program::Server) });
    for index in 0..3 {
        wait_for_api_service(&members.admin(index, "default"), "10.9.0.1");
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        exhaust(&members).await;
        follow_view(&mut members).await;
    });
}
