//! Warnings about the fields of a Service that have no effect.

use proto::core_v1::ServiceSpec;

use super::{HEADLESS, has_node_ports, is_external_name, is_load_balancer};

pub(super) fn of(spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    if has_node_ports(spec) {
        let (missing, helm) = if is_load_balancer(spec) {
            ("no load balancer is created", ". `helm --wait` times out on this type")
        } else {
            ("no node port is opened", "")
        };
        warnings.push(format!(
            "spec.type: {} acts as ClusterIP, and {missing}; use the type ClusterIP, and `kubectl port-forward` or a \
             hostPort for access from outside the cluster{helm}",
            spec.r#type
        ));
    }
    if !spec.external_ips.is_empty() {
        warnings.push("spec.externalIPs: these addresses are not routed; remove the field".to_owned());
    }
    if spec.cluster_ip == HEADLESS && spec.session_affinity != "None" {
        warnings.push("spec.SessionAffinity is ignored for headless services".to_owned());
    }
    if !is_external_name(spec) && !spec.external_name.is_empty() {
        warnings.push("spec.externalName is ignored when spec.type is not \"ExternalName\"".to_owned());
    }
    if is_external_name(spec) && spec.external_name.parse::<std::net::Ipv4Addr>().is_ok() {
        warnings.push(
            "spec.externalName: must be a DNS name, not an IP address, to work on Kubernetes; for an address, use a \
             Service without a selector and an EndpointSlice"
                .to_owned(),
        );
    }
    if spec.traffic_distribution.is_some() {
        warnings.push(
            "spec.trafficDistribution is stored but ignored; `internalTrafficPolicy: Local` keeps traffic on the node"
                .to_owned(),
        );
    }
    warnings
}
