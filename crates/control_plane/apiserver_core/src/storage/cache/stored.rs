//! From a value in the store to a cached object: decryption, the envelope, and what becomes of a damaged value.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use api::kind::Kind;
use api::status::{self, StatusError};
use bytes::Bytes;
use prost::Message;
use proto::core_v1::Secret;
use proto::meta_v1::ObjectMeta;
use proto::mvccpb::KeyValue;

use super::CachedObject;
use crate::model::object::AnyObject;
use crate::model::resource::Resource;
use crate::storage::encryption::Keyring;

type Receiver = Box<dyn Fn(Box<dyn Any>, usize) + Send + Sync>;

/// The objects that the watch cache decodes as they change, except Secrets.
#[derive(Clone, Default)]
pub struct DecodedObjects(pub(super) Arc<OnceLock<Receiver>>);

impl DecodedObjects {
    /// Passes each to `receiver` with its stored size, before any watcher learns of it. Only the first call has an effect.
    pub fn pass_to(&self, receiver: impl Fn(Box<dyn Any>, usize) + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(receiver));
    }
}

impl std::fmt::Debug for DecodedObjects {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DecodedObjects")
    }
}

/// How a Secret is stored, unless in clear text.
#[derive(Debug)]
pub enum AtRest {
    /// With the data key of this name.
    Encrypted(Arc<str>),
    /// For this reason. The cached object is a placeholder that has only its name, so that it can be deleted.
    Unreadable(String),
}

/// Whether objects of this kind are encrypted at rest.
pub fn is_secret(resource: &Resource) -> bool {
    resource.info.resource == Secret::INFO.resource
}

/// Decodes the object with the cache key `key`. A damaged one is logged, and skipped unless it is a Secret.
pub fn read(keyring: &Keyring, resource: &'static Resource, key: &str, kv: &KeyValue) -> Option<Arc<CachedObject>> {
    read_sharing(keyring, resource, key, kv, None)
}

/// As [`read`], and passes the decoded object on, unless it is a Secret.
pub(super) fn read_sharing(
    keyring: &Keyring,
    resource: &'static Resource,
    key: &str,
    kv: &KeyValue,
    receiver: Option<&Receiver>,
) -> Option<Arc<CachedObject>> {
    if !is_secret(resource) {
        let object = decode(resource, key, &kv.value, kv.mod_revision);
        let log =
            |error: &String| tracing::error!(?resource, key, error, "skipping a stored object that cannot be decoded");
        let (mut cached, decoded) = object.inspect_err(log).ok()?;
        cached.lease = kv.lease;
        if let Some(receiver) = receiver {
            receiver(decoded.into_any(), kv.value.len());
        }
        return Some(Arc::new(cached));
    }
    let decrypted = keyring.decrypt(&String::from_utf8_lossy(&kv.key), &kv.value).map_err(|error| error.to_string());
    let object = decrypted.and_then(|plaintext| {
        let (object, _) = decode(resource, key, &plaintext.bytes, kv.mod_revision)?;
        Ok(object.stored(plaintext.key.map(AtRest::Encrypted)))
    });
    Some(Arc::new(object.unwrap_or_else(|reason| {
        // Without the cluster key the server exits, with one message for all Secrets.
        if keyring.key_error().is_none() {
            tracing::error!(secret = key, reason, "cannot decrypt a Secret; delete it and create it again");
        }
        placeholder(resource, key, kv.mod_revision).stored(Some(AtRest::Unreadable(reason)))
    })))
}

fn decode(
    resource: &'static Resource,
    key: &str,
    value: &[u8],
    revision: i64,
) -> Result<(CachedObject, AnyObject), String> {
    let raw = api::storage::unwrap(value).map_err(|error| error.to_string())?.raw;
    CachedObject::with_decoded(resource, key, Bytes::copy_from_slice(raw), revision).map_err(|error| error.to_string())
}

fn placeholder(resource: &'static Resource, key: &str, revision: i64) -> CachedObject {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    let metadata = ObjectMeta { namespace: namespace.to_owned(), name: name.to_owned(), ..ObjectMeta::default() };
    let raw = Secret { metadata: Some(metadata), ..Secret::default() }.encode_to_vec();
    CachedObject::new(resource, key, raw.into(), revision).expect("it was just encoded")
}

impl CachedObject {
    /// Whether this is the placeholder of a Secret that cannot be decrypted.
    pub fn is_unreadable(&self) -> bool {
        matches!(self.at_rest(), Some(AtRest::Unreadable(_)))
    }

    /// # Errors
    /// 500 for a placeholder, with Kubernetes' reason for a corrupt object.
    pub fn require_readable(&self) -> Result<(), StatusError> {
        let Some(AtRest::Unreadable(reason)) = self.at_rest() else { return Ok(()) };
        let message = format!("Secret {} cannot be decrypted: {reason}; delete it and create it again", self.key());
        Err(status::failure(500, "StorageReadError", message))
    }
}
