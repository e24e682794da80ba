//! One service for every kind: `raftsman.v1.<Kind>Service`.

use std::convert::Infallible;
use std::sync::Arc;

use api::selector::LabelSelector;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::omissions::{Evidence, Omissions};
use apiserver_core::model::resource::{Part, Resource};
use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::response::Response as HttpResponse;
use axum::routing::post;
use bytes::Bytes;
use futures::TryFutureExt;
use prost::Message;
use proto::BytesCodec;
use proto::raftsman_v1 as pb;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

use super::incoming::{checked, schema_version};
use super::messages::{self, WriteRequest};
use super::unbuffered::detach;
use super::{MESSAGE_MAX, OBJECTS_MAX, context, follow, namespace, runs, unknown, warnings, watch};
use crate::frontends::grpc_status::{grpc, invalid_argument};
use crate::registry::{
    DeleteOptions, Deleted, Freshness, ListOptions, Registry, StatusError, WriteOptions, Written, token_warning,
};

/// Bytes of a request's object, as of a REST body.
const OBJECT_MAX: usize = 3 << 20;

/// The routes of all kinds' services.
pub(super) fn router(registry: &Arc<Registry>) -> Router {
    let mut router = Router::new();
    for resource in registry.resources() {
        let path = format!("/raftsman.v1.{}Service/{{method}}", resource.info.kind);
        let registry = registry.clone();
        let handler = move |Path(method): Path<String>, request: axum::extract::Request| {
            serve(registry.clone(), resource, method, request)
        };
        router = router.route(&path, post(handler));
    }
    router
}

async fn serve(
    registry: Arc<Registry>,
    resource: &'static Resource,
    method: String,
    request: axum::extract::Request,
) -> Result<HttpResponse, Infallible> {
    // A list without a limit may be large; what comes in is limited by the registry's own limit on objects.
    let mut server = Grpc::new(BytesCodec).max_decoding_message_size(MESSAGE_MAX).max_encoding_message_size(usize::MAX);
    let response = match (resource.info.kind, method.as_str()) {
        (_, "Watch") => {
            let service =
                tower::service_fn(move |request| watch::objects(registry.clone(), resource, request).map_ok(detach));
            server.server_streaming(service, request).await
        }
        ("Pod", "Peers") => {
            let service =
                tower::service_fn(move |request| watch::peers(registry.clone(), resource, request).map_ok(detach));
            server.server_streaming(service, request).await
        }
        ("Job", "Follow") => {
            let service =
                tower::service_fn(move |request| follow::serve(registry.clone(), resource, request).map_ok(detach));
            server.server_streaming(service, request).await
        }
        _ => {
            let service = tower::service_fn(move |request| {
                let (registry, method) = (registry.clone(), method.clone());
                async move { unary(&registry, resource, &method, request).await }
            });
            server.unary(service, request).await
        }
    };
    Ok(response.map(Body::new))
}

async fn unary(
    registry: &Registry,
    resource: &'static Resource,
    method: &str,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let kind = resource.info.kind;
    match method {
        "Create" => create(registry, resource, request).await,
        "Update" | "UpdateStatus" => update(registry, resource, method, request).await,
        "UpdateEphemeralContainers" if kind == "Pod" => update(registry, resource, method, request).await,
        "Get" => get(registry, resource, request).await.map(Response::new),
        "List" => list(registry, resource, request).await,
        "Delete" => delete(registry, resource, request).await,
        "Retry" | "RetryWith" | "PlanRetry" if kind == "Job" => runs::retry(registry, resource, method, request).await,
        "Run" if kind == "CronJob" => runs::run(registry, resource, request).await,
        "Backfill" if kind == "CronJob" => runs::backfill(registry, resource, request).await,
        "ListBackfills" if kind == "CronJob" => runs::list_backfills(registry, resource, request).await,
        "CancelBackfill" if kind == "CronJob" => runs::cancel_backfill(registry, resource, request).await,
        "Cancel" if kind == "Job" => cancel(registry, resource, request).await,
        "CreateToken" if kind == "ServiceAccount" => create_token(registry, resource, request).await,
        _ => Err(Status::unimplemented(format!("{kind}Service has no method {}", api::meta::cut(method, 100)))),
    }
}

async fn create(
    registry: &Registry,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let Sent { object, options, warnings } = sent(&ctx, resource, request.into_inner())?;
    let namespace = object.metadata().namespace.clone();
    apiserver_core::auth::audit::name(&object.metadata().name);
    let target = namespace::target(resource, &namespace, "");
    let permit = registry.permit(&ctx, "create", target, "").map_err(grpc)?;
    respond(registry.create(&ctx, permit, object, &options).await, warnings)
}

async fn update(
    registry: &Registry,
    resource: &'static Resource,
    method: &str,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let omissions = Omissions::new(Evidence::Schema(schema_version(&ctx.identity, request.metadata())?));
    let Sent { object, options, warnings } = sent(&ctx, resource, request.into_inner())?;
    let target = namespace::target(resource, &object.metadata().namespace, &object.metadata().name);
    let part = match method {
        "Update" => Part::Main,
        "UpdateStatus" => Part::Status,
        _ => Part::EphemeralContainers,
    };
    let permit = registry.permit(&ctx, "update", target, part.authorized_as(resource)).map_err(grpc)?;
    let modify = |old: &AnyObject| omissions.restore(resource, part, old, object.clone_box());
    let written = registry.update(&ctx, permit, part, Box::new(modify), &options).await;
    respond(written, [warnings, omissions.warnings()].concat())
}

/// The response to a write. As over REST, the decoder's warnings also accompany an error.
fn respond(written: Result<Written, StatusError>, mut warnings: Vec<String>) -> Result<Response<Bytes>, Status> {
    let message = written.map_err(grpc).map(|written| {
        warnings.extend(written.warnings);
        Bytes::from(written.object.encode())
    });
    warnings::attach(message, &warnings)
}

async fn get(registry: &Registry, resource: &'static Resource, request: Request<Bytes>) -> Result<Bytes, Status> {
    let ctx = context(request.extensions());
    let asked: pb::GetRequest = decoded(request.into_inner())?;
    let target = namespace::target(resource, &asked.namespace, &asked.name);
    let freshness = Freshness::parse(&asked.resource_version, "").map_err(grpc)?;
    let permit = registry.permit(&ctx, "get", target, "").map_err(grpc)?;
    Ok(registry.get(&ctx, permit, freshness).await.map_err(grpc)?.message())
}

async fn list(
    registry: &Registry,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let asked: pb::ListRequest = decoded(request.into_inner())?;
    let options = ListOptions {
        labels: labels(&asked.label_selector)?,
        fields: fields(resource, &asked.field_selector)?,
        limit: asked.limit,
        continue_token: asked.r#continue,
        freshness: Freshness::parse(&asked.resource_version, &asked.resource_version_match).map_err(grpc)?,
    };
    let target = namespace::collection(resource, &asked.namespace, options.fields.as_ref());
    let permit = registry.permit(&ctx, "list", target, "").map_err(grpc)?;
    let listed = registry.list_within(&ctx, permit, &options, OBJECTS_MAX).await.map_err(grpc)?;
    let message = messages::list(&listed);
    // Clients that set no limit do not look for a next page, so cutting their list would lose objects silently.
    let warning = (message.len() > MESSAGE_MAX).then(|| {
        format!("this list is {} bytes, more than most clients accept; set `limit` to paginate", message.len())
    });
    let mut warnings = Vec::from_iter(warning);
    warnings.extend(registry.list_warnings(target, &options));
    warnings::attach(Ok(message), &warnings)
}

async fn delete(
    registry: &Registry,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let asked: pb::DeleteRequest = decoded(request.into_inner())?;
    let target = namespace::target(resource, &asked.namespace, &asked.name);
    let options = DeleteOptions::parse(&asked.options.unwrap_or_default()).map_err(grpc)?;
    let permit = registry.permit(&ctx, "delete", target, "").map_err(grpc)?;
    let message = registry.delete(&ctx, permit, &options).await.map_err(grpc).map(|deleted| match deleted {
        Deleted::Pending(object) => messages::delete_response(1, &object.encode()),
        Deleted::Gone(object) => {
            let meta = object.metadata();
            let status = api::status::success(resource.info, &meta.name, &meta.uid);
            messages::delete_response(2, &status.encode_to_vec())
        }
    });
    warnings::attach(message, &options.warnings(resource))
}

async fn create_token(
    registry: &Registry,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let asked: pb::TokenCreateRequest = decoded(request.into_inner())?;
    let target = namespace::target(resource, &asked.namespace, &asked.name);
    let permit = registry.permit(&ctx, "create", target, "token").map_err(grpc)?;
    let request = asked.token_request.unwrap_or_default();
    let response = registry.create_token(&ctx, permit, &request).await.map_err(grpc)?;
    warnings::attach(Ok(response.encode_to_vec().into()), token_warning(&request, &response).as_slice())
}

async fn cancel(
    registry: &Registry,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Status> {
    let ctx = context(request.extensions());
    let asked: pb::JobCancelRequest = decoded(request.into_inner())?;
    let target = namespace::target(resource, &asked.namespace, &asked.name);
    let options = WriteOptions { dry_run: super::dry_run(&asked.dry_run)?, ..WriteOptions::default() };
    let permit = registry.permit(&ctx, "create", target, "cancel").map_err(grpc)?;
    respond(registry.cancel(&ctx, permit, &asked.uid, &options).await, Vec::new())
}

pub(super) fn decoded<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| invalid_argument(format!("cannot decode the request message: {error}")))
}

/// A decoded Create, Update or UpdateStatus.
struct Sent {
    object: AnyObject,
    options: WriteOptions,
    warnings: Vec<String>,
}

fn sent(ctx: &RequestContext, resource: &'static Resource, bytes: Bytes) -> Result<Sent, Status> {
    let asked: WriteRequest = decoded(bytes)?;
    if asked.object.len() > OBJECT_MAX {
        return Err(crate::frontends::grpc_status::too_large(OBJECT_MAX));
    }
    let options = super::write_options(&asked.dry_run, asked.field_manager)?;
    let object = resource.decode_unchecked(&asked.object).and_then(|object| checked(&ctx.identity, object));
    Ok(Sent { object: object.map_err(grpc)?, options, warnings: unknown::fields(resource.info, &asked.object) })
}

pub(super) fn labels(text: &str) -> Result<Option<LabelSelector>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    LabelSelector::parse(text).map(Some).map_err(|error| grpc(api::status::bad_request(error)))
}

pub(super) fn fields(resource: &Resource, text: &str) -> Result<Option<api::selector::FieldSelector>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let parsed = api::fields::parse(resource.info, text);
    parsed.map(Some).map_err(|error| grpc(api::status::bad_request(error.to_string())))
}
