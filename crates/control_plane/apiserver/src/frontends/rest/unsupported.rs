//! Deployments and the other kinds of `api::unsupported_kinds`: their collections are always empty, and writes are rejected.
//!
//! The request was authorized by its method and path. Nothing here reads a body or touches an object.

use std::time::Duration;

use api::kind::KindInfo;
use api::status::{self, StatusError};
use api::unsupported_kinds::UnsupportedKind;
use apiserver_core::storage::cache::WatchItem;
use axum::response::Response;
use futures::StreamExt;

use super::path::ResourcePath;
use super::{Call, answer, body, query, watch};
use crate::registry::{Freshness, Registry, WatchStart};

/// As for stored kinds.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);

pub async fn serve(call: Call, kind: &'static UnsupportedKind, path: &ResourcePath) -> Result<Response, StatusError> {
    let info = &kind.info;
    let is_in_scope = info.namespaced != path.namespace.is_empty();
    let is_across_namespaces = path.namespace.is_empty() && path.name.is_empty();
    let error = match call.verb {
        _ if !is_in_scope && !is_across_namespaces => status::no_such_resource(),
        "list" => return list(&call, info).await,
        "watch" => return watch(call, info).await,
        "deletecollection" if is_in_scope => {
            let response = list(&call, info).await;
            body::discard(call.body).await;
            return response;
        }
        "create" | "update" | "patch" if path.subresource.is_empty() => {
            status::failure(405, "MethodNotAllowed", kind.explanation())
        }
        _ if path.name.is_empty() => status::method_not_allowed(),
        _ => status::not_found(info, &path.name),
    };
    body::discard(call.body).await;
    Err(error)
}

/// Takes no reference to the call across an await, because its body is not `Sync`.
fn list(call: &Call, info: &'static KindInfo) -> impl Future<Output = Result<Response, StatusError>> + use<> {
    let (face, wanted, options) = (call.face.clone(), call.wanted(), query::list_options(&call.query, info));
    async move {
        let (wanted, options) = (wanted?, options?);
        let revision = match options.freshness {
            Freshness::Exact(revision) => face.registry.caches.reached(revision).await.map(|()| revision)?,
            Freshness::NotOlderThan(revision) => current(&face.registry, revision).await?,
            Freshness::Any | Freshness::Consistent => current(&face.registry, 0).await?,
        };
        Ok(answer::empty_list(&wanted, info, revision))
    }
}

async fn watch(call: Call, info: &'static KindInfo) -> Result<Response, StatusError> {
    let registry = call.face.registry.clone();
    let options = query::watch_options(&call.query, info)?;
    let (initial, start) = match options.start {
        WatchStart::After(revision) => (None, revision),
        WatchStart::InitialNotOlderThan(revision) => (Some(current(&registry, revision).await?), 0),
        WatchStart::Any | WatchStart::Consistent => (Some(current(&registry, 0).await?), 0),
    };
    let draining = registry.caches.draining.clone();
    let bookmarks = futures::stream::unfold(registry, move |registry| async move {
        tokio::time::sleep(BOOKMARK_INTERVAL).await;
        Some((WatchItem::Bookmark { revision: registry.caches.revision().max(start) }, registry))
    });
    let items = futures::stream::iter(initial.map(|revision| WatchItem::InitialEnd { revision })).chain(bookmarks);
    watch::of_stream(call, info, None, &options, Box::pin(items.take_until(draining.cancelled_owned())))
}

/// A revision of the store that is not older than `minimum`. The collection is empty at any revision, so the cache's will do.
async fn current(registry: &Registry, minimum: i64) -> Result<i64, StatusError> {
    registry.caches.reached(minimum.max(1)).await?;
    Ok(registry.caches.revision())
}
