//! Services. The API server's admission chain allocates cluster IPs and keeps them immutable.

mod columns;
mod defaults;
mod validate;
mod warnings;

use proto::core_v1::{Service, ServiceList, ServiceSpec};
use serde_json::Value;

use crate::field::Errors;
use crate::kind::{DeleteResponse, Kind, KindInfo, Objects, Right};
use crate::time::Instant;
use crate::validate::Name;

/// The `clusterIP` of a headless Service.
pub const HEADLESS: &str = "None";
/// Ports of a Service. The work of every node grows with their square.
pub const PORTS_MAX: usize = 100;
/// The key of the Service for the API servers.
pub const API_SERVICE: &str = "default/kubernetes";
/// The key of the Service for cluster DNS.
pub const DNS_SERVICE: &str = "kube-system/kube-dns";

/// Whether the Service is an alias for a DNS name, and has neither an address nor backends.
pub fn is_external_name(spec: &ServiceSpec) -> bool {
    spec.r#type == "ExternalName"
}

/// Whether the Service's backends are the Pods that its selector matches.
pub fn selects_pods(spec: &ServiceSpec) -> bool {
    !spec.selector.is_empty() && !is_external_name(spec)
}

/// Whether the Service should have a cluster IP and has none yet.
pub fn lacks_cluster_ip(spec: &ServiceSpec) -> bool {
    let is_ipv4 = spec.ip_families.iter().all(|family| family == "IPv4");
    !is_external_name(spec) && spec.cluster_ip.is_empty() && spec.cluster_ips.is_empty() && is_ipv4
}

fn is_load_balancer(spec: &ServiceSpec) -> bool {
    spec.r#type == "LoadBalancer"
}

fn has_node_ports(spec: &ServiceSpec) -> bool {
    spec.r#type == "NodePort" || is_load_balancer(spec)
}

/// Whether Kubernetes would route traffic from outside the cluster to it.
fn is_external(spec: &ServiceSpec) -> bool {
    has_node_ports(spec) || (matches!(spec.r#type.as_str(), "" | "ClusterIP") && !spec.external_ips.is_empty())
}

fn has_health_check(spec: &ServiceSpec) -> bool {
    is_load_balancer(spec) && spec.external_traffic_policy == "Local"
}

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
        defaults::fill(self.spec.get_or_insert_default());
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        self.status = Some(Default::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status = old.status.clone();
        let spec = self.spec.get_or_insert_default();
        if let Some(old) = &old.spec {
            defaults::carry_over(spec, old);
        }
        if let Some(status) = self.status.as_mut().filter(|_| !is_load_balancer(spec)) {
            status.load_balancer.iter_mut().for_each(|balancer| balancer.ingress.clear());
        }
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        validate::spec(&self.spec.clone().unwrap_or_default(), old.and_then(|old| old.spec.as_ref()), errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        self.spec.as_ref().map(warnings::of).unwrap_or_default()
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
