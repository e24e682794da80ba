//! Kueue's visibility API: the Workloads that wait in a queue, in order.
//!
//! The request was authorized by its path. As in Kueue, the permission for a ClusterQueue's `pendingworkloads` is
//! cluster-wide, and shows the names of its Workloads in all namespaces.

use std::collections::HashMap;

use api::kind::Kind;
use api::status::{self, StatusError};
use axum::response::Response;
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};
use serde_json::{Value, json};

use super::path::ResourcePath;
use super::query::Query;
use super::{Call, answer};
use crate::services::queues::{self, Member, Snapshot};

pub const GROUP: &str = "visibility.kueue.x-k8s.io";
pub const VERSIONS: [&str; 2] = ["v1beta2", "v1beta1"];
pub const SUBRESOURCE: &str = "pendingworkloads";
pub const KIND: &str = "PendingWorkloadsSummary";

const LIMIT_DEFAULT: usize = 1000;

pub async fn serve(call: Call, path: ResourcePath) -> Result<Response, StatusError> {
    let is_local = !path.namespace.is_empty();
    let info = if is_local { LocalQueue::INFO } else { ClusterQueue::INFO };
    if !VERSIONS.contains(&path.version.as_str()) || path.resource != info.resource || path.subresource != SUBRESOURCE {
        return Err(status::no_such_resource());
    }
    if call.verb != "get" {
        return Err(status::method_not_allowed());
    }
    let offset = count(&call.query, "offset")?;
    let limit = Some(count(&call.query, "limit")?).filter(|limit| *limit > 0).unwrap_or(LIMIT_DEFAULT);
    let registry = call.face.registry.clone();
    registry.caches.consistent().await?;
    queues::compute(move || {
        let snapshot = Snapshot::take(&registry.caches);
        let cluster_queue = if is_local {
            snapshot.cluster_queue_of(&path.namespace, &path.name)
        } else {
            snapshot.cluster_queues.contains_key(&path.name).then_some(path.name.as_str())
        };
        let cluster_queue = cluster_queue.ok_or_else(|| status::not_found(info, &path.name))?;
        let mut seen: HashMap<(&str, &str), usize> = HashMap::new();
        let positioned = snapshot.waiting(cluster_queue).iter().enumerate().filter_map(|(position, member)| {
            let local = (member.object.namespace(), member.local_queue());
            let before = seen.entry(local).or_default();
            *before += 1;
            (!is_local || local == (&*path.namespace, &*path.name)).then_some((member, position, *before - 1))
        });
        let items: Vec<Value> = positioned.skip(offset).take(limit).map(item).collect();
        let api_version = format!("{GROUP}/{}", path.version);
        Ok(answer::json(200, &json!({"kind": KIND, "apiVersion": api_version, "metadata": {}, "items": items})))
    })
    .await
}

/// A query parameter that is not negative; 0 if it is absent.
fn count(query: &Query, name: &str) -> Result<usize, StatusError> {
    let number = query.number(name)?.unwrap_or(0);
    usize::try_from(number).map_err(|_| status::bad_request(format!("invalid {name} {number}: must not be negative")))
}

fn item((member, in_cluster_queue, in_local_queue): (&Member, usize, usize)) -> Value {
    let object = member.object.decode();
    let (info, meta) = (object.kind(), object.metadata());
    let owner = json!({"apiVersion": info.api_version(), "kind": info.kind, "name": meta.name, "uid": meta.uid});
    json!({
        "metadata": {
            "name": api::workload::name(&info.singular(), &meta.name, &meta.uid),
            "namespace": meta.namespace,
            "creationTimestamp": api::time::opt(&meta.creation_timestamp).map(api::time::rfc3339),
            "ownerReferences": [owner],
        },
        "priority": member.order.priority,
        "localQueueName": member.local_queue(),
        "positionInClusterQueue": in_cluster_queue,
        "positionInLocalQueue": in_local_queue,
    })
}
