//! `metrics.k8s.io`: what Pods and nodes use now, for `kubectl top`. Nothing of it is stored; the nodes' agents measure it when
//! somebody asks.

use std::collections::HashMap;

use api::meta::Object;
use api::quantity::Quantity;
use api::status::{self, StatusError, Subject};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::Target;
use axum::response::Response;
use http::Method;
use proto::core_v1::{Node, Pod};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::NodeUsage;
use serde_json::{Value, json};

use super::path::ResourcePath;
use super::{Call, answer, query};
use crate::registry::{Freshness, ListOptions};

pub const GROUP: &str = "metrics.k8s.io";
pub const VERSION: &str = "v1beta1";

/// Authorized in [`GROUP`], as with Kubernetes' metrics-server.
pub async fn serve(call: Call, path: &ResourcePath) -> Result<Response, StatusError> {
    let registry = call.registry();
    let is_known = path.version == VERSION && matches!(path.resource.as_str(), "pods" | "nodes");
    let stored = registry.resource("", "v1", &path.resource).filter(|_| is_known && path.subresource.is_empty());
    let resource = stored.ok_or_else(status::no_such_resource)?;
    if call.method != Method::GET || call.verb == "watch" {
        return Err(status::method_not_allowed());
    }
    let misplaced = resource.info.namespaced == path.namespace.is_empty();
    if misplaced && (!resource.info.namespaced || !path.name.is_empty()) {
        return Err(status::no_such_resource());
    }
    let name = if path.name.is_empty() { &call.selected } else { &path.name };
    let permit = call.permit_in(GROUP, Target { resource, namespace: &path.namespace, name })?;
    let objects: Vec<AnyObject> = if path.name.is_empty() {
        let options = query::list_options(&call.query, resource.info)?;
        let options = ListOptions { limit: 0, continue_token: String::new(), ..options };
        let listed = registry.list(&call.ctx, permit, &options).await?;
        listed.items.iter().map(|object| object.decode()).collect()
    } else {
        vec![registry.get(&call.ctx, permit, Freshness::Any).await?.decode()]
    };
    let pods: Vec<&Pod> = objects.iter().filter_map(|object| object.downcast_ref()).filter(runs).collect();
    let nodes: Vec<&Node> = objects.iter().filter_map(|object| object.downcast_ref()).collect();
    let names = pods.iter().map(|pod| node_of(pod)).chain(nodes.iter().map(|node| node.name()));
    let usage = registry.usage(names.map(str::to_string).collect()).await;
    let now = api::time::rfc3339(call.ctx.now);
    let of_pods = pods.iter().filter_map(|pod| of_pod(pod, &usage, &now));
    let mut items: Vec<Value> = of_pods.chain(nodes.iter().filter_map(|node| of_node(node, &usage, &now))).collect();
    let kind = if path.resource == "pods" { "PodMetrics" } else { "NodeMetrics" };
    if path.name.is_empty() {
        let list = json!({"kind": format!("{kind}List"), "apiVersion": api_version(), "metadata": {}, "items": items});
        return Ok(answer::json(200, &list));
    }
    match items.pop() {
        Some(item) => Ok(answer::json(200, &item)),
        None => {
            let full = format!("{}/{}", path.namespace, path.name);
            let subject = Subject { group: GROUP, resource: &kind.to_lowercase() };
            Err(status::not_found(subject, full.trim_start_matches('/')))
        }
    }
}

fn api_version() -> String {
    format!("{GROUP}/{VERSION}")
}

fn runs(pod: &&Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase == "Running")
}

fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().map_or("", |spec| &spec.node_name)
}

fn of_pod(pod: &Pod, usage: &HashMap<String, NodeUsage>, now: &str) -> Option<Value> {
    let node = usage.get(node_of(pod))?;
    let own = node.containers.iter().filter(|container| container.pod_uid == pod.uid());
    let containers: Vec<Value> =
        own.map(|own| json!({"name": own.container, "usage": amounts(own.cpu_nanos, own.memory_bytes)})).collect();
    let mut value = head("PodMetrics", pod.meta(), node, now);
    value["containers"] = json!(containers);
    (!containers.is_empty()).then_some(value)
}

fn of_node(node: &Node, usage: &HashMap<String, NodeUsage>, now: &str) -> Option<Value> {
    let used = usage.get(node.name())?;
    let mut value = head("NodeMetrics", node.meta(), used, now);
    value["usage"] = amounts(used.cpu_nanos, used.memory_bytes);
    Some(value)
}

fn head(kind: &str, meta: &ObjectMeta, usage: &NodeUsage, now: &str) -> Value {
    let mut metadata = json!({"name": meta.name, "creationTimestamp": now, "labels": meta.labels});
    if !meta.namespace.is_empty() {
        metadata["namespace"] = json!(meta.namespace);
    }
    let window = format!("{}.{:03}s", usage.window_ms / 1000, usage.window_ms % 1000);
    json!({"kind": kind, "apiVersion": api_version(), "metadata": metadata, "timestamp": now, "window": window})
}

fn amounts(cpu_nanos: u64, memory_bytes: u64) -> Value {
    let memory = Quantity::bytes(i64::try_from(memory_bytes).unwrap_or(i64::MAX));
    json!({"cpu": format!("{cpu_nanos}n"), "memory": memory.to_string()})
}
