//! Lists in pages: the first comes from the cache, the rest from the store at the first page's revision.

use std::sync::Arc;

use api::status;
use apiserver_core::model::keys;
use apiserver_core::model::resource::Target;
use apiserver_core::storage::cache::{self, CachedObject, Caches, Filter};
use apiserver_core::storage::client::{self, Storage};
use apiserver_core::storage::encryption::Keyring;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use proto::etcd;
use proto::etcdserverpb as pb;
use serde::{Deserialize, Serialize};

use super::{Listed, StatusError};

/// Objects read from the store at a time while a selector is looking for matches.
const SCAN: i64 = 500;

/// Where the next page starts. Opaque to clients: base64 of Kubernetes' own JSON form.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Token {
    /// The form.
    v: String,
    /// The revision of the first page.
    rv: i64,
    /// The last key sent, after the prefix; a NUL makes it "the next one".
    start: String,
}

const FORM: &str = "meta.k8s.io/v1";

impl Token {
    /// The first page at a stated revision.
    pub(super) fn first(revision: i64) -> Self {
        Token { v: FORM.to_string(), rv: revision, start: String::new() }
    }

    /// From what a client sends back.
    ///
    /// # Errors
    /// 400 for what is no token of ours, or one that points outside of this list.
    pub(super) fn parse(text: &str) -> Result<Self, StatusError> {
        let bad = |why: &str| status::bad_request(format!("invalid continue token: continue key is not valid: {why}"));
        let json = URL_SAFE_NO_PAD.decode(text).map_err(|error| bad(&error.to_string()))?;
        let token: Token = serde_json::from_slice(&json).map_err(|error| bad(&error.to_string()))?;
        if token.v != FORM {
            return Err(bad("server does not recognize this encoded version"));
        }
        if token.rv < 0 || token.start.is_empty() || token.start.starts_with('/') || token.start.contains("..") {
            return Err(bad("encoded start key or version does not belong to this list"));
        }
        Ok(token)
    }

    fn after(revision: i64, key: &str) -> String {
        let token = Token { v: FORM.to_string(), rv: revision, start: format!("{key}\0") };
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&token).unwrap_or_default())
    }
}

/// How large a page may be.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    objects: usize,
    bytes: usize,
}

impl Size {
    /// `limit` objects that take at most `bytes`. A caller without a limit does not expect pages, and gets everything.
    pub(super) fn new(limit: i64, bytes: usize) -> Self {
        match usize::try_from(limit) {
            Ok(objects @ 1..) => Size { objects, bytes },
            _ => Size { objects: usize::MAX, bytes: usize::MAX },
        }
    }
}

/// The bytes that an object takes in a protobuf list, with its tag and length.
fn weight(object: &CachedObject) -> usize {
    object.message_len() + 6
}

/// Cuts a list to one page, which has at least one object.
pub(super) fn cut(listed: &mut Listed, target: Target<'_>, filter: &Filter, size: Size) {
    let mut bytes = 0;
    let fitting = listed.items.iter().take(size.objects).take_while(|object| {
        bytes += weight(object);
        bytes <= size.bytes
    });
    let count = fitting.count().max(1);
    if listed.items.len() <= count {
        return;
    }
    let rest = i64::try_from(listed.items.len() - count).unwrap_or(i64::MAX);
    listed.items.truncate(count);
    listed.remaining = (!filter.selects()).then(|| rest.saturating_add(listed.remaining.unwrap_or(0)));
    listed.continue_token = Token::after(listed.revision, within(target, listed.items[count - 1].key()));
}

/// The cache's key without the namespace where the list is of one namespace.
fn within<'a>(target: Target<'_>, key: &'a str) -> &'a str {
    if target.namespace.is_empty() { key } else { key.split_once('/').map_or(key, |(_, name)| name) }
}

/// One page as of the token's revision (0: the newest). The last object may exceed the page's bytes, so the result must
/// still be [`cut`].
///
/// # Errors
/// 410 Expired with a token that goes on at the newest revision, when that one has been compacted; 504 for one to come.
pub(super) async fn read(
    storage: &Arc<Storage>,
    caches: &Caches,
    target: Target<'_>,
    filter: &Filter,
    size: Size,
    token: Token,
) -> Result<Listed, StatusError> {
    let prefix = api::storage::range_prefix(api::storage::DEFAULT_PREFIX, target.resource.info, target.namespace);
    let end = keys::end_of(&prefix);
    let mut next = Bytes::from(format!("{prefix}{}", token.start));
    let mut listed = Listed { revision: token.rv, ..Listed::default() };
    let (wanted, mut bytes) = (size.objects, 0);
    loop {
        let room = i64::try_from(wanted - listed.items.len()).unwrap_or(i64::MAX);
        let step = if filter.selects() { SCAN } else { room.min(SCAN) };
        let request = pb::RangeRequest {
            key: next,
            range_end: end.clone(),
            limit: step,
            revision: listed.revision,
            ..Default::default()
        };
        let page = storage.range(request).await.map_err(|failure| unreadable(&failure, &token, caches.revision()))?;
        if listed.revision == 0 {
            listed.revision = page.header.as_ref().map_or(0, |header| header.revision);
        }
        if cache::is_secret(target.resource) {
            // The cache then has the data keys of that revision.
            caches.reached(listed.revision).await?;
        }
        let keyring = caches.encryption.keyring();
        let mut seen = 0;
        for kv in &page.kvs {
            seen += 1;
            if let Some(object) = object(&keyring, kv).filter(|object| filter.wants(object)) {
                bytes += weight(&object);
                listed.items.push(object);
            }
            if listed.items.len() == wanted || bytes > size.bytes {
                break;
            }
        }
        let left = page.count - seen;
        let Some(last) = page.kvs.get(usize::try_from(seen).unwrap_or(0).saturating_sub(1)) else { return Ok(listed) };
        if left <= 0 {
            return Ok(listed);
        }
        if listed.items.len() == wanted || bytes > size.bytes {
            let key = String::from_utf8_lossy(&last.key);
            listed.continue_token = Token::after(listed.revision, key.strip_prefix(&prefix).unwrap_or(&key));
            listed.remaining = (!filter.selects()).then_some(left);
            return Ok(listed);
        }
        next = [&last.key[..], &[0]].concat().into();
    }
}

fn object(keyring: &Keyring, kv: &proto::mvccpb::KeyValue) -> Option<Arc<CachedObject>> {
    let (resource, key) = apiserver_core::model::strategy::of_key(std::str::from_utf8(&kv.key).ok()?)?;
    cache::read(keyring, resource, key, kv)
}

/// Why the store can't show the token's revision.
fn unreadable(failure: &tonic::Status, token: &Token, current: i64) -> StatusError {
    match etcd::Error::of(failure) {
        Some(etcd::Error::Compacted) => expired(&token.start),
        Some(etcd::Error::FutureRevision) => status::too_large_resource_version(token.rv, current),
        _ => client::unavailable(failure),
    }
}

fn expired(start: &str) -> StatusError {
    let text = "The provided continue parameter is too old to display a consistent list result. You can start a new list \
                without the continue parameter, or use the continue token in this response to retrieve the remainder of the \
                results. Continuing with the provided token results in an inconsistent list - objects that were created, \
                modified, or deleted between the time the first chunk was returned and now may show up in the list.";
    let mut error = status::expired(text).into_status();
    if !start.is_empty() {
        let next = Token { v: FORM.to_string(), rv: 0, start: start.to_string() };
        let token = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&next).unwrap_or_default());
        error.metadata.get_or_insert_default().r#continue = token;
    }
    StatusError::from_status(error)
}
