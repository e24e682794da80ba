//! Objects, scripts and observations that the DNS tests share.

use std::path::Path;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, top};

/// The path of a file in this directory.
pub fn fixture(name: &str) -> String {
    top().join("tests/tests/suites/dns").join(name).display().to_string()
}

/// A shell command that runs `probe.py`.
pub fn probe(args: &str) -> String {
    format!("exec /usr/bin/python3 '{}' {args}", fixture("probe.py"))
}

pub fn service(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

pub fn external_name(name: &str, target: &str) -> Value {
    service(name, &json!({"type": "ExternalName", "externalName": target}))
}

/// A Service without a selector, on port 5432.
pub fn database(name: &str) -> Value {
    service(name, &json!({"ports": [{"name": "sql", "port": 5432}]}))
}

pub fn slice(service: &str, port: u16, addresses: &[impl AsRef<str>]) -> Value {
    let endpoints: Vec<_> = addresses.iter().map(|address| json!({"addresses": [address.as_ref()]})).collect();
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": service, "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4", "ports": [{"name": "sql", "port": port}], "endpoints": endpoints,
    })
}

/// Applies the objects in this order.
#[track_caller]
pub fn apply(client: &Client, objects: &[Value]) {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    client.kubectl_with(&["apply", "-f", "-"], &list.to_string()).ok();
}

pub fn exec(client: &Client, pod: &str, script: &str) -> Ran {
    client.kubectl(&["exec", pod, "--", "/bin/sh", "-c", script])
}

/// A shell command that prints a line for each name: its IPv4 addresses by glibc, or `-`.
pub fn glibc(names: &str) -> String {
    format!(
        "for name in {names}; do found=$(getent ahostsv4 $name | cut -d' ' -f1 | sort -u); echo ${{found:--}}; done"
    )
}

#[track_caller]
pub fn wait_for_output(client: &Client, pod: &str, script: &str, expected: &str) {
    eventually(seconds(90), || {
        let ran = exec(client, pod, script);
        if ran.stdout == expected { Ok(()) } else { Err(ran.to_string()) }
    });
}

/// The pids of the DNS processes of the agent with this data directory.
pub fn dns_processes(data_dir: &Path) -> Vec<i32> {
    let expected = format!("raftsman-dns\0{}\0", data_dir.join("agent").display());
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let found = processes
        .filter(|entry| std::fs::read(entry.path().join("cmdline")).is_ok_and(|line| line == expected.as_bytes()));
    found.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}
