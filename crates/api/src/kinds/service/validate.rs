//! Validation of a Service's spec.

use std::collections::BTreeSet;

use proto::core_v1::{ServicePort, ServiceSpec};

use super::{HEADLESS, PORTS_MAX, has_health_check, has_node_ports, is_external, is_external_name, is_load_balancer};
use crate::field::{Error, Errors, Path};
use crate::names;
use crate::validate::meta::labels;
use crate::validate::{self, address, complain, one_of, port_number};

const AFFINITY_SECONDS_MAX: i32 = 86_400;
const ONLY_LOAD_BALANCER: &str = "may only be used when `type` is 'LoadBalancer'";

pub(super) fn spec(spec: &ServiceSpec, old: Option<&ServiceSpec>, errors: &mut Errors) {
    let at = &Path::new("spec");
    one_of(&spec.r#type, &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"], &at.child("type"), errors);
    if spec.ports.is_empty() && spec.cluster_ip != HEADLESS && !is_external_name(spec) {
        errors.push(Error::required(&at.child("ports"), ""));
    }
    if is_external_name(spec) {
        external_name(spec, at, errors);
    } else {
        cluster_ips(spec, at, errors);
        families(spec, at, errors);
    }
    ports(&spec.ports, &at.child("ports"), errors);
    node_ports(spec, &at.child("ports"), errors);
    labels(&spec.selector, &at.child("selector"), errors);
    affinity(spec, at, errors);
    traffic_policies(spec, at, errors);
    load_balancer(spec, old, at, errors);
    // Earlier releases stored the field. Those addresses may stay, and are not routed.
    if spec.external_ips.iter().any(|ip| old.is_none_or(|old| !old.external_ips.contains(ip))) {
        let detail = "is not supported, because it would let a Service intercept traffic to any address; to give an outside \
                      address a name, use a Service without a selector and an EndpointSlice";
        errors.push(Error::forbidden(&at.child("externalIPs"), detail));
    }
}

fn external_name(spec: &ServiceSpec, at: &Path<'_>, errors: &mut Errors) {
    let is_set = [
        ("clusterIPs", !spec.cluster_ips.is_empty()),
        ("ipFamilies", !spec.ip_families.is_empty()),
        ("ipFamilyPolicy", spec.ip_family_policy.is_some()),
    ];
    for (field, _) in is_set.into_iter().filter(|(_, is_set)| *is_set) {
        errors.push(Error::forbidden(&at.child(field), "may not be set for ExternalName services"));
    }
    match spec.external_name.strip_suffix('.').unwrap_or(&spec.external_name) {
        "" => errors.push(Error::required(&at.child("externalName"), "")),
        name => complain(names::dns_subdomain(name), name, &at.child("externalName"), errors),
    }
}

fn cluster_ips(spec: &ServiceSpec, at: &Path<'_>, errors: &mut Errors) {
    let (ips, at) = (&spec.cluster_ips, at.child("clusterIPs"));
    let Some(first) = ips.first() else { return };
    if spec.cluster_ip.is_empty() {
        errors.push(Error::invalid(&at, ips, "must be empty when `clusterIP` is not specified"));
    } else if *first != spec.cluster_ip {
        errors.push(Error::invalid(&at, ips, "first value must match `clusterIP`"));
    }
    if ips.len() > 1 {
        errors.push(Error::invalid(&at, ips, "may only hold one value, because this cluster is single-stack"));
    }
    if first != HEADLESS {
        if address::ip(first, &at.index(0), errors).is_some_and(|ip| ip.is_ipv6()) {
            errors.push(Error::invalid(&at.index(0), ips, "IPv6 is not configured on this cluster"));
        }
    } else if has_node_ports(spec) {
        let detail = format!("may not be set to 'None' for {} services", spec.r#type);
        errors.push(Error::invalid(&at.index(0), first, &detail));
    }
}

fn families(spec: &ServiceSpec, at: &Path<'_>, errors: &mut Errors) {
    let (policy_at, at) = (at.child("ipFamilyPolicy"), at.child("ipFamilies"));
    let policy = spec.ip_family_policy.as_deref().unwrap_or("SingleStack");
    let found = errors.len();
    supported(policy, &["PreferDualStack", "RequireDualStack", "SingleStack"], &policy_at, errors);
    let mut seen = BTreeSet::new();
    for (i, family) in spec.ip_families.iter().enumerate() {
        supported(family, &["IPv4", "IPv6"], &at.index(i), errors);
        if !seen.insert(family) {
            errors.push(Error::duplicate(&at.index(i), family));
        }
    }
    if errors.len() > found {
        return;
    }
    if policy == "SingleStack" && spec.ip_families.len() > 1 {
        let detail = "must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified";
        return errors.push(Error::invalid(&policy_at, policy, detail));
    }
    // Such a Service only publishes addresses that others write, which may be of any family.
    if spec.cluster_ip == HEADLESS && spec.selector.is_empty() {
        return;
    }
    if policy == "RequireDualStack" {
        errors.push(Error::invalid(&policy_at, policy, "this cluster is not configured for dual-stack services"));
    }
    if let Some(i) = spec.ip_families.iter().position(|family| family == "IPv6") {
        errors.push(Error::invalid(&at.index(i), "IPv6", "not configured on this cluster"));
    }
}

/// An optional enumeration, for which an empty value is unsupported instead of missing.
fn supported(value: &str, values: &[&str], at: &Path<'_>, errors: &mut Errors) {
    if !values.contains(&value) {
        errors.push(Error::not_supported(at, value, values));
    }
}

fn ports(ports: &[ServicePort], at: &Path<'_>, errors: &mut Errors) {
    if ports.len() > PORTS_MAX {
        errors.push(Error::too_many(at, ports.len(), PORTS_MAX));
    }
    let (mut names, mut numbers) = (BTreeSet::new(), BTreeSet::new());
    for (i, port) in ports.iter().enumerate() {
        let at = at.index(i);
        let name = at.child("name");
        if !port.name.is_empty() {
            complain(names::dns_label(&port.name), &port.name, &name, errors);
            if !names.insert(&port.name) {
                errors.push(Error::duplicate(&name, &port.name));
            }
        } else if ports.len() > 1 {
            errors.push(Error::required(&name, ""));
        }
        port_number(port.port, &at.child("port"), errors);
        one_of(&port.protocol, &["SCTP", "TCP", "UDP"], &at.child("protocol"), errors);
        validate::port(port.target_port.as_ref(), &at.child("targetPort"), errors);
        address::app_protocol(port.app_protocol.as_deref(), &at, errors);
        if !numbers.insert((&port.protocol, port.port)) {
            errors.push(Error::duplicate(&at, port.port));
        }
    }
}

fn node_ports(spec: &ServiceSpec, at: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (i, port) in spec.ports.iter().enumerate().filter(|(_, port)| port.node_port != 0) {
        let at = at.index(i);
        let at = at.child("nodePort");
        if spec.r#type == "ClusterIP" {
            errors.push(Error::forbidden(&at, "may not be used when `type` is 'ClusterIP'"));
        } else {
            port_number(port.node_port, &at, errors);
        }
        if !seen.insert((&port.protocol, port.node_port)) {
            errors.push(Error::duplicate(&at, port.node_port));
        }
    }
}

fn affinity(spec: &ServiceSpec, at: &Path<'_>, errors: &mut Errors) {
    one_of(&spec.session_affinity, &["ClientIP", "None"], &at.child("sessionAffinity"), errors);
    let seconds = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    if let Some(seconds) = seconds.filter(|seconds| !(1..=AFFINITY_SECONDS_MAX).contains(seconds)) {
        let detail = format!("must be greater than 0 and less than {AFFINITY_SECONDS_MAX}");
        errors.push(Error::invalid(&at.child("sessionAffinityConfig.clientIP.timeoutSeconds"), seconds, &detail));
    }
}

fn traffic_policies(spec: &ServiceSpec, at: &Path<'_>, errors: &mut Errors) {
    let (external, external_at) = (&spec.external_traffic_policy, at.child("externalTrafficPolicy"));
    if is_external(spec) {
        one_of(external, &["Cluster", "Local"], &external_at, errors);
    } else if !external.is_empty() {
        errors.push(Error::invalid(&external_at, external, "may only be set for externally-accessible services"));
    }
    let (port, port_at) = (spec.health_check_node_port, at.child("healthCheckNodePort"));
    if port != 0 && has_health_check(spec) {
        port_number(port, &port_at, errors);
    } else if port != 0 {
        let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        errors.push(Error::invalid(&port_at, port, detail));
    }
    if let Some(internal) = &spec.internal_traffic_policy {
        supported(internal, &["Cluster", "Local"], &at.child("internalTrafficPolicy"), errors);
    }
    if let Some(distribution) = &spec.traffic_distribution {
        let values = ["PreferClose", "PreferSameZone", "PreferSameNode"];
        supported(distribution, &values, &at.child("trafficDistribution"), errors);
    }
}

fn load_balancer(spec: &ServiceSpec, old: Option<&ServiceSpec>, at: &Path<'_>, errors: &mut Errors) {
    // Kubernetes capitalizes this path.
    let (ranges_at, class_at) = (at.child("LoadBalancerSourceRanges"), at.child("loadBalancerClass"));
    for (i, range) in spec.load_balancer_source_ranges.iter().enumerate() {
        if !range.trim().parse::<ipnet::IpNet>().is_ok_and(|range| range == range.trunc()) {
            let detail = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
            errors.push(Error::invalid(&ranges_at.index(i), range, detail));
        }
    }
    let class = &spec.load_balancer_class;
    if is_load_balancer(spec) {
        class.iter().for_each(|class| complain(names::label_key(class), class, &class_at, errors));
        if old.is_some_and(|old| is_load_balancer(old) && old.load_balancer_class != *class) {
            errors.push(Error::invalid(&class_at, class, "may not change once set"));
        }
        return;
    }
    let is_set = [
        (ranges_at, !spec.load_balancer_source_ranges.is_empty()),
        (at.child("allocateLoadBalancerNodePorts"), spec.allocate_load_balancer_node_ports.is_some()),
        (class_at, class.is_some()),
    ];
    for (at, _) in is_set.iter().filter(|(_, is_set)| *is_set) {
        errors.push(Error::forbidden(at, ONLY_LOAD_BALANCER));
    }
}
