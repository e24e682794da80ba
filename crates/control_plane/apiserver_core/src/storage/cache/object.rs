//! One object as the watch cache keeps it: the stored bytes, and what selectors ask for.
//!
//! The decoded struct is not kept (a decoded Pod is several times its message); it was decoded once, on arrival, to
//! read the selectable fields. The stored message has no resourceVersion, for the store's revision is it. Readers of
//! protobuf get it without a new encoding: the version is appended to the stored metadata. A second `metadata` field would be
//! valid protobuf too, but protobuf.js (Node) keeps only the last one.
//!
//! ```text
//!   0a 56 | ....metadata.... | 32 02 '4' '1' | 12 .. ..spec..  1a .. ..status..
//!   new   | raw              | suffix        | raw, shared by all readers
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
use prost::Message;

use super::{AtRest, Queued};
use crate::model::object::AnyObject;
use crate::model::resource::Resource;
use crate::model::strategy::Fields;
use crate::model::workload::{self, Finished};

/// One revision of one object. Shared (`Arc`) by the cache, its ring of events, lists and watches.
pub struct CachedObject {
    resource: &'static Resource,
    /// `namespace/name`, or `name` for kinds without namespaces: the key in the cache.
    key: Box<str>,
    revision: i64,
    raw: Bytes,
    fields: Fields,
    awaits: Box<[String]>,
    waits_in: Option<Box<str>>,
    queued: Option<Arc<Queued>>,
    /// The sequence number of a queued Job or Pod; otherwise 0.
    pub sequence: i64,
    /// The store lease of an Event; otherwise 0.
    pub lease: i64,
    /// Whether this is a Job that a CronJob owns, or a manual run of one.
    pub is_cron_run: bool,
    /// Whether this is a Job that keeps its waiting Pods off some node. Binds decode only these.
    pub closes_nodes: bool,
    /// Whether this is a Pod that counts against the resources of a ResourceQuota.
    pub holds_resources: bool,
    /// Whether this is a Node that gets no new Pods, because its agent is too old.
    pub is_outdated_node: bool,
    finished: Option<Finished>,
    at_rest: Option<Arc<AtRest>>,
    /// The JSON while some watcher is sending it; gone when the last of them is done.
    json: Mutex<Weak<Vec<u8>>>,
}

/// As much of every kind as label selectors and owners need; the rest of the message is skipped, not decoded.
#[derive(Clone, PartialEq, Message)]
struct Outline {
    #[prost(message, optional, tag = "1")]
    metadata: Option<OutlineMetadata>,
}

#[derive(Clone, PartialEq, Message)]
struct OutlineMetadata {
    #[prost(string, tag = "5")]
    uid: String,
    #[prost(btree_map = "string, string", tag = "11")]
    labels: BTreeMap<String, String>,
}

impl CachedObject {
    /// From the stored message (without envelope) at `revision`. Invalid values in it are repaired (`repair.rs`).
    ///
    /// # Errors
    /// When the message is not one of this kind.
    pub fn new(resource: &'static Resource, key: &str, raw: Bytes, revision: i64) -> Result<Self, prost::DecodeError> {
        Self::with_decoded(resource, key, raw, revision).map(|(cached, _)| cached)
    }

    /// As [`CachedObject::new`], and also returns what [`CachedObject::decode`] would.
    pub(super) fn with_decoded(
        resource: &'static Resource,
        key: &str,
        raw: Bytes,
        revision: i64,
    ) -> Result<(Self, AnyObject), prost::DecodeError> {
        let mut object = resource.strategy.decode(&raw)?;
        let raw = if super::repair(&mut *object) { object.encode().into() } else { raw };
        let fields = resource.strategy.fields(&*object);
        let awaits = resource.strategy.awaits(&*object).into_boxed_slice();
        let cached = CachedObject {
            resource,
            key: key.into(),
            revision,
            raw,
            fields,
            awaits,
            queued: super::queued::of(&*object).map(Arc::new),
            waits_in: super::waits_in(&*object).map(String::into_boxed_str),
            sequence: super::waiting::sequence(&*object),
            lease: 0,
            is_cron_run: workload::is_cron_run(&*object),
            closes_nodes: object
                .downcast_ref()
                .is_some_and(|job| api::avoidance::closed_to_backlog(job).next().is_some()),
            holds_resources: object.downcast_ref().is_some_and(api::pod_phase::holds_resources),
            is_outdated_node: object.downcast_ref().is_some_and(api::node_features::is_outdated),
            finished: Finished::of(&*object),
            at_rest: None,
            json: Mutex::default(),
        };
        object.metadata_mut().resource_version = revision.to_string();
        Ok((cached, object))
    }

    /// Records how it is stored.
    pub(super) fn stored(self, at_rest: Option<AtRest>) -> Self {
        CachedObject { at_rest: at_rest.map(Arc::new), ..self }
    }

    /// How it is stored; `None` is clear text.
    pub fn at_rest(&self) -> Option<&AtRest> {
        self.at_rest.as_deref()
    }

    /// The same state under another revision: an object's last state, at the revision of its deletion.
    pub fn at(&self, revision: i64) -> Self {
        CachedObject {
            resource: self.resource,
            key: self.key.clone(),
            revision,
            raw: self.raw.clone(),
            fields: self.fields.clone(),
            awaits: self.awaits.clone(),
            queued: self.queued.clone(),
            waits_in: self.waits_in.clone(),
            sequence: self.sequence,
            lease: self.lease,
            is_cron_run: self.is_cron_run,
            closes_nodes: self.closes_nodes,
            holds_resources: self.holds_resources,
            is_outdated_node: self.is_outdated_node,
            finished: self.finished.clone(),
            at_rest: self.at_rest.clone(),
            json: Mutex::default(),
        }
    }

    /// Its kind.
    pub fn resource(&self) -> &'static Resource {
        self.resource
    }

    /// `namespace/name`, or `name`.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Its namespace; empty for kinds that have none.
    pub fn namespace(&self) -> &str {
        self.key.split_once('/').map_or("", |(namespace, _)| namespace)
    }

    /// Its name.
    pub fn name(&self) -> &str {
        self.key.split_once('/').map_or(&self.key, |(_, name)| name)
    }

    /// The revision that wrote this state: its resourceVersion.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The stored message, without resourceVersion.
    pub fn raw(&self) -> &Bytes {
        &self.raw
    }

    /// Whether `text` occurs anywhere in the stored message. A scan uses this to skip objects without decoding them.
    pub fn mentions(&self, text: &str) -> bool {
        memchr::memmem::find(&self.raw, text.as_bytes()).is_some()
    }

    /// Bytes that this entry holds, about.
    pub fn weight(&self) -> usize {
        self.raw.len() + self.key.len() + 256
    }

    /// The value of a selectable field; `""` when unset.
    pub fn field(&self, name: &str) -> &str {
        self.resource.info.fields.iter().position(|field| *field == name).map_or("", |index| self.fields.get(index))
    }

    /// The objects of its kind and namespace that it still waits for.
    pub fn awaits(&self) -> &[String] {
        &self.awaits
    }

    /// The LocalQueue in which this Job or Pod waits, as `namespace/name`.
    pub fn waits_in(&self) -> Option<&str> {
        self.waits_in.as_deref()
    }

    /// What this Job or Pod is to its queue.
    pub fn queued(&self) -> Option<&Queued> {
        self.queued.as_deref()
    }

    /// `None` unless this is a finished Job, or a finished Pod that no Job has yet to count.
    pub fn finished(&self) -> Option<&Finished> {
        self.finished.as_ref()
    }

    fn outline(&self) -> OutlineMetadata {
        Outline::decode(self.raw.clone()).ok().and_then(|outline| outline.metadata).unwrap_or_default()
    }

    /// Its labels, read from the bytes.
    pub fn labels(&self) -> BTreeMap<String, String> {
        self.outline().labels
    }

    /// Its uid, read from the bytes.
    pub fn uid(&self) -> String {
        self.outline().uid
    }

    /// The object, with its resourceVersion.
    pub fn decode(&self) -> AnyObject {
        self.decoded(&self.raw)
    }

    /// The object without its spec, where its kind allows that, and the spec as it is stored.
    pub fn decode_apart(&self) -> (AnyObject, Option<Bytes>) {
        match api::storage::split_spec(&self.raw).filter(|_| self.resource.spec_apart) {
            Some((rest, spec)) => (self.decoded(&rest), Some(self.raw.slice_ref(spec))),
            None => (self.decode(), None),
        }
    }

    fn decoded(&self, message: &[u8]) -> AnyObject {
        let mut object = self.resource.strategy.decode(message).expect("these bytes were decoded on arrival");
        object.metadata_mut().resource_version = self.revision.to_string();
        object
    }

    /// The REST JSON, encoded once for all watchers that send this state at about the same time.
    pub fn json_shared(&self) -> Bytes {
        let mut kept = self.json.lock();
        let json = kept.upgrade().unwrap_or_else(|| Arc::new(self.decode().json()));
        *kept = Arc::downgrade(&json);
        Bytes::from_owner(Shared(json))
    }

    /// Length of what [`CachedObject::put_message`] writes.
    pub fn message_len(&self) -> usize {
        Suffix::new(self.revision).message_len(&self.raw)
    }

    /// Writes the message with its resourceVersion; see the module's picture.
    pub fn put_message(&self, buffer: &mut impl BufMut) {
        Suffix::new(self.revision).put_message(&self.raw, buffer);
    }

    /// The message with its resourceVersion.
    pub fn message(&self) -> Bytes {
        let mut buffer = Vec::with_capacity(self.message_len());
        self.put_message(&mut buffer);
        buffer.into()
    }
}

impl std::fmt::Debug for CachedObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {} @{}", self.resource, self.key, self.revision)
    }
}

struct Shared(Arc<Vec<u8>>);

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// The key of field 1, which is `metadata` in every kind and is encoded first.
const METADATA: u8 = 0x0a;

/// The contents of a stored message's metadata, and the fields after it.
fn split_metadata(raw: &[u8]) -> (&[u8], &[u8]) {
    let split = || {
        let mut rest = raw.strip_prefix(&[METADATA])?;
        let length = prost::decode_length_delimiter(&mut rest).ok()?;
        rest.split_at_checked(length)
    };
    split().unwrap_or((&[], raw))
}

/// `resource_version: "N"` as bytes: field 6 of the metadata, a string.
struct Suffix {
    digits: [u8; 20],
    start: usize,
}

impl Suffix {
    fn new(revision: i64) -> Self {
        let (mut digits, mut start, mut rest) = ([0; 20], 20, revision.unsigned_abs());
        loop {
            start -= 1;
            digits[start] = b'0' + u8::try_from(rest % 10).expect("a digit");
            rest /= 10;
            if rest == 0 {
                break;
            }
        }
        Suffix { digits, start }
    }

    fn len(&self) -> usize {
        2 + self.digits.len() - self.start
    }

    fn message_len(&self, raw: &[u8]) -> usize {
        let (metadata, rest) = split_metadata(raw);
        let length = metadata.len() + self.len();
        1 + prost::length_delimiter_len(length) + length + rest.len()
    }

    fn put_message(&self, raw: &[u8], buffer: &mut impl BufMut) {
        let (metadata, rest) = split_metadata(raw);
        buffer.put_u8(METADATA);
        prost::encoding::encode_varint((metadata.len() + self.len()) as u64, buffer);
        buffer.put_slice(metadata);
        let digits = &self.digits[self.start..];
        let length = u8::try_from(digits.len()).expect("at most 20");
        buffer.put_slice(&[0x32, length]);
        buffer.put_slice(digits);
        buffer.put_slice(rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::core_v1::ConfigMap;

    #[test]
    fn the_suffix_is_the_resource_version() {
        for revision in [1, 9, 10, 41, 1_234_567_890_123] {
            let stored = ConfigMap {
                metadata: Some(proto::meta_v1::ObjectMeta { name: "a".into(), ..Default::default() }),
                data: [("k".to_string(), "v".to_string())].into(),
                ..Default::default()
            };
            let (raw, suffix, mut bytes) = (stored.encode_to_vec(), Suffix::new(revision), Vec::new());
            suffix.put_message(&raw, &mut bytes);
            assert_eq!(bytes.len(), suffix.message_len(&raw));
            let read = ConfigMap::decode(&bytes[..]).expect("a message");
            assert_eq!(bytes, read.encode_to_vec(), "there is one metadata field");
            let metadata = read.metadata.expect("metadata");
            assert_eq!((metadata.name.as_str(), metadata.resource_version), ("a", revision.to_string()));
            assert_eq!(read.data, stored.data);
        }
    }
}
