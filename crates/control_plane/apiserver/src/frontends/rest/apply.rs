//! Server-side apply: a PATCH that says how the object shall be, as far as its sender cares. It creates the object, too.

use api::field::{Error as FieldError, Path};
use api::status::{self, StatusError};
use apiserver_core::auth::Permit;
use apiserver_core::model::managed::{self, Configuration, Writer};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Part, Target};
use axum::response::Response;
use bytes::Bytes;
use proto::json::Document;
use serde_json::{Value, json};

use super::negotiate::Encoding;
use super::patch::MAX_DEPTH;
use super::write::{check_names, told};
use super::{Call, body, query};
use crate::registry::served::Served;

pub const MEDIA_TYPE: &str = "application/apply-patch+yaml";

pub async fn serve(call: Call, served: Served, permit: Permit<'_>, part: Part) -> Result<Response, StatusError> {
    let wanted = call.wanted()?;
    // Fields that don't exist are refused in any case.
    let (options, validation) = query::write_options(&call.query, "PatchOptions")?;
    if options.field_manager.is_empty() {
        let error = FieldError::required(&Path::new("fieldManager"), "is required for apply patch");
        return Err(status::invalid_kind("meta.k8s.io", "PatchOptions", "", &[error]));
    }
    let force = call.query.flag("force");
    let Call { face, ctx, body: sent, .. } = call;
    let sent = body::read(sent).await?;
    let (target, bytes) = (permit.target(), sent.len());
    let (mut content, duplicates) = body::work_on(bytes, || parse(&sent))?;
    let warnings = validation.apply(served.info, duplicates)?;
    require_kind(served, &content)?;
    managed::leave_writable(served.info, part, &mut content);
    let configuration = Configuration { content: &content, force };
    managed::check(served.info, &content).map_err(|problem| untyped(&content, &problem))?;
    let writer =
        Writer { manager: &options.field_manager, applies: true, subresource: part.subresource(), now: ctx.now };
    let merge =
        |old: Option<&AnyObject>| body::work_on(bytes, || merged(served, target, part, old, &configuration, &writer));
    let applied = face.registry.apply(&ctx, permit, part, &merge, &options).await;
    let code = if matches!(applied, Ok((_, true))) { 201 } else { 200 };
    Ok(told(&wanted, served, code, applied.map(|(written, _)| written), warnings))
}

/// The configuration, and the keys that its YAML repeats.
fn parse(sent: &Bytes) -> Result<(Value, Vec<String>), StatusError> {
    let refused = |problem: String| status::bad_request(format!("error decoding patch: {problem}"));
    // JSON is YAML, too; kubectl sends it, and it is read faster as what it is.
    let body::Converted { json, duplicates } = match serde_json::from_slice::<Document>(sent) {
        Ok(_) => body::Converted { json: sent.clone(), duplicates: Vec::new() },
        Err(_) => body::convert(Encoding::Yaml, sent).map_err(refused)?,
    };
    if body::depth(&json) > MAX_DEPTH {
        return Err(refused("exceeded max depth".to_string()));
    }
    match serde_json::from_slice(&json) {
        Ok(Document(value @ Value::Object(_))) => Ok((value, duplicates)),
        Ok(_) => Err(refused("an apply configuration must be an object".to_string())),
        Err(error) => Err(refused(error.to_string())),
    }
}

/// The configuration must say what it is, and nothing of managers.
fn require_kind(served: Served, content: &Value) -> Result<(), StatusError> {
    let text = |name: &str| content[name].as_str().unwrap_or_default();
    let (api_version, kind) = (text("apiVersion"), text("kind"));
    if (api_version, kind) != (&served.info.api_version(), served.info.kind) {
        return Err(status::bad_request(format!("invalid object type: {}", shown(api_version, kind))));
    }
    match content["metadata"]["managedFields"] {
        Value::Null => Ok(()),
        _ => Err(status::bad_request("metadata.managedFields must be nil")),
    }
}

/// `batch/v1, Kind=Job`.
fn shown(api_version: &str, kind: &str) -> String {
    let slash = if api_version.contains('/') { "" } else { "/" };
    format!("{slash}{api_version}, Kind={kind}")
}

/// Kubernetes answers 500 to a configuration that doesn't fit the schema.
fn untyped(content: &Value, problem: &str) -> StatusError {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let (namespace, name) = (text(&content["metadata"]["namespace"]), text(&content["metadata"]["name"]));
    let kind = shown(&text(&content["apiVersion"]), &text(&content["kind"]));
    status::failure(500, "", format!("failed to create typed patch object ({namespace}/{name}; {kind}): {problem}"))
}

fn merged(
    served: Served,
    target: Target<'_>,
    part: Part,
    old: Option<&AnyObject>,
    configuration: &Configuration<'_>,
    writer: &Writer<'_>,
) -> Result<AnyObject, StatusError> {
    let info = served.info;
    let live = old.map_or_else(|| json!({}), |old| managed::writable(info, part, &served.json(old)));
    let known = old.map_or(&[][..], |old| &old.metadata().managed_fields);
    let (merged, managed_fields) = managed::applied(info, (&live, known), configuration, writer)?;
    let decoded = served.decode_json(merged.to_string().as_bytes());
    let mut object = decoded.map_err(|error| untyped(configuration.content, &error.to_string()))?.object;
    check_names(&object, target)?;
    let uid = &object.metadata().uid;
    if old.is_none() && !uid.is_empty() {
        let cause = format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
        return Err(status::conflict(info, target.name, &cause));
    }
    object.metadata_mut().managed_fields = managed_fields;
    Ok(object)
}
