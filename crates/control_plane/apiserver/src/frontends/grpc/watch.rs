//! `Watch` of any kind, and `PodService/Peers`. These streams have no natural end, so they do not end with OK.

use std::sync::Arc;

use apiserver_core::auth::is_component;
use apiserver_core::model::resource::Resource;
use apiserver_core::storage::cache::WatchItem;
use bytes::Bytes;
use futures::StreamExt;
use proto::raftsman_v1 as pb;
use tonic::{Request, Response, Status};

use super::kinds::{decoded, fields, labels};
use super::unbuffered::Messages;
use super::{context, messages, namespace, progress, warnings};
use crate::frontends::grpc_status::grpc;
use crate::registry::{Freshness, Registry, StatusError, WatchOptions, WatchStart};

/// Ends a stream when the server stops. It has no details, so Raftsman's client treats it as a lost connection and reconnects.
pub(super) fn stopping() -> Status {
    Status::unavailable("the API server is shutting down; retry the call")
}

pub(super) async fn objects(
    registry: Arc<Registry>,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Messages>, Status> {
    let ctx = context(request.extensions());
    let progress = progress::of(request.extensions());
    let is_tonic = request.metadata().get("user-agent").is_none_or(|agent| agent.as_bytes().starts_with(b"tonic/"));
    let asked: pb::WatchRequest = decoded(request.into_inner())?;
    let (labels, fields) = (labels(&asked.label_selector)?, fields(resource, &asked.field_selector)?);
    let options = WatchOptions {
        labels,
        fields: fields.clone(),
        start: start(&asked).map_err(grpc)?,
        bookmarks: asked.allow_bookmarks,
        mark_initial_end: true,
    };
    let target = namespace::collection(resource, &asked.namespace, fields.as_ref());
    let permit = registry.permit(&ctx, "watch", target, "").map_err(grpc)?;
    if let WatchStart::After(revision) = options.start {
        registry.require_past(revision).await.map_err(grpc)?;
    }
    let mut watcher = registry.watch(&ctx, permit, options).await.map_err(grpc)?;
    if let Some(progress) = progress {
        watcher = watcher.with_progress(progress);
    }
    let messages = watcher.into_stream().flat_map(|item| {
        let messages = messages::watch_responses(&item).into_iter().map(Ok);
        let error = match item {
            WatchItem::Error(status) => Some(Err(grpc(StatusError::from_status(*status)))),
            _ => None,
        };
        futures::stream::iter(messages.chain(error))
    });
    // Raftsman's own client resumes after OK. `raftsman job watch` of release 0.1 would count UNAVAILABLE as the start of an
    // outage that never ends, and give up at the second restart of a rolling upgrade.
    let resumes = is_tonic && asked.allow_bookmarks;
    let end = futures::stream::iter((!resumes).then(|| Err(stopping())));
    let ignored = (asked.limit != 0 || !asked.r#continue.is_empty())
        .then(|| "`limit` and `continue` have no effect on a watch".to_owned());
    warnings::attach(Ok(messages.chain(end).boxed()), ignored.as_slice())
}

fn start(asked: &pb::WatchRequest) -> Result<WatchStart, StatusError> {
    Ok(match Freshness::parse(&asked.resource_version, &asked.resource_version_match)? {
        Freshness::Consistent => WatchStart::Consistent,
        Freshness::Any => WatchStart::Any,
        Freshness::NotOlderThan(revision) | Freshness::Exact(revision) if asked.send_initial_events => {
            WatchStart::InitialNotOlderThan(revision)
        }
        Freshness::NotOlderThan(revision) | Freshness::Exact(revision) => WatchStart::After(revision),
    })
}

pub(super) async fn peers(
    registry: Arc<Registry>,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Messages>, Status> {
    let ctx = context(request.extensions());
    let asked: pb::PodPeersRequest = decoded(request.into_inner())?;
    let target = namespace::target(resource, &asked.namespace, &asked.name);
    let permit = registry.permit(&ctx, "get", target, "peers").map_err(grpc)?;
    let peers = registry.peers(&ctx, permit).await.map_err(grpc)?;
    // Agents call again after any end.
    let end = futures::stream::iter((!is_component(&ctx.identity)).then(|| Err(stopping())));
    Ok(Response::new(peers.map(Ok).chain(end).boxed()))
}
