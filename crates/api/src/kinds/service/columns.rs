//! Services: NAME TYPE CLUSTER-IP EXTERNAL-IP PORT(S) AGE.

use proto::core_v1::{Service, ServicePort, ServiceSpec};
use serde_json::{Value, json};

use crate::columns::{self, AGE, Column, NAME, column, wide};
use crate::meta::Object;
use crate::time::Instant;

pub const COLUMNS: &[Column] = &[
    NAME,
    column("Type", "string", "Type of the Service."),
    column("Cluster-IP", "string", "Cluster IP address of the Service."),
    column("External-IP", "string", "External IP addresses of the Service."),
    column("Port(s)", "string", "Ports of the Service."),
    AGE,
    wide("Selector", "Label selector for the Service's Pods."),
];

pub fn cells(service: &Service, now: Instant) -> Vec<Value> {
    let spec = service.spec.clone().unwrap_or_default();
    let ports: Vec<String> = spec.ports.iter().map(port).collect();
    let address = spec.cluster_ips.first().unwrap_or(&spec.cluster_ip);
    vec![
        columns::name(service.meta()),
        json!(spec.r#type),
        json!(columns::or_none(address)),
        json!(external(&spec)),
        json!(columns::or_none(&ports.join(","))),
        columns::age(service.meta(), now),
        json!(columns::labels(&spec.selector)),
    ]
}

fn external(spec: &ServiceSpec) -> String {
    let named = spec.r#type == "ExternalName";
    match (spec.external_ips.is_empty(), spec.r#type.as_str()) {
        (false, _) => spec.external_ips.join(","),
        (true, "LoadBalancer") => "<pending>".to_string(),
        (true, _) if named => columns::or_none(&spec.external_name).to_string(),
        (true, _) => columns::NONE.to_string(),
    }
}

fn port(port: &ServicePort) -> String {
    match port.node_port {
        0 => format!("{}/{}", port.port, port.protocol),
        node => format!("{}:{node}/{}", port.port, port.protocol),
    }
}
