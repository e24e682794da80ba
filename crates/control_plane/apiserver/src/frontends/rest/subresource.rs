//! Subresources other than `status`: binding, eviction, log, exec, attach, portforward, token, finalize, cancel.

use api::status::{self, StatusError};
use apiserver_core::auth::Permit;
use apiserver_core::model::resource::{Part, Target, pods};
use axum::response::Response;
use http::Method;
use http::header::CONTENT_TYPE;
use proto::authentication_v1::TokenRequest;
use proto::core_v1::Binding;
use proto::meta_v1::{ListMeta, Status};
use proto::policy_v1::Eviction;

use super::path::ResourcePath;
use super::query::write_options;
use super::{Call, answer, body, log, read, review, runs, session, write};
use crate::registry::served::Served;
use crate::registry::token_warning;

pub async fn serve(call: Call, served: Served, target: Target<'_>, subresource: &str) -> Result<Response, StatusError> {
    if !served.info.subresources.iter().any(|known| known.name == subresource) {
        return Err(status::no_such_resource());
    }
    if matches!(subresource, "retry" | "retrywith" | "run" | "backfill") {
        let is_post = call.method == Method::POST;
        return if is_post { runs::serve(call, target, subresource).await } else { Err(status::method_not_allowed()) };
    }
    let permit = call.permit(target, subresource)?;
    match (subresource, &call.method) {
        ("log", &Method::GET) if call.is_websocket() => session::log(call, permit).await,
        ("log", &Method::GET) => log::serve(call, permit).await,
        ("exec", &(Method::GET | Method::POST)) => session::exec(call, permit).await,
        ("attach", &(Method::GET | Method::POST)) => session::attach(call, permit).await,
        ("portforward", &(Method::GET | Method::POST)) => session::forward(call, permit).await,
        ("binding", &Method::POST) => {
            let (options, _) = write_options(&call.query, "CreateOptions")?;
            let (call, binding) = sent::<Binding>(call).await?;
            call.registry().bind(&call.ctx, permit, &binding, &options).await?;
            Ok(success(201))
        }
        ("eviction", &Method::POST) => evict(call, permit).await,
        ("token", &Method::POST) => {
            let (call, request) = sent::<TokenRequest>(call).await?;
            let answer = call.registry().create_token(&call.ctx, permit, &request).await?;
            Ok(answer::with_warnings(review::created(&answer), token_warning(&request, &answer).as_slice()))
        }
        ("cancel", &Method::POST) => {
            let (wanted, (options, _)) = (call.wanted()?, call.write_options("CreateOptions")?);
            let Call { face, ctx, body: sent, .. } = call;
            body::discard(sent).await;
            let written = face.registry.cancel(&ctx, permit, "", &options).await;
            Ok(write::told(&wanted, served, 200, written, Vec::new()))
        }
        ("finalize", &Method::PUT) => write::update(call, served, permit, Part::Finalize).await,
        ("finalize", &Method::GET) => read::get(call, served, permit).await,
        _ => Err(status::method_not_allowed()),
    }
}

fn success(code: i32) -> Response {
    let status =
        Status { metadata: Some(ListMeta::default()), status: "Success".to_string(), code, ..Status::default() };
    answer::status(201, &status)
}

async fn sent<T>(call: Call) -> Result<(Call, T), StatusError>
where
    T: proto::json::Json + prost::Message + Default,
{
    let encoding = body::encoding(call.header(CONTENT_TYPE))?;
    let mut call = call;
    let bytes = body::read(std::mem::take(&mut call.body)).await?;
    let message = review::message(encoding, bytes)?;
    Ok((call, message))
}

/// The collection `bindings`, whose body names the Pod.
pub async fn bind(call: Call, path: &ResourcePath) -> Result<Response, StatusError> {
    let (options, _) = write_options(&call.query, "CreateOptions")?;
    let (call, binding) = sent::<Binding>(call).await?;
    let name = binding.metadata.as_ref().map_or("", |metadata| metadata.name.as_str());
    let permit = call.permit(Target { resource: pods(), namespace: &path.namespace, name }, "binding")?;
    call.registry().bind(&call.ctx, permit, &binding, &options).await?;
    Ok(success(201))
}

async fn evict(call: Call, permit: Permit<'_>) -> Result<Response, StatusError> {
    let (options, _) = write_options(&call.query, "CreateOptions")?;
    let (call, eviction) = sent::<Eviction>(call).await?;
    let named = eviction.metadata.as_ref().map_or("", |metadata| metadata.name.as_str());
    if !named.is_empty() && named != permit.target().name {
        return Err(status::bad_request("name in URL does not match name in Eviction object"));
    }
    call.registry().evict(&call.ctx, permit, &eviction, &options).await?;
    Ok(success(201))
}
