//! POST, PUT and PATCH of objects.

use api::field::{Error as FieldError, Path};
use api::status::{self, StatusError};
use apiserver_core::auth::Permit;
use apiserver_core::model::managed;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::omissions::{Evidence, Omissions};
use apiserver_core::model::resource::{Part, Target};
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use parking_lot::Mutex;
use proto::json::Document;
use serde_json::Value;

use super::answer::{self, Wanted};
use super::negotiate::Encoding;
use super::patch::{MAX_DEPTH, PatchError, PatchType};
use super::{Call, apply, body};
use crate::frontends::rest_status::error_response;
use crate::registry::served::Served;
use crate::registry::{FieldValidation, Written};

pub async fn create(call: Call, served: Served, permit: Permit<'_>) -> Result<Response, StatusError> {
    let wanted = call.wanted()?;
    let (options, validation) = call.write_options("CreateOptions")?;
    let encoding = body::encoding(call.header(CONTENT_TYPE))?;
    let Call { face, ctx, body: sent, .. } = call;
    let sent = body::read(sent).await?;
    let decoded = body::work_on(sent.len(), || body::decode(served, encoding, &sent, validation))?;
    let written = face.registry.create(&ctx, permit, decoded.object, &options).await;
    Ok(told(&wanted, served, 201, written, decoded.warnings))
}

/// What became of a write. The decoder's warnings go along with a refusal, too.
pub fn told(
    wanted: &Wanted,
    served: Served,
    code: u16,
    written: Result<Written, StatusError>,
    mut warnings: Vec<String>,
) -> Response {
    let response = match written {
        Ok(written) => {
            warnings.extend(written.warnings);
            answer::object(wanted, served, code, &written.object)
        }
        Err(error) => error_response(&error),
    };
    answer::with_warnings(response, &warnings)
}

pub async fn update(call: Call, served: Served, permit: Permit<'_>, part: Part) -> Result<Response, StatusError> {
    let wanted = call.wanted()?;
    let (options, validation) = call.write_options("UpdateOptions")?;
    let encoding = body::encoding(call.header(CONTENT_TYPE))?;
    let Call { face, ctx, body: sent, .. } = call;
    let sent = body::read(sent).await?;
    let decoded = body::work_on(sent.len(), || body::decode(served, encoding, &sent, validation))?;
    let object = decoded.object;
    check_names(&object, permit.target())?;
    let document =
        if encoding == Encoding::Protobuf { None } else { body::work_on(sent.len(), || document(encoding, &sent)) };
    let omissions = Omissions::new(Evidence::Document(document.unwrap_or_default()));
    // An object with a UID is one that has been deleted since it was read.
    let may_create = served.info.create_on_update && part == Part::Main && object.metadata().uid.is_empty();
    let (code, written) = loop {
        let modify = |old: &AnyObject| {
            body::work_on(sent.len(), || omissions.restore(served.resource, part, old, object.clone_box()))
        };
        match face.registry.update(&ctx, permit, part, Box::new(modify), &options).await {
            Err(error) if may_create && error.is_not_found() && face.registry.cached(permit.target()).is_none() => {}
            updated => break (200, updated),
        }
        let permit = face.registry.authorizer.permit_create(&ctx.identity, &permit)?;
        let mut new = object.clone_box();
        new.metadata_mut().resource_version.clear();
        match face.registry.create(&ctx, permit, new, &options).await {
            // Somebody was faster.
            Err(error) if error.is_already_exists() => {}
            created => break (201, created),
        }
    };
    Ok(told(&wanted, served, code, written, [decoded.warnings, omissions.warnings()].concat()))
}

/// The body as it was written, with the nulls and empty lists that decoding drops.
fn document(encoding: Encoding, sent: &Bytes) -> Option<Value> {
    serde_json::from_slice(&body::to_json(encoding, sent).ok()?).ok().map(|Document(value)| value)
}

/// Name and namespace in the body must be those of the path.
pub fn check_names(object: &AnyObject, target: Target<'_>) -> Result<(), StatusError> {
    let metadata = object.metadata();
    if metadata.name.is_empty() {
        return Err(status::bad_request(format!(
            "the name of the object ({} based on URL) was undeterminable: name must be provided",
            target.name
        )));
    }
    if metadata.name != target.name {
        return Err(status::bad_request(format!(
            "the name of the object ({}) does not match the name on the URL ({})",
            metadata.name, target.name
        )));
    }
    if !metadata.namespace.is_empty() && metadata.namespace != target.namespace {
        return Err(status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}

/// A patch that names another uid was meant for an object that is gone. Controllers tell that by this answer.
fn check_uid(new: &AnyObject, current: &AnyObject, served: Served) -> Result<(), StatusError> {
    let (uid, current) = (&new.metadata().uid, current.metadata());
    if uid.is_empty() || *uid == current.uid {
        return Ok(());
    }
    let error = FieldError::invalid(&Path::new("metadata.uid"), uid, "field is immutable");
    Err(status::invalid(served.info, &current.name, &[error]))
}

pub async fn patch(call: Call, served: Served, permit: Permit<'_>, part: Part) -> Result<Response, StatusError> {
    let media_type = call.header(CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
    if media_type == apply::MEDIA_TYPE {
        return apply::serve(call, served, permit, part).await;
    }
    let patch_type = PatchType::from_media_type(media_type).ok_or_else(status::unknown_patch_type)?;
    let wanted = call.wanted()?;
    let (options, validation) = call.write_options("PatchOptions")?;
    if call.query.has("force") {
        let error = FieldError::forbidden(&Path::new("force"), "may not be specified for non-apply patch");
        return Err(status::invalid_kind("meta.k8s.io", "PatchOptions", "", &[error]));
    }
    let Call { face, ctx, body: sent, .. } = call;
    let sent = body::read(sent).await?;
    let patch = body::work_on(sent.len(), || parse(&sent))?;
    let warnings = Mutex::new(Vec::new());
    let omissions = Omissions::new(match patch_type {
        PatchType::Json => Evidence::JsonPatch(patch.clone()),
        PatchType::Merge => Evidence::Document(patch.clone()),
        PatchType::Strategic => Evidence::Complete,
    });
    let modify = |current: &AnyObject| {
        let patched = || patched(served, patch_type, current, &patch, validation);
        let (object, minded) = body::work_on(sent.len(), patched)?;
        *warnings.lock() = minded;
        check_names(&object, permit.target())?;
        check_uid(&object, current, served)?;
        body::work_on(sent.len(), || omissions.restore(served.resource, part, current, object))
    };
    let written = face.registry.update(&ctx, permit, part, Box::new(modify), &options).await;
    Ok(told(&wanted, served, 200, written, [warnings.into_inner(), omissions.warnings()].concat()))
}

pub fn parse(sent: &Bytes) -> Result<Value, StatusError> {
    let refused = |problem: String| status::bad_request(format!("error decoding patch: {problem}"));
    let json = body::to_json(Encoding::Json, sent).map_err(refused)?;
    if body::depth(&json) > MAX_DEPTH {
        return Err(refused("exceeded max depth".to_string()));
    }
    let document: Result<Document, _> = serde_json::from_slice(&json);
    document.map(|document| document.0).map_err(|error| refused(error.to_string()))
}

/// The object that `patch` makes of `current`, and the fields that a strict decoder minds.
pub fn patched(
    served: Served,
    patch_type: PatchType,
    current: &AnyObject,
    patch: &Value,
    validation: FieldValidation,
) -> Result<(AnyObject, Vec<String>), StatusError> {
    let Document(before) = serde_json::from_slice(&served.json(current)).map_err(status::internal_error)?;
    let message = managed::message(served.info).map_or("", |message| message.name);
    let after = patch_type.apply(before, patch, message).map_err(refusal)?;
    let invalid = |problem: String| {
        // The patch is shown, not the object: who may change that one may not always read it.
        let shown: String = patch.to_string().chars().take(200).collect();
        let error = FieldError::invalid(&Path::new("patch"), shown.as_str(), &problem);
        status::invalid_kind("", "", "", &[error])
    };
    let decoded = served.decode_json(after.to_string().as_bytes()).map_err(|error| invalid(error.to_string()))?;
    body::check_kind(served.info, &decoded.api_version, &decoded.kind)?;
    let minded = decoded.problems;
    match validation {
        FieldValidation::Ignore => Ok((decoded.object, Vec::new())),
        FieldValidation::Strict if !minded.is_empty() => {
            Err(invalid(format!("strict decoding error: {}", minded.join(", "))))
        }
        _ => Ok((decoded.object, minded)),
    }
}

fn refusal(error: PatchError) -> StatusError {
    match error {
        PatchError::BadRequest(text) => status::bad_request(text),
        PatchError::TooLarge(text) => status::request_entity_too_large(text),
        PatchError::Unprocessable(text) => {
            let mut refused =
                status::failure(422, "Invalid", "the server rejected our request due to an error in our request")
                    .into_status();
            refused.details = Some(proto::meta_v1::StatusDetails {
                causes: vec![proto::meta_v1::StatusCause {
                    reason: "UnexpectedServerResponse".to_string(),
                    message: text,
                    field: String::new(),
                }],
                ..Default::default()
            });
            refused.into()
        }
        PatchError::Internal(text) => status::failure(500, "InternalError", text),
    }
}
