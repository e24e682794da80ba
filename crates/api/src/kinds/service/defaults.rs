//! The defaults of a Service, and what an update inherits from the stored version.

use proto::core_v1::{ServicePort, ServiceSpec};
use proto::intstr::IntOrString;

use super::{HEADLESS, has_health_check, has_node_ports, is_external, is_external_name, is_load_balancer};
use crate::defaults::text;

/// Fills in the type, affinity, policies and ports.
pub(super) fn fill(spec: &mut ServiceSpec) {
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
    if spec.cluster_ips.is_empty() && !spec.cluster_ip.is_empty() {
        spec.cluster_ips.push(spec.cluster_ip.clone());
    }
    families(spec);
    if is_external(spec) {
        text(&mut spec.external_traffic_policy, "Cluster");
    }
    if matches!(spec.r#type.as_str(), "ClusterIP" | "NodePort" | "LoadBalancer") {
        spec.internal_traffic_policy.get_or_insert_with(|| "Cluster".to_string());
    } else if is_external_name(spec) {
        spec.internal_traffic_policy = None;
    }
    if is_load_balancer(spec) {
        spec.allocate_load_balancer_node_ports.get_or_insert(true);
    }
}

/// A Service is IPv4 only, unless it is headless and has no selector.
fn families(spec: &mut ServiceSpec) {
    if is_external_name(spec) {
        return;
    }
    let both = spec.cluster_ip == HEADLESS && spec.selector.is_empty();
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

/// Keeps the cluster IP if the writer omits it, and clears unchanged fields that the new type does not allow.
pub(super) fn carry_over(new: &mut ServiceSpec, old: &ServiceSpec) {
    if is_external_name(new) {
        drop_addresses(new, old);
    } else if !is_external_name(old) {
        keep_addresses(new, old);
    }
    let is_old_node_port = |port: &ServicePort| old.ports.iter().any(|old| old.node_port == port.node_port);
    let same_node_ports = new.ports.iter().all(|port| port.node_port == 0 || is_old_node_port(port));
    if has_node_ports(old) && !has_node_ports(new) && same_node_ports {
        new.ports.iter_mut().for_each(|port| port.node_port = 0);
    }
    if has_health_check(old) && !has_health_check(new) {
        clear_unchanged(&mut new.health_check_node_port, &old.health_check_node_port);
    }
    if is_load_balancer(old) && !is_load_balancer(new) {
        clear_unchanged(&mut new.allocate_load_balancer_node_ports, &old.allocate_load_balancer_node_ports);
        clear_unchanged(&mut new.load_balancer_class, &old.load_balancer_class);
    }
    if is_external(old) && !is_external(new) {
        clear_unchanged(&mut new.external_traffic_policy, &old.external_traffic_policy);
    }
}

fn keep_addresses(new: &mut ServiceSpec, old: &ServiceSpec) {
    if new.cluster_ip.is_empty() {
        new.cluster_ip.clone_from(&old.cluster_ip);
    }
    if new.cluster_ips.is_empty() {
        new.cluster_ips.clone_from(&old.cluster_ips);
    }
    // A client that knows only `clusterIP` changes both fields.
    if new.cluster_ip != old.cluster_ip && new.cluster_ips == old.cluster_ips {
        new.cluster_ips = vec![new.cluster_ip.clone()];
    }
    if new.ip_family_policy.is_none() {
        new.ip_family_policy.clone_from(&old.ip_family_policy);
    }
    if new.ip_family_policy.as_deref() == Some("SingleStack") && new.ip_families == old.ip_families {
        new.ip_families.truncate(1);
    }
}

fn drop_addresses(new: &mut ServiceSpec, old: &ServiceSpec) {
    if is_external_name(old) {
        return;
    }
    clear_unchanged(&mut new.cluster_ip, &old.cluster_ip);
    clear_unchanged(&mut new.cluster_ips, &old.cluster_ips);
    clear_unchanged(&mut new.ip_families, &old.ip_families);
    clear_unchanged(&mut new.ip_family_policy, &old.ip_family_policy);
}

fn clear_unchanged<T: Default + PartialEq>(new: &mut T, old: &T) {
    if new == old {
        *new = T::default();
    }
}
