//! Converts Nodes, Services and their backends to items of the view.

use std::net::Ipv4Addr;

use api::condition;
use api::kinds::endpoint_slice::{BY_MIRRORING, MANAGED_BY, SERVICE_NAME};
use api::kinds::service::{PORTS_MAX, is_external_name};
use api::meta::Object;
use proto::core_v1::{EndpointAddress, EndpointSubset, Node, ServiceSpec};
use proto::discovery_v1::{Endpoint, EndpointPort, EndpointSlice};
use proto::raftsman_v1::{NetworkViewBackend, NetworkViewBackends, NetworkViewNode, NetworkViewPort, ServiceView};

/// `None` for a node without a Pod range or an IPv4 address.
pub(super) fn node(node: &Node) -> Option<NetworkViewNode> {
    let pod_cidr = api::network::pod_cidr(node)?.to_string();
    let mut addresses = node.status.as_ref()?.addresses.iter().filter(|address| address.r#type == "InternalIP");
    let address = addresses.find_map(|address| address.address.parse::<Ipv4Addr>().ok())?;
    let conditions = &node.status.as_ref()?.conditions;
    // An agent has this condition only while it probes, or has a problem.
    let probed = condition::find(conditions, api::network::DEGRADED);
    let is_up = condition::is_true(conditions, "Ready") && condition::is_false(conditions, api::network::UNAVAILABLE);
    let isolated = probed.is_some_and(|probed| probed.reason == api::network::ISOLATED);
    Some(NetworkViewNode {
        address: address.to_string(),
        pod_cidr,
        answers_probes: is_up && probed.is_some(),
        isolated,
    })
}

/// `cluster_ip` replaces the spec's, which may not be routable.
pub(super) fn service(spec: &ServiceSpec, cluster_ip: &str) -> ServiceView {
    let name = if is_external_name(spec) { spec.external_name.trim_end_matches('.') } else { "" };
    let affinity = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    ServiceView {
        cluster_ip: cluster_ip.to_owned(),
        external_name: name.to_owned(),
        ports: spec.ports.iter().filter_map(|one| port(&one.name, &one.protocol, one.port)).take(PORTS_MAX).collect(),
        // Earlier releases did not validate the timeout.
        affinity_seconds: affinity.map_or(0, |seconds| seconds.clamp(1, 86_400).unsigned_abs()),
        node_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
    }
}

/// `None` for a slice that is not routed. The view reads Endpoints instead of their mirrors, which come later: a Job that is
/// applied together with its Service and Endpoints finds them when it starts.
pub(super) fn slice(slice: &EndpointSlice) -> Option<NetworkViewBackends> {
    if slice.address_type != "IPv4" || slice.label(MANAGED_BY) == Some(BY_MIRRORING) {
        return None;
    }
    let port = |one: &EndpointPort| port(one.name.as_deref()?, one.protocol.as_deref()?, one.port?);
    Some(NetworkViewBackends {
        service: slice.label(SERVICE_NAME)?.to_owned(),
        ports: slice.ports.iter().filter_map(port).take(PORTS_MAX).collect(),
        backends: slice.endpoints.iter().filter_map(backend).collect(),
    })
}

pub(super) fn subset(service: &str, subset: &EndpointSubset) -> NetworkViewBackends {
    let backend = |address: &EndpointAddress| {
        Some(NetworkViewBackend {
            address: address.ip.parse::<Ipv4Addr>().ok()?.to_bits(),
            hostname: address.hostname.clone(),
            node: address.node_name.clone().unwrap_or_default(),
            draining: false,
        })
    };
    NetworkViewBackends {
        service: service.to_owned(),
        ports: subset.ports.iter().filter_map(|one| port(&one.name, &one.protocol, one.port)).take(PORTS_MAX).collect(),
        backends: subset.addresses.iter().filter_map(backend).collect(),
    }
}

fn backend(endpoint: &Endpoint) -> Option<NetworkViewBackend> {
    let conditions = endpoint.conditions.unwrap_or_default();
    let draining = conditions.ready == Some(false);
    if draining && (conditions.serving == Some(false) || conditions.terminating != Some(true)) {
        return None;
    }
    Some(NetworkViewBackend {
        address: endpoint.addresses.first()?.parse::<Ipv4Addr>().ok()?.to_bits(),
        hostname: endpoint.hostname.clone().unwrap_or_default(),
        node: endpoint.node_name.clone().unwrap_or_default(),
        draining,
    })
}

/// The port number of an EndpointSlice is not validated.
fn port(name: &str, protocol: &str, number: i32) -> Option<NetworkViewPort> {
    let port = u16::try_from(number).ok().filter(|port| *port > 0)?.into();
    Some(NetworkViewPort { name: name.to_owned(), protocol: protocol.to_owned(), port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ready_node_that_probes_is_probed() {
        let answers = |statuses: &[&str]| {
            let conditions = ["Ready", "NetworkUnavailable", "NetworkDegraded"].iter().zip(statuses);
            let conditions: Vec<_> =
                conditions.map(|(kind, status)| serde_json::json!({"type": kind, "status": status})).collect();
            let status = serde_json::json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}], "conditions": conditions});
            let object = serde_json::json!({"spec": {"podCIDR": "10.48.0.0/24"}, "status": status}).to_string();
            node(&proto::json::decode::<Node>(object.as_bytes()).unwrap().value).unwrap().answers_probes
        };
        assert!(answers(&["True", "False", "False"]) && answers(&["True", "False", "True"]));
        assert!(!answers(&["True", "False"]), "not probing");
        assert!(!answers(&["True"]), "simulated");
        assert!(!answers(&["Unknown", "False", "False"]) && !answers(&["True", "True", "True"]));
    }
}
