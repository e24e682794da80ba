//! The allocation of cluster IPs, and the system Services.

use proto::core_v1::Service;
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, RELEASE_0_1};
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::store_client::block_on;

use super::{apply, cluster_ip, service, wait_for_api_endpoint, wait_for_api_service};

#[test]
fn a_cluster_ip_is_unique_immutable_and_released() {
    let client = Cluster::shared("cluster-ips");
    apply(&client, &service("web", json!({}))).ok();
    let address = cluster_ip(&client, "web");
    assert!(address.starts_with("10.47."), "{address}");
    assert!(client.kubectl(&["get", "service", "web"]).ok().contains(&address));
    client.kubectl_with(&["replace", "-f", "-"], &service("web", json!({})).to_string()).ok();
    assert_eq!(cluster_ip(&client, "web"), address);

    let requesting = |name, address: &str| apply(&client, &service(name, json!({"clusterIP": address})));
    for (name, address, problem) in [
        ("web", "None", "may not change once set"),
        ("other", address.as_str(), "provided IP is already allocated"),
        ("other", "10.47.0.10", "provided IP is already allocated"),
        ("other", "192.0.2.1", "The range of valid IPs is 10.47.0.0/16"),
    ] {
        let error = requesting(name, address).fails(1);
        assert!(error.contains(problem), "{error}");
    }

    client
        .kubectl(&["patch", "service", "web", "-p", r#"{"spec":{"type":"ExternalName","externalName":"a.example"}}"#])
        .ok();
    assert_eq!(cluster_ip(&client, "web"), "");
    let dry = service("dry", json!({"clusterIP": address})).to_string();
    client.kubectl_with(&["create", "--dry-run=server", "-f", "-"], &dry).ok();
    requesting("other", &address).ok();
    client.kubectl(&["delete", "service", "other"]).ok();
    requesting("third", &address).ok();

    let rejected = apply(&client, &service("x", json!({"externalIPs": ["192.0.2.1"]}))).fails(1);
    assert!(rejected.contains("spec.externalIPs: Forbidden"), "{rejected}");
    let ports: Vec<_> = (1..=101).map(|port| json!({"name": format!("p{port}"), "port": port})).collect();
    let rejected = apply(&client, &service("x", json!({"ports": ports}))).fails(1);
    assert!(rejected.contains("spec.ports: Too many"), "{rejected}");
    let balancer = apply(&client, &service("balancer", json!({"type": "LoadBalancer"})));
    assert!(balancer.stderr.contains("Warning: spec.type: LoadBalancer acts as ClusterIP"), "{balancer}");
    assert!(cluster_ip(&client, "balancer").starts_with("10.47."));
}

#[test]
fn the_data_of_release_0_1_gets_the_system_services() {
    let cluster = Cluster::start_from(RELEASE_0_1);
    let client = cluster.client();
    wait_for_api_service(&client, "10.47.0.1");
    assert_eq!(client.get("service", "kubernetes")["spec"]["ipFamilyPolicy"], "SingleStack");
    let system = Client::at(&cluster.data(), "kube-system");
    system.wait_for("service", "kube-dns", seconds(90), |dns| dns["spec"]["clusterIP"] == "10.47.0.10");
    assert_eq!(cluster_ip(&Client::at(&cluster.data(), "team"), "workers"), "None");
}

#[test]
fn services_that_release_0_1_stored_get_or_keep_addresses() {
    let members = Members::start_with(Setup { count: 1, ..Setup::of(Program::Server) });
    let client = members.admin(0, "default");
    // That release neither allocated nor checked an address, and wrote no guard keys.
    for (name, address) in [("foreign", Some("192.0.2.1")), ("requested", Some("10.47.0.50")), ("web", None)] {
        let manifest = service(name, json!({"selector": {"a": "b"}})).to_string();
        let defaulted = client.kubectl_with(&["create", "--dry-run=server", "-o=json", "-f", "-"], &manifest).ok();
        let mut stored: Value = serde_json::from_str(&defaulted).unwrap();
        stored["spec"]["clusterIP"] = json!(address.unwrap_or_default());
        stored["spec"]["clusterIPs"] = json!(address.as_slice());
        block_on(async { members.store(0).put_object::<Service>(&stored).await }).unwrap();
    }

    client.wait_for("service", "web", seconds(90), |web| {
        web["spec"]["clusterIP"].as_str().is_some_and(|ip| ip.starts_with("10.47."))
    });
    wait_for_api_service(&client, "10.47.0.1");
    client.wait_for_all("endpointslices", "kubernetes.io/service-name=web", seconds(90), |slices| {
        if slices.len() == 1 { Ok(()) } else { Err(format!("{slices:?}")) }
    });
    let taken = apply(&client, &service("other", json!({"clusterIP": "10.47.0.50"}))).fails(1);
    assert!(taken.contains("already allocated"), "{taken}");
    let kept = client.kubectl(&["label", "service", "foreign", "a=b"]);
    assert!(kept.code == Some(0) && kept.stderr.contains("spec.clusterIP is not routed"), "{kept}");

    client.kubectl(&["delete", "service", "kubernetes"]).ok();
    wait_for_api_service(&client, "10.47.0.1");
    assert_eq!(client.get("service", "kubernetes")["metadata"]["labels"]["provider"], "kubernetes");
    let dns = ["get", "service", "kube-dns", "-n", "kube-system", "-o", "jsonpath={.spec.clusterIP}"];
    assert_eq!(client.kubectl_anywhere(&dns).ok(), "10.47.0.10");
    wait_for_api_endpoint(&client, &members.api_url(0));
    for name in ["kubernetes.default.svc", "10.47.0.1"] {
        client.kubectl(&["--tls-server-name", name, "get", "service", "web"]).ok();
    }
}
