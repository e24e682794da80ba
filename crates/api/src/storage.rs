//! Where objects lie in the store, and the envelope around their bytes.
//!
//! ```text
//! key    /registry/jobs/default/pi                    /registry/nodes/n1
//! value  k8s\0 | 0a <typeMeta: apiVersion, kind> | 12 <the message> | 1a 00 | 22 00
//! ```
//!
//! The envelope is Kubernetes' own (the same on the wire for `application/vnd.kubernetes.protobuf`): four magic bytes and
//! a message with the type and the raw bytes; its two last fields, content encoding and type, are empty.

use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

use crate::kind::KindInfo;

/// The prefix that Kubernetes uses and that we use unless told otherwise.
pub const DEFAULT_PREFIX: &str = "/registry";

/// The prefix of the keys that hold leader locks.
pub const CLAIMS: &str = "/registry/raftsman.io/claims/";

/// The first bytes of every envelope.
pub const MAGIC: &[u8; 4] = b"k8s\0";

/// The key of one object; `namespace` is ignored for kinds that have none.
pub fn key(prefix: &str, info: &KindInfo, namespace: &str, name: &str) -> String {
    if info.namespaced {
        [prefix, info.resource, namespace, name].join("/")
    } else {
        [prefix, info.resource, name].join("/")
    }
}

/// The prefix of all keys of a kind, or of those in one namespace where `namespace` is not empty.
pub fn range_prefix(prefix: &str, info: &KindInfo, namespace: &str) -> String {
    if info.namespaced && !namespace.is_empty() {
        format!("{prefix}/{}/{namespace}/", info.resource)
    } else {
        format!("{prefix}/{}/", info.resource)
    }
}

/// What an envelope holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// `batch/v1`; may be empty in a request.
    pub api_version: &'a str,
    /// `Job`; may be empty in a request.
    pub kind: &'a str,
    /// The message's bytes.
    pub raw: &'a [u8],
}

/// Why bytes are no envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The magic bytes are missing.
    #[error("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]")]
    NoMagic,
    /// The message after them is damaged, or not of this form.
    #[error("the protobuf envelope is malformed")]
    Malformed,
}

/// Wraps the message `raw` of the given type.
pub fn wrap(api_version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
    let type_len = field_len(api_version.len()) + field_len(kind.len());
    let mut out = Vec::with_capacity(MAGIC.len() + field_len(type_len) + field_len(raw.len()) + 4);
    out.extend_from_slice(MAGIC);
    out.push(0x0a);
    encode_varint(type_len as u64, &mut out);
    put_field(0x0a, api_version.as_bytes(), &mut out);
    put_field(0x12, kind.as_bytes(), &mut out);
    put_field(0x12, raw, &mut out);
    out.extend_from_slice(&[0x1a, 0, 0x22, 0]);
    out
}

/// Looks into an envelope; the parts borrow from `bytes`.
///
/// # Errors
/// When the bytes are no envelope. An encoding (compressed content) is Malformed: nobody writes one.
pub fn unwrap(bytes: &[u8]) -> Result<Envelope<'_>, EnvelopeError> {
    let message = bytes.strip_prefix(MAGIC.as_slice()).ok_or(EnvelopeError::NoMagic)?;
    let mut envelope = Envelope { api_version: "", kind: "", raw: &[] };
    for_each_field(message, |number, value| {
        match number {
            1 => for_each_field(value, |number, value| {
                let text = std::str::from_utf8(value).map_err(|_| EnvelopeError::Malformed)?;
                match number {
                    1 => envelope.api_version = text,
                    2 => envelope.kind = text,
                    _ => {}
                }
                Ok(())
            })?,
            2 => envelope.raw = value,
            3 if !value.is_empty() => return Err(EnvelopeError::Malformed),
            _ => {}
        }
        Ok(())
    })?;
    Ok(envelope)
}

/// The tag of an object's metadata, which is the first field of all kinds.
const METADATA: u8 = 0x0a;
/// The tags of spec and status, in the kinds that have both.
const SPEC: u8 = 0x12;
const STATUS: u8 = 0x1a;

/// A message of metadata, spec and status without its spec, and the spec's field by itself. `None`: it is no such message, or not
/// as our own encoder writes it.
///
/// ```text
///  0a .. metadata | 12 .. spec | 1a .. status     ->     0a .. metadata | 1a .. status     and     12 .. spec
/// ```
pub fn split_spec(message: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let (metadata, rest) = message.split_at(first_field(message, METADATA)?);
    let (spec, status) = rest.split_at(first_field(rest, SPEC)?);
    let ends_there = status.is_empty() || first_field(status, STATUS) == Some(status.len());
    ends_there.then(|| ([metadata, status].concat(), spec))
}

/// A message and the spec that [`split_spec`] took from it.
pub fn join_spec(message: &[u8], spec: &[u8]) -> Vec<u8> {
    let (metadata, status) = message.split_at(first_field(message, METADATA).unwrap_or(0));
    [metadata, spec, status].concat()
}

/// The length of the field at the front of a message, if it has this tag.
fn first_field(message: &[u8], tag: u8) -> Option<usize> {
    let mut rest = message.strip_prefix(&[tag])?;
    let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    (length <= rest.len()).then(|| message.len() - rest.len() + length)
}

fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

fn put_field(tag: u8, value: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    encode_varint(value.len() as u64, out);
    out.extend_from_slice(value);
}

/// Walks a message whose fields are all length-delimited.
fn for_each_field<'a>(
    mut message: &'a [u8],
    mut visit: impl FnMut(u64, &'a [u8]) -> Result<(), EnvelopeError>,
) -> Result<(), EnvelopeError> {
    while !message.is_empty() {
        let tag = decode_varint(&mut message).map_err(|_| EnvelopeError::Malformed)?;
        let len = decode_varint(&mut message).map_err(|_| EnvelopeError::Malformed)?;
        let len = usize::try_from(len).map_err(|_| EnvelopeError::Malformed)?;
        if tag & 7 != 2 || len > message.len() {
            return Err(EnvelopeError::Malformed);
        }
        let (value, rest) = message.split_at(len);
        message = rest;
        visit(tag >> 3, value)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;
    use proto::batch_v1::Job;
    use proto::core_v1::{Node, Pod, PodSpec, PodStatus};
    use proto::meta_v1::ObjectMeta;

    use super::*;
    use crate::kind::Kind;

    #[test]
    fn keys_follow_the_resource() {
        assert_eq!(key("/registry", Job::INFO, "default", "pi"), "/registry/jobs/default/pi");
        assert_eq!(key("/registry", Node::INFO, "", "n1"), "/registry/nodes/n1");
        assert_eq!(range_prefix("/registry", Job::INFO, ""), "/registry/jobs/");
        assert_eq!(range_prefix("/registry", Job::INFO, "a"), "/registry/jobs/a/");
    }

    #[test]
    fn an_envelope_has_kubernetes_bytes() {
        let bytes = wrap("v1", "Pod", b"xy");
        assert_eq!(bytes, b"k8s\0\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x02xy\x1a\x00\x22\x00");
        assert_eq!(unwrap(&bytes), Ok(Envelope { api_version: "v1", kind: "Pod", raw: b"xy" }));
        assert_eq!(unwrap(b"{}"), Err(EnvelopeError::NoMagic));
        assert_eq!(unwrap(b"k8s\0\x0a\xff"), Err(EnvelopeError::Malformed));
    }

    #[test]
    fn a_spec_goes_back_to_where_it_was() {
        let metadata = Some(ObjectMeta { name: "a".into(), ..ObjectMeta::default() });
        let pod = |spec| Pod {
            metadata: metadata.clone(),
            spec,
            status: Some(PodStatus { phase: "Running".into(), ..PodStatus::default() }),
        };
        let long = "n".repeat(300);
        let whole = pod(Some(PodSpec { node_name: long, ..PodSpec::default() })).encode_to_vec();
        let (rest, spec) = split_spec(&whole).expect("a spec");
        assert_eq!(rest, pod(None).encode_to_vec());
        assert_eq!(join_spec(&rest, spec), whole);
        assert_eq!(split_spec(&rest), None, "there is none");
        assert_eq!(split_spec(&[&whole, spec].concat()), None, "a second one comes after the status");
    }

    proptest! {
        #[test]
        fn any_bytes_are_refused_or_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let mut all = MAGIC.to_vec();
            all.extend(bytes);
            let _ = unwrap(&all);
        }
    }
}
