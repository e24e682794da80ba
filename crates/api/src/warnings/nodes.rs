//! Warnings for what a Pod spec needs and no node offers.

use std::collections::BTreeSet;

use proto::core_v1::{Node, PodSpec};

use crate::field::{Path, quote};
use crate::meta::Object;
use crate::network;
use crate::node_features::ROOTLESS;
use crate::ports::DeclaredPorts;
use crate::quantity::Quantity;
use crate::why::rootless::RUN_AS_ROOT;

/// Distinct extended resources of one spec that are looked up.
const RESOURCES_MAX: usize = 4;

/// Whether some node fulfils a predicate. It is called only for specs that need something special.
pub type AnyNode<'a> = &'a dyn Fn(&dyn Fn(&Node) -> bool) -> bool;

/// What does not work because no node has the Pod network. `is_parallel`: several Pods with this spec run at once.
pub fn without_pod_network(spec: &PodSpec, at: &Path<'_>, is_parallel: bool, any: AnyNode<'_>) -> Option<String> {
    let mut ports = spec.init_containers.iter().chain(&spec.containers).flat_map(|container| &container.ports);
    let mut sysctls = spec.security_context.iter().flat_map(|context| &context.sysctls);
    let declared = DeclaredPorts::of(spec);
    let problem = if spec.host_network {
        return None;
    } else if spec.required_node_features.iter().any(|feature| feature == network::POD_NETWORK) {
        "Pods stay Pending".to_owned()
    } else if let Some(port) = ports.find(|port| port.host_port != 0 && port.host_port != port.container_port) {
        format!("hostPort {} is not forwarded to containerPort {}", port.host_port, port.container_port)
    } else if let Some((_, port)) = declared.ports.first().filter(|_| declared.is_exclusive || is_parallel) {
        format!("only one Pod on each node can listen on port {port}")
    } else if sysctls.any(|sysctl| sysctl.name.starts_with("net.") || sysctl.name.starts_with("net/")) {
        "the net.* sysctls are ignored".to_owned()
    } else {
        return None;
    };
    (!any(&network::has_pod_network)).then(|| {
        format!(
            "{at}: {problem}, because no node has the Pod network; start `raftsman server` or `raftsman dev` as root \
             with --pod-network"
        )
    })
}

/// What does not work because every node is rootless.
pub fn without_root(spec: &PodSpec, at: &Path<'_>, any: AnyNode<'_>) -> Option<String> {
    let containers = || spec.init_containers.iter().chain(&spec.containers);
    let (user, group) = spec.security_context.as_ref().map_or((None, None), |it| (it.run_as_user, it.run_as_group));
    let mut ids = containers().flat_map(|container| match &container.security_context {
        Some(own) => [own.run_as_user.or(user), own.run_as_group.or(group)],
        None => [user, group],
    });
    let mut limits = containers().flat_map(|it| &it.resources).flat_map(|it| it.limits.keys());
    let problem = if ids.any(|id| id > Some(0)) {
        format!("containers of another user or group than root do not start; {RUN_AS_ROOT}")
    } else if limits.any(|name| name == "cpu" || name == "memory") {
        "CPU and memory limits are not enforced; that needs an agent that runs as root".to_owned()
    } else {
        return None;
    };
    let has_root = |node: &Node| node.status.iter().flat_map(|it| &it.declared_features).all(|it| it != ROOTLESS);
    (!any(&has_root)).then(|| format!("{at}: every node is rootless, so {problem}"))
}

/// The node labels and extended resources that no node has, such as those of a cloud's node pools.
pub fn unschedulable(spec: &PodSpec, at: &Path<'_>, any: AnyNode<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    let matches =
        |node: &Node| spec.node_selector.iter().all(|(key, value)| node.meta().labels.get(key) == Some(value));
    if !spec.node_selector.is_empty() && !any(&matches) {
        warnings.push(format!(
            "{at}.nodeSelector: no node has these labels, so Pods stay Pending; remove the selector, or run \
             `kubectl label node NAME KEY=VALUE`"
        ));
    }
    let resources = spec.init_containers.iter().chain(&spec.containers).flat_map(|container| &container.resources);
    let limits = resources.flat_map(|resources| &resources.limits).filter(|(_, amount)| is_positive(&amount.string));
    let names = limits.map(|(name, _)| name).filter(|name| name.contains('/') || name.starts_with("hugepages-"));
    for name in names.collect::<BTreeSet<_>>().into_iter().take(RESOURCES_MAX) {
        let offers = |node: &Node| {
            let amount = node.status.as_ref().and_then(|status| status.allocatable.get(name));
            amount.is_some_and(|amount| is_positive(&amount.string))
        };
        let has_unusable = |node: &Node| {
            crate::devices::unusable(node).any(|device| crate::devices::kind(&device.name) == name.as_str())
        };
        if !any(&offers) {
            let remedy = if !name.contains('/') {
                ""
            } else if any(&has_unusable) {
                ", or regenerate the outdated CDI spec that `raftsman job why` names"
            } else {
                ", or describe the devices in a CDI file on a node"
            };
            warnings.push(format!(
                "{at}: no node offers the resource {}, so Pods stay Pending; remove the request{remedy}",
                quote(name)
            ));
        }
    }
    warnings
}

fn is_positive(amount: &str) -> bool {
    Quantity::parse(amount).is_ok_and(|amount| amount > Quantity::bytes(0))
}
