//! Applying one object of a manifest, with the effect of `kubectl apply`.
//!
//! The mechanism is server-side apply. Unlike the PATCH of that name, this takes whatever a create takes: unknown fields,
//! repeated list keys, `generateName`, and the metadata of an exported object.

use api::field::{Error as FieldError, Path, quote};
use api::status;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::managed::{self, Configuration, Writer};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Part, Target, undecodable};
use manifest::Document;
use serde_json::{Value, json};

use super::{FieldValidation, Registry, StatusError, WriteOptions, Written};
use crate::registry::served::Served;

/// Bytes of one object as JSON, as of a REST body. YAML aliases can make it larger than its manifest.
const OBJECT_MAX: usize = 3 << 20;

/// What holds for all objects of a manifest.
#[derive(Clone, Debug)]
pub(crate) struct ApplyOptions {
    /// The namespace that the caller asked for; empty if none.
    pub namespace: String,
    pub write: WriteOptions,
    pub validation: FieldValidation,
    /// Overwrite values that other field managers have set.
    pub force: bool,
}

/// What applying did to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Created,
    Configured,
    Unchanged,
}

/// The result for one object.
pub(crate) struct Applied {
    pub result: Result<(Action, AnyObject), StatusError>,
    pub warnings: Vec<String>,
}

impl Registry {
    /// Creates or updates the object that `document` describes.
    pub(crate) async fn apply_manifest(
        &self,
        ctx: &RequestContext,
        document: Document,
        options: &ApplyOptions,
    ) -> Applied {
        let mut warnings = Vec::new();
        let result = self.try_apply(ctx, document, options, &mut warnings).await.map(|(written, created)| {
            warnings.extend(written.warnings);
            let updated = if written.changed { Action::Configured } else { Action::Unchanged };
            (if created { Action::Created } else { updated }, written.object)
        });
        Applied { result, warnings }
    }

    /// Returns the written object, and whether it is new.
    async fn try_apply(
        &self,
        ctx: &RequestContext,
        document: Document,
        options: &ApplyOptions,
        warnings: &mut Vec<String>,
    ) -> Result<(Written, bool), StatusError> {
        let mut content = document.value;
        let served = self.served(&content)?;
        let (info, name) = (served.info, text(&content["metadata"]["name"]).to_owned());
        let namespace = if info.namespaced { namespace(&content, &options.namespace)? } else { String::new() };
        let target = Target { resource: served.resource, namespace: &namespace, name: &name };
        let permit = self.permit(ctx, if name.is_empty() { "create" } else { "patch" }, target, "")?;
        let json = content.to_string();
        if json.len() > OBJECT_MAX {
            return Err(status::request_entity_too_large(format!("limit is {OBJECT_MAX}")));
        }
        let decoded = served.decode_json(json.as_bytes()).map_err(|error| undecodable(info, &error))?;
        let problems: Vec<String> =
            document.duplicates.iter().map(ToString::to_string).chain(decoded.problems).collect();
        warnings.extend(options.validation.apply(info, problems)?);
        if name.is_empty() {
            return Ok((self.create(ctx, permit, decoded.object, &options.write).await?, true));
        }
        managed::prune(info, &mut content);
        managed::leave_writable(info, Part::Main, &mut content);
        if let Some(metadata) = content["metadata"].as_object_mut() {
            metadata.retain(|field, _| !matches!(field.as_str(), "uid" | "managedFields" | "creationTimestamp"));
        }
        let configuration = Configuration { content: &content, force: options.force };
        let writer = Writer { manager: &options.write.field_manager, applies: true, subresource: "", now: ctx.now };
        let merge = |old: Option<&AnyObject>| merged(served, old, &configuration, &writer);
        self.apply(ctx, permit, Part::Main, &merge, &options.write).await
    }

    fn served(&self, content: &Value) -> Result<Served, StatusError> {
        let (api_version, kind) = (text(&content["apiVersion"]), text(&content["kind"]));
        if let Some((field, _)) = [("apiVersion", api_version), ("kind", kind)].iter().find(|(_, text)| text.is_empty())
        {
            return Err(status::bad_request(FieldError::required(&Path::new(field), "").to_string()));
        }
        if let Some(unsupported) = api::unsupported_kinds::of_manifest(api_version, kind) {
            return Err(status::bad_request(unsupported.explanation()));
        }
        Served::of_kind(self, api_version, kind).ok_or_else(|| {
            let (kind, api_version) = (quote(kind), quote(api_version));
            status::bad_request(format!(
                "kind {kind} in version {api_version} is not served; see `kubectl api-resources`"
            ))
        })
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The namespace of a namespaced object, given the one that the caller `asked` for.
fn namespace(content: &Value, asked: &str) -> Result<String, StatusError> {
    match (text(&content["metadata"]["namespace"]), asked) {
        ("", "") => Ok("default".to_owned()),
        ("", only) | (only, "") => Ok(only.to_owned()),
        (own, asked) if own == asked => Ok(own.to_owned()),
        (own, asked) => Err(status::bad_request(format!(
            "the object's namespace {} does not match the request's namespace {}; omit one of them",
            quote(own),
            quote(asked)
        ))),
    }
}

fn merged(
    served: Served,
    old: Option<&AnyObject>,
    configuration: &Configuration<'_>,
    writer: &Writer<'_>,
) -> Result<AnyObject, StatusError> {
    let info = served.info;
    let live = old.map_or_else(|| json!({}), |old| managed::writable(info, Part::Main, &served.json(old)));
    let known = old.map_or(&[][..], |old| &old.metadata().managed_fields);
    let (merged, managed_fields) = managed::applied(info, (&live, known), configuration, writer)?;
    // An object that has only a name, such as a Namespace, has no field managers. Adding one would count as a change.
    if let Some(old) = old.filter(|_| known.is_empty() && merged == live) {
        return Ok(old.clone_box());
    }
    let decoded = served.decode_json(merged.to_string().as_bytes());
    let mut object = decoded.map_err(|error| undecodable(info, &error))?.object;
    let metadata = object.metadata_mut();
    metadata.managed_fields = managed_fields;
    if old.is_none() {
        metadata.resource_version.clear();
    }
    Ok(object)
}
