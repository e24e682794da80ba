//! The backends that a Service should have, from its Pods or from a user's Endpoints.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::indexes;
use api::kinds::service::HEADLESS;
use api::meta::Object;
use api::proto::core_v1::{self, EndpointAddress, EndpointSubset, Endpoints, Service, ServicePort, ServiceSpec};
use api::proto::discovery_v1::{Endpoint, EndpointConditions, EndpointPort};

use crate::cache::pod_address::PodAddress;
use crate::cache::pod_view::PodView;

/// Addresses in an Endpoints object, and in the mirror of one of its subsets.
pub(super) const ADDRESSES_MAX: usize = 1000;

/// Backends by their ports.
pub(super) type Groups = BTreeMap<Vec<Port>, Vec<Endpoint>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    name: String,
    protocol: String,
    number: i32,
    app_protocol: Option<String>,
}

impl Port {
    pub fn in_slice(&self) -> EndpointPort {
        let Port { name, protocol, number, app_protocol } = self.clone();
        EndpointPort { name: Some(name), protocol: Some(protocol), port: Some(number), app_protocol }
    }

    fn in_subset(&self) -> core_v1::EndpointPort {
        let Port { name, protocol, number, app_protocol } = self.clone();
        core_v1::EndpointPort { name, protocol, port: number, app_protocol }
    }
}

/// Whether the Pod is a backend of a Service of its namespace that has this selector.
pub(super) fn selects(selector: &BTreeMap<String, String>, pod: &PodView) -> bool {
    let Some(address) = &pod.address else { return false };
    let label = |key: &str| if key == indexes::INDEX { address.index_label.as_ref() } else { pod.labels.get(key) };
    !selector.is_empty() && selector.iter().all(|(key, value)| label(key) == Some(value))
}

/// `pods` are those that the Service selects.
pub(super) fn of_pods(service: &Service, pods: &[Arc<PodView>]) -> Groups {
    let (spec, mut groups) = (service.spec.clone().unwrap_or_default(), Groups::new());
    for pod in pods {
        let Some(address) = &pod.address else { continue };
        let terminating = pod.deletion.is_some();
        let has_name = !address.hostname.is_empty() && address.subdomain == service.name();
        let endpoint = Endpoint {
            addresses: vec![address.ip.to_string()],
            conditions: Some(EndpointConditions {
                ready: Some(spec.publish_not_ready_addresses || (pod.ready && !terminating)),
                serving: Some(pod.ready),
                terminating: Some(terminating),
            }),
            hostname: has_name.then(|| address.hostname.clone()),
            node_name: Some(pod.node.clone()).filter(|node| !node.is_empty()),
            target_ref: Some(core_v1::ObjectReference { api_version: String::new(), ..pod.reference() }),
            ..Endpoint::default()
        };
        let ports = spec.ports.iter().filter_map(|port| target(port, address)).collect();
        groups.entry(ports).or_default().push(endpoint);
    }
    groups
}

/// `None` if the Pod has no port of the target's name.
fn target(port: &ServicePort, pod: &PodAddress) -> Option<Port> {
    let number = match &port.target_port {
        Some(target) if !target.str_val.is_empty() => {
            pod.ports.iter().find(|(name, protocol, _)| *name == target.str_val && *protocol == port.protocol)?.2
        }
        Some(target) if target.int_val != 0 => target.int_val,
        _ => port.port,
    };
    Some(Port {
        name: port.name.clone(),
        protocol: port.protocol.clone(),
        number,
        app_protocol: port.app_protocol.clone(),
    })
}

/// The IPv4 backends of Endpoints that a user wrote.
pub(super) fn of_endpoints(endpoints: &Endpoints) -> Groups {
    let mut groups = Groups::new();
    for subset in &endpoints.subsets {
        let port = |port: &core_v1::EndpointPort| {
            let core_v1::EndpointPort { name, protocol, port, app_protocol } = port.clone();
            Port { name, protocol, number: port, app_protocol }
        };
        let ready = subset.addresses.iter().map(|address| (address, true));
        let all = ready.chain(subset.not_ready_addresses.iter().map(|address| (address, false)));
        let all = all.filter(|(address, _)| address.ip.parse::<std::net::Ipv4Addr>().is_ok()).take(ADDRESSES_MAX);
        for (address, ready) in all {
            groups.entry(subset.ports.iter().map(port).collect()).or_default().push(Endpoint {
                addresses: vec![address.ip.clone()],
                conditions: Some(EndpointConditions { ready: Some(ready), ..EndpointConditions::default() }),
                hostname: Some(address.hostname.clone()).filter(|hostname| !hostname.is_empty()),
                node_name: address.node_name.clone(),
                target_ref: address.target_ref.clone(),
                ..Endpoint::default()
            });
        }
    }
    groups
}

/// The subsets of a Service's Endpoints, and whether addresses were left out. Ready addresses are kept first.
pub(super) fn subsets(spec: &ServiceSpec, groups: &Groups) -> (Vec<EndpointSubset>, bool) {
    let is_portless = spec.ports.is_empty() && spec.cluster_ip == HEADLESS;
    let groups: Vec<_> = groups.iter().filter(|(ports, _)| is_portless || !ports.is_empty()).collect();
    let mut subsets = vec![EndpointSubset::default(); groups.len()];
    let mut count = 0;
    for ready in [true, false] {
        for (subset, (_, endpoints)) in subsets.iter_mut().zip(&groups) {
            let list = if ready { &mut subset.addresses } else { &mut subset.not_ready_addresses };
            for endpoint in endpoints.iter().filter(|endpoint| listed_as(endpoint) == Some(ready)) {
                count += 1;
                list.extend((count <= ADDRESSES_MAX).then(|| address(endpoint)));
            }
        }
    }
    for (subset, (ports, _)) in subsets.iter_mut().zip(&groups) {
        subset.ports = ports.iter().map(Port::in_subset).collect();
    }
    subsets.retain(|subset| !subset.addresses.is_empty() || !subset.not_ready_addresses.is_empty());
    (subsets, count > ADDRESSES_MAX)
}

/// Whether Endpoints list it as ready. They omit terminating backends.
fn listed_as(endpoint: &Endpoint) -> Option<bool> {
    let conditions = endpoint.conditions?;
    conditions.ready.filter(|ready| *ready || conditions.terminating != Some(true))
}

fn address(endpoint: &Endpoint) -> EndpointAddress {
    EndpointAddress {
        ip: endpoint.addresses.concat(),
        hostname: endpoint.hostname.clone().unwrap_or_default(),
        node_name: endpoint.node_name.clone(),
        target_ref: endpoint.target_ref.clone(),
    }
}
