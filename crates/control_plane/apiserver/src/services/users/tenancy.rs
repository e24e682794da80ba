//! Finds where the cluster does not separate tenants, for `raftsman status` and `raftsman user add`.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::advice::Command;
use api::kind::Kind;
use api::node_features::is_host_root;
use api::pod_security::{ENFORCE, Level, Policy};
use api::status::{self, StatusError};
use apiserver_core::storage::cache::CachedObject;
use proto::core_v1::{Namespace, Node};
use proto::rbac_v1::{ClusterRoleBinding, RoleBinding};

use crate::registry::Registry;

/// How many names a warning lists.
const NAMES_MAX: usize = 5;

/// The warnings for one namespace, or with an empty name for all that have tenants. They come from the cache, so they
/// need no quorum.
///
/// # Errors
/// 503 while the cache has not been filled.
pub(crate) fn tenancy_warnings(registry: &Registry, namespace: &str) -> Result<Vec<String>, StatusError> {
    if !registry.caches.ready() {
        return Err(status::service_unavailable("the API server has not yet read the cluster's state from the store"));
    }
    let (bindings, namespaces, nodes) =
        (all::<RoleBinding>(registry), all::<Namespace>(registry), all::<Node>(registry));
    let tenants: BTreeSet<&str> = match namespace {
        "" if all::<ClusterRoleBinding>(registry).iter().any(|binding| lets_tenants_run_jobs(binding)) => {
            namespaces.iter().map(|namespace| namespace.name()).collect()
        }
        "" => bindings.iter().map(|binding| binding.namespace()).collect(),
        namespace => BTreeSet::from([namespace]),
    };
    let enforces = |namespace: &CachedObject| Policy::of(&namespace.labels()).0.enforce.level >= Level::Baseline;
    let open = namespaces.iter().filter(|namespace| tenants.contains(namespace.name()) && !enforces(namespace));
    let open: Vec<&str> = open.map(|namespace| namespace.name()).collect();
    let exposed: Vec<&str> = nodes.iter().filter(|node| runs_host_root(node)).map(|node| node.name()).collect();

    let mut warnings = Vec::new();
    if !open.is_empty() {
        let (subject, verb) = (named("namespace", &open), if open.len() == 1 { "does" } else { "do" });
        let name = if let [name] = open[..] { name } else { "NAME" };
        let label = Command::new("kubectl label --overwrite namespace").arg(name).arg(format!("{ENFORCE}=baseline"));
        warnings.push(format!(
            "{subject} {verb} not enforce Pod Security baseline, so anyone who can create Jobs there can become root on every \
             node; run {label}"
        ));
    }
    if !exposed.is_empty() {
        warnings.push(format!(
            "Pod Security baseline does not separate tenants on {}: with --image-root '*=/', Pods can read the node's files, \
             including its credentials",
            named("node", &exposed)
        ));
    }
    let is_on = apiserver_core::storage::network::settings(&registry.caches).pod_network;
    let on_host: Vec<&str> =
        nodes.iter().filter(|node| uses_host_network(node, is_on)).map(|node| node.name()).collect();
    let uses_host_network = if nodes.is_empty() { !is_on } else { !on_host.is_empty() };
    let has_tenants =
        !tenants.is_empty() || !exposed.is_empty() || namespaces.iter().any(|namespace| enforces(namespace));
    if uses_host_network && has_tenants {
        let advice = match is_on {
            true => format!("on {}, run a current agent as root, with the Pod network on", named("node", &on_host)),
            false => "start a server with --pod-network".to_owned(),
        };
        warnings.push(format!(
            "Pod Security baseline does not separate tenants on the host network: Pods can reach each other's ports and the \
             services on their node's loopback interface; {advice}"
        ));
    }
    Ok(warnings)
}

fn all<K: Kind>(registry: &Registry) -> Vec<Arc<CachedObject>> {
    let resource = registry.resource(K::INFO.group, K::INFO.version, K::INFO.resource).expect("every kind is served");
    registry.caches.kind(resource).view("", 0).objects
}

fn lets_tenants_run_jobs(binding: &CachedObject) -> bool {
    let role = binding.decode().downcast::<ClusterRoleBinding>().and_then(|binding| binding.role_ref);
    role.is_some_and(|role| role.name == "edit" || role.name == "admin")
}

fn runs_host_root(node: &CachedObject) -> bool {
    let status = node.decode().downcast::<Node>().and_then(|node| node.status);
    status.is_some_and(|status| status.images.iter().any(is_host_root))
}

/// A simulated node has no network, so it stands for the cluster's default, `is_on`.
fn uses_host_network(node: &CachedObject, is_on: bool) -> bool {
    let Some(node) = node.decode().downcast::<Node>() else { return true };
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    let is_simulated = info.is_some_and(|info| info.container_runtime_version.starts_with("simulated"));
    if is_simulated { !is_on } else { !api::network::has_pod_network(&node) }
}

/// `node a`, or `nodes a, b, c, d, e and 3 more`.
fn named(noun: &str, names: &[&str]) -> String {
    let (shown, rest) = names.split_at(names.len().min(NAMES_MAX));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    format!("{noun}{} {}{more}", if names.len() == 1 { "" } else { "s" }, shown.join(", "))
}
