//! Services: cluster IPs, Endpoints and EndpointSlices, the network view, and traffic between nodes.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod addresses;
mod endpoints;
mod servers;
mod traffic;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::{eventually, seconds};
use tests::process::Ran;

/// A Service with one port, unless `spec` has its own.
fn service(name: &str, mut spec: Value) -> Value {
    spec.as_object_mut().unwrap().entry("ports").or_insert(json!([{"port": 80}]));
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

/// Endpoints with one address on port 5432.
fn endpoints(name: &str, ip: &str) -> Value {
    let subset = json!({"addresses": [{"ip": ip}], "ports": [{"port": 5432}]});
    json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": name}, "subsets": [subset]})
}

/// An EndpointSlice of the Service `name`, with one address on port 5432.
fn slice(name: &str, ip: &str) -> Value {
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4", "endpoints": [{"addresses": [ip]}], "ports": [{"port": 5432}],
    })
}

fn list(items: impl IntoIterator<Item = Value>) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(items)})
}

fn apply(client: &Client, object: &Value) -> Ran {
    client.kubectl_with(&["apply", "-f", "-"], &object.to_string())
}

fn cluster_ip(client: &Client, name: &str) -> String {
    client.get("service", name)["spec"]["clusterIP"].as_str().unwrap_or_default().to_owned()
}

#[track_caller]
fn wait_for_api_service(client: &Client, address: &str) {
    client.wait_for("service", "kubernetes", seconds(90), |service| service["spec"]["clusterIP"] == address);
}

/// Waits until the Endpoints of the Service `kubernetes` have the server with this URL.
#[track_caller]
fn wait_for_api_endpoint(client: &Client, url: &str) {
    Client::at(client.data(), "default").wait_for("endpoints", "kubernetes", seconds(90), |endpoints| {
        let subset = &endpoints["subsets"][0];
        let ip = subset["addresses"][0]["ip"].as_str().unwrap_or_default();
        url == format!("https://{ip}:{}", subset["ports"][0]["port"])
    });
}

#[track_caller]
fn wait_for<T: PartialEq<E> + std::fmt::Debug, E: std::fmt::Debug>(expected: E, mut read: impl FnMut() -> T) {
    eventually(seconds(90), || match read() {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?} instead of {expected:?}")),
    });
}
