//! Services. Nothing here routes to them. A headless one gives its Pods names.

mod columns;
mod validate;

use proto::core_v1::{Service, ServiceList, ServicePort, ServiceSpec};
use proto::intstr::IntOrString;
use serde_json::Value;

use crate::defaults::text;
use crate::field::{Errors, Path};
use crate::kind::{DeleteResponse, Kind, KindInfo, Objects, Right};
use crate::time::Instant;
use crate::validate::Name;

impl Kind for Service {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "Service",
        resource: "services",
        short_names: &["svc"],
        categories: &["all"],
        status: true,
        fields: &["spec.clusterIP", "spec.type"],
        columns: columns::COLUMNS,
        agents: &[Right { subresource: "", verbs: &["get", "list", "watch"], objects: Objects::All }],
        delete_response: DeleteResponse::Stored,
        create_on_update: true,
        ..KindInfo::CORE
    };
    type List = ServiceList;
    const NAMES: Name = Name::Label;

    fn set_defaults(&mut self) {
        spec(self.spec.get_or_insert_default());
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        self.status = Some(Default::default());
    }

    /// An address stays where a writer does not repeat it.
    fn prepare_update(&mut self, old: &Self) {
        self.status = old.status.clone();
        let Some(was) = &old.spec else { return };
        let spec = self.spec.get_or_insert_default();
        let addressed = was.r#type != "ExternalName" && spec.r#type != "ExternalName";
        if addressed && spec.cluster_ip.is_empty() && spec.cluster_ips.is_empty() {
            spec.cluster_ip = was.cluster_ip.clone();
            spec.cluster_ips = was.cluster_ips.clone();
        }
    }

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        validate::spec(&self.spec.clone().unwrap_or_default(), &Path::new("spec"), errors);
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec = old.spec.clone();
    }

    fn field(&self, name: &str) -> String {
        let spec = self.spec.as_ref();
        let value = spec.map(|spec| if name == "spec.type" { &spec.r#type } else { &spec.cluster_ip });
        value.cloned().unwrap_or_default()
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        columns::cells(self, now)
    }
}

/// Type, affinity, policies and ports.
fn spec(spec: &mut ServiceSpec) {
    text(&mut spec.session_affinity, "None");
    text(&mut spec.r#type, "ClusterIP");
    match spec.session_affinity.as_str() {
        "None" => spec.session_affinity_config = None,
        "ClientIP" => {
            let config = spec.session_affinity_config.get_or_insert_default();
            config.client_ip.get_or_insert_default().timeout_seconds.get_or_insert(10_800);
        }
        _ => {}
    }
    spec.ports.iter_mut().for_each(port);
    if spec.cluster_ips.is_empty() && !spec.cluster_ip.is_empty() && spec.r#type != "ExternalName" {
        spec.cluster_ips.push(spec.cluster_ip.clone());
    }
    families(spec);
    let external = matches!(spec.r#type.as_str(), "NodePort" | "LoadBalancer")
        || (spec.r#type == "ClusterIP" && !spec.external_ips.is_empty());
    if external {
        text(&mut spec.external_traffic_policy, "Cluster");
    }
    if matches!(spec.r#type.as_str(), "ClusterIP" | "NodePort" | "LoadBalancer") {
        spec.internal_traffic_policy.get_or_insert_with(|| "Cluster".to_string());
    }
    if spec.r#type == "LoadBalancer" {
        spec.allocate_load_balancer_node_ports.get_or_insert(true);
    }
}

/// Which families of addresses a Service has: one, or both where it is a name for addresses that others write.
fn families(spec: &mut ServiceSpec) {
    if spec.r#type == "ExternalName" {
        return;
    }
    let both = spec.cluster_ip == "None" && spec.selector.is_empty();
    let policy = if both { "RequireDualStack" } else { "SingleStack" };
    let policy = spec.ip_family_policy.get_or_insert_with(|| policy.to_string()).clone();
    if spec.ip_families.is_empty() {
        spec.ip_families.push("IPv4".to_string());
    }
    if both && policy != "SingleStack" && spec.ip_families.len() == 1 {
        let other = if spec.ip_families[0] == "IPv4" { "IPv6" } else { "IPv4" };
        spec.ip_families.push(other.to_string());
    }
}

fn port(port: &mut ServicePort) {
    text(&mut port.protocol, "TCP");
    let unset = match &port.target_port {
        None => true,
        Some(target) => target.r#type == 0 && target.int_val == 0 || target.r#type == 1 && target.str_val.is_empty(),
    };
    if unset {
        port.target_port = Some(IntOrString { r#type: 0, int_val: port.port, str_val: String::new() });
    }
}
