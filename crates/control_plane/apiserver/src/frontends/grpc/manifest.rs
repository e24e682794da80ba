//! `ManifestService/Apply`: manifests as text. Each object gets a result, and any failure becomes the call's status.

use std::sync::Arc;

use api::field::{Error as FieldError, Path};
use api::status::{self, StatusError};
use api::warnings::Defined;
use apiserver_core::model::context::RequestContext;
use futures::StreamExt;
use futures::stream::BoxStream;
use proto::raftsman_v1::manifest_service_server::ManifestService;
use proto::raftsman_v1::{ApplyRequest, ApplyResult};
use serde_json::Value;
use tonic::{Request, Response, Status};

use super::{context, warnings, write_options};
use crate::frontends::grpc_status::{elide, embedded, grpc, invalid_argument};
use crate::registry::{Action, Applied, ApplyOptions, FieldValidation, Registry};

/// Bytes of a manifest, as of a REST body.
const BYTES_MAX: usize = 3 << 20;
/// Objects of a manifest.
const OBJECTS_MAX: usize = 1000;
/// Bytes of a name that is copied from the manifest into a result.
const NAME_MAX: usize = 300;
const DEFAULT_MANAGER: &str = "raftsman-apply";

pub(super) struct Service(pub Arc<Registry>);

#[tonic::async_trait]
impl ManifestService for Service {
    type ApplyStream = BoxStream<'static, Result<ApplyResult, Status>>;

    async fn apply(&self, request: Request<ApplyRequest>) -> Result<Response<Self::ApplyStream>, Status> {
        let caller = context(request.extensions());
        let asked = request.into_inner();
        let options = options(&asked)?;
        let read = threads::blocking(move || read(&asked.manifest)).await;
        let documents = read.map_err(status::internal_error).flatten().map_err(grpc)?;
        // Everything is applied before the response starts, so a client that reads slowly cannot leave the work half done.
        let mut results = Vec::with_capacity(documents.len());
        let defined = defined(&documents, &options.namespace);
        for document in documents {
            let ctx = RequestContext { now: self.0.now(), ..caller.clone() };
            let named = named(&document);
            let mut applied = self.0.apply_manifest(&ctx, document, &options).await;
            defined.filter(&mut applied.warnings);
            let was_created = matches!(applied.result, Ok((Action::Created, _)));
            apiserver_core::auth::audit::end_batch_item(was_created, applied.result.as_ref().err());
            results.push(completed(named, applied));
            // An object that fails early has not waited for anything.
            tokio::task::yield_now().await;
        }
        let failure = failure(&results, options.write.dry_run).map(|error| Err(grpc(error)));
        Ok(Response::new(futures::stream::iter(results.into_iter().map(Ok).chain(failure)).boxed()))
    }
}

fn options(asked: &ApplyRequest) -> Result<ApplyOptions, Status> {
    let validation = match asked.field_validation.as_str() {
        "" | "Warn" => FieldValidation::Warn,
        "Strict" => FieldValidation::Strict,
        "Ignore" => FieldValidation::Ignore,
        other => {
            let supported = ["", "Ignore", "Strict", "Warn"];
            return Err(invalid_argument(FieldError::not_supported(&Path::new("field_validation"), other, &supported)));
        }
    };
    let manager = if asked.field_manager.is_empty() { DEFAULT_MANAGER } else { &asked.field_manager };
    let write = write_options(&asked.dry_run, manager.to_owned())?;
    Ok(ApplyOptions { namespace: asked.namespace.clone(), write, validation, force: !asked.fail_on_conflict })
}

fn read(text: &str) -> Result<Vec<manifest::Document>, StatusError> {
    if text.len() > BYTES_MAX {
        let problem = format!("the manifest is {} bytes, and the limit is {BYTES_MAX}; split it", text.len());
        return Err(status::request_entity_too_large(problem));
    }
    let documents = manifest::read(text.as_bytes()).map_err(|error| {
        status::bad_request(format!("nothing was applied, because the manifest is invalid: {error}"))
    })?;
    match documents.len() {
        0 => Err(status::bad_request("the manifest has no objects; put YAML or JSON text into the field `manifest`")),
        1..=OBJECTS_MAX => Ok(documents),
        count => Err(status::request_entity_too_large(format!(
            "the manifest has {count} objects, and the limit is {OBJECTS_MAX}; split it"
        ))),
    }
}

fn defined(documents: &[manifest::Document], namespace: &str) -> Defined {
    let mut defined = Defined::default();
    for object in documents.iter().map(named) {
        let namespace = [object.namespace.as_str(), namespace].into_iter().find(|name| !name.is_empty());
        defined.insert(&object.kind, namespace.unwrap_or("default"), &object.name);
    }
    defined
}

/// The part of a result that says which object it is about.
fn named(document: &manifest::Document) -> ApplyResult {
    let text = |value: &Value| elide(value.as_str().unwrap_or_default(), NAME_MAX);
    let object = &document.value;
    ApplyResult {
        line: i32::try_from(document.line).unwrap_or(i32::MAX),
        api_version: text(&object["apiVersion"]),
        kind: text(&object["kind"]),
        namespace: text(&object["metadata"]["namespace"]),
        name: text(&object["metadata"]["name"]),
        ..ApplyResult::default()
    }
}

fn completed(named: ApplyResult, applied: Applied) -> ApplyResult {
    let named = ApplyResult { warnings: warnings::bounded(&applied.warnings), ..named };
    let (action, mut object) = match applied.result {
        Ok(done) => done,
        Err(error) => return ApplyResult { action: "failed".to_owned(), error: Some(embedded(error)), ..named },
    };
    let action = match action {
        Action::Created => "created",
        Action::Configured => "configured",
        Action::Unchanged => "unchanged",
    };
    let meta = std::mem::take(object.metadata_mut());
    ApplyResult {
        action: action.to_owned(),
        namespace: meta.namespace,
        name: meta.name,
        uid: meta.uid,
        resource_version: meta.resource_version,
        ..named
    }
}

/// The status of the call if an object failed: the first failure, and how many there were.
fn failure(results: &[ApplyResult], dry_run: bool) -> Option<StatusError> {
    let (first, mut status) = results.iter().find_map(|result| Some((result, result.error.clone()?)))?;
    let failed = results.iter().filter(|result| result.error.is_some()).count();
    let applied = if dry_run { 0 } else { results.len() - failed };
    status.message = format!(
        "{failed} of {} objects failed, {applied} applied; first failure at line {}: {}",
        results.len(),
        first.line,
        status.message
    );
    Some(StatusError::from_status(status))
}
