//! OpenAPI v3, generated from the proto descriptors: an index, and one document for
//! each group version.
//!
//! kubectl asks for it to learn whether PATCH of a kind knows `fieldValidation`
//! (`create`, `apply`, `edit`, `replace`) and for `explain`, which follows `$ref`s
//! from the path's `x-kubernetes-group-version-kind` into `components`.

mod schemas;
mod swagger;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use api::kind::KindInfo;
use api::unsupported_kinds;
use apiserver_core::model::managed;
use schemas::{collect, reference};
use serde_json::{Map, Value, json};
pub use swagger::{V2_CONTENT_TYPE, v2, v2_json};

use super::review::Review;
use super::{apply, discovery};

/// `/openapi/v3`: paths of the documents, each with a hash of its content so that clients may keep it.
pub fn index(kinds: &[&'static KindInfo]) -> Value {
    let mut paths = Map::new();
    for (group, version) in discovery::groups(kinds) {
        let name = document_name(&group, &version);
        let mut hasher = DefaultHasher::new();
        document(kinds, &name).unwrap_or(Value::Null).to_string().hash(&mut hasher);
        let url = format!("/openapi/v3/{name}?hash={:016X}", hasher.finish());
        paths.insert(name, json!({"serverRelativeURL": url}));
    }
    json!({"paths": paths})
}

fn document_name(group: &str, version: &str) -> String {
    match group {
        "" => format!("api/{version}"),
        _ => format!("apis/{group}/{version}"),
    }
}

/// The document `api/v1`, `apis/batch/v1`; `None` for what is not served.
pub fn document(kinds: &[&'static KindInfo], name: &str) -> Option<Value> {
    let (group, version) = discovery::groups(kinds).into_iter().find(|(g, v)| document_name(g, v) == name)?;
    let mut paths = Map::new();
    let mut schemas: BTreeMap<String, Value> = BTreeMap::new();
    for info in kinds.iter().filter(|i| i.group == group && i.version == version) {
        let base = match info.namespaced {
            true => format!("/{name}/namespaces/{{namespace}}/{}", info.resource),
            false => format!("/{name}/{}", info.resource),
        };
        let gvk = json!({"group": info.group, "version": info.version, "kind": info.kind});
        let reference = add_schema(info, &gvk, &mut schemas);
        paths.insert(base.clone(), collection_path(&gvk, &reference));
        paths.insert(format!("{base}/{{name}}"), object_path(&gvk, &reference));
    }
    for review in Review::of_group(&group) {
        let scope = if review.is_namespaced() { "/namespaces/{namespace}" } else { "" };
        let gvk = json!({"group": group, "version": version, "kind": review.kind()});
        let package = group.trim_end_matches(".k8s.io");
        let message = proto::schema::message(&format!("k8s.io.api.{package}.{version}.{}", review.kind()))?;
        let reference = reference(message.name);
        let post = operation("post", &gvk, WRITE, Some(json!({"*/*": {"schema": reference}})), &reference);
        paths.insert(format!("/{name}{scope}/{}", review.resource()), json!({"post": post}));
        collect(message, Some(&gvk), &mut schemas);
    }
    Some(json!({
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": "unversioned"},
        "paths": paths,
        "components": {"schemas": schemas},
    }))
}

/// Adds the schema of a kind, and returns a reference to it.
///
/// An unsupported kind accepts any fields, so that kubectl's validation passes and the server's explanation reaches the user.
fn add_schema(info: &KindInfo, gvk: &Value, schemas: &mut BTreeMap<String, Value>) -> Value {
    if let Some(kind) = unsupported_kinds::find(info.group, info.version, info.resource) {
        let package = info.group.split('.').find(|part| !part.is_empty()).unwrap_or("core");
        let name = format!("io.k8s.api.{package}.{}.{}", info.version, info.kind);
        let schema = json!({
            "description": kind.explanation(),
            "type": "object",
            "x-kubernetes-preserve-unknown-fields": true,
            "x-kubernetes-group-version-kind": [gvk],
        });
        schemas.insert(name.clone(), schema);
        return reference(&name);
    }
    let Some(message) = managed::message(info) else { return json!({}) };
    collect(message, Some(gvk), schemas);
    reference(message.name)
}

fn operation(action: &str, gvk: &Value, parameters: &[&str], body: Option<Value>, answer: &Value) -> Value {
    let parameters: Vec<Value> = parameters
        .iter()
        .map(|name| json!({"name": name, "in": "query", "schema": {"type": "string", "uniqueItems": true}}))
        .collect();
    let content = |schema: &Value| json!({"application/json": {"schema": schema}});
    let mut operation = json!({
        "parameters": parameters,
        "responses": {"200": {"description": "OK", "content": content(answer)}},
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": gvk,
    });
    if let Some(body) = body {
        operation["requestBody"] = json!({"content": body});
    }
    operation
}

const WRITE: &[&str] = &["dryRun", "fieldManager", "fieldValidation"];
const PATCH: &[&str] = &["dryRun", "fieldManager", "fieldValidation", "force"];
const DELETE: &[&str] = &["dryRun", "gracePeriodSeconds", "orphanDependents", "propagationPolicy"];
const LIST: &[&str] = &[
    "allowWatchBookmarks",
    "continue",
    "fieldSelector",
    "labelSelector",
    "limit",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeoutSeconds",
    "watch",
];

fn collection_path(gvk: &Value, reference: &Value) -> Value {
    let body = json!({"*/*": {"schema": reference}});
    json!({
        "get": operation("list", gvk, LIST, None, &json!({"type": "object"})),
        "post": operation("post", gvk, WRITE, Some(body), reference),
    })
}

fn object_path(gvk: &Value, reference: &Value) -> Value {
    let body = json!({"*/*": {"schema": reference}});
    let patch = json!({
        "application/json-patch+json": {"schema": {"type": "array"}},
        "application/merge-patch+json": {"schema": {"type": "object"}},
        "application/strategic-merge-patch+json": {"schema": {"type": "object"}},
        (apply::MEDIA_TYPE): {"schema": {"type": "object"}},
    });
    json!({
        "get": operation("get", gvk, &[], None, reference),
        "put": operation("put", gvk, WRITE, Some(body), reference),
        "patch": operation("patch", gvk, PATCH, Some(patch), reference),
        "delete": operation("delete", gvk, DELETE, None, &json!({"type": "object"})),
    })
}
