//! What the endpoints controller keeps of a Pod that can be a backend.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use api::pod_phase::Phase;
use api::proto::core_v1::{PodSpec, PodStatus};
use api::resources::is_sidecar;
use api::{indexes, kinds};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodAddress {
    pub ip: Ipv4Addr,
    pub hostname: String,
    pub subdomain: String,
    /// The name, protocol and number of each named port.
    pub ports: Vec<(String, String, i32)>,
    /// The label that `PodView::labels` leaves out.
    pub index_label: Option<String>,
}

impl PodAddress {
    /// `None` for a Pod without an IPv4 address, and for one that has ended, whose address another Pod may have by now.
    pub fn of(labels: &BTreeMap<String, String>, spec: &PodSpec, status: &PodStatus) -> Option<Box<PodAddress>> {
        if Phase::of(&status.phase).has_ended() {
            return None;
        }
        let ip = kinds::endpoints::backend_address(&status.pod_ip)?;
        let sidecars = spec.init_containers.iter().filter(|container| is_sidecar(container));
        let ports = spec.containers.iter().chain(sidecars).flat_map(|container| &container.ports);
        let named = ports.filter(|port| !port.name.is_empty());
        Some(Box::new(PodAddress {
            ip,
            hostname: spec.hostname.clone(),
            subdomain: spec.subdomain.clone(),
            ports: named.map(|port| (port.name.clone(), port.protocol.clone(), port.container_port)).collect(),
            index_label: labels.get(indexes::INDEX).cloned(),
        }))
    }
}
