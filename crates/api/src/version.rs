//! Kinds and fields that need a newer cluster version.
//!
//! A server drops fields that it does not know whenever it updates an object, and ignores kinds that it does not know.
//! So neither may be stored until every server supports it. The option `since` in `proto/` says from which version on.

use prost::encoding::{self, DecodeContext, WireType};
use proto::schema::{self, MessageSchema};

use crate::kind::KindInfo;

/// A part of an object that the cluster cannot store yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TooNew {
    /// The field's path; empty for the kind itself.
    pub path: String,
    /// The cluster version that it needs.
    pub since: u32,
}

/// The cluster version from which objects of this kind may be stored.
pub fn of_kind(kind: &KindInfo) -> u32 {
    let root = format!("{}/{}", kind.api_version(), kind.kind);
    schema::messages().iter().find(|message| message.root == root).map_or(1, |message| message.since)
}

/// The first part of the encoded `message` that is newer than `version`.
pub fn too_new(schema: &MessageSchema, message: &[u8], version: u32) -> Option<TooNew> {
    if schema.since > version {
        return Some(TooNew { path: String::new(), since: schema.since });
    }
    let mut rest = message;
    while let Some((number, content)) = next_field(&mut rest) {
        let Some(field) = schema.fields.iter().find(|field| field.number == number) else { continue };
        if field.since > version {
            return Some(TooNew { path: field.json_name.to_owned(), since: field.since });
        }
        let Some(inner) = schema::message(field.message_name) else { continue };
        let content = if field.map { map_value(content) } else { content };
        if let Some(found) = too_new(inner, content, version) {
            let parts = [if field.inline { "" } else { field.json_name }, &found.path];
            let path = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(".");
            return Some(TooNew { path, ..found });
        }
    }
    None
}

/// Consumes one field. Returns its number and, if it is length-delimited, its content.
fn next_field<'a>(rest: &mut &'a [u8]) -> Option<(u32, &'a [u8])> {
    let (number, wire_type) = encoding::decode_key(rest).ok()?;
    if wire_type != WireType::LengthDelimited {
        encoding::skip_field(wire_type, number, rest, DecodeContext::default()).ok()?;
        return Some((number, &[]));
    }
    let length = usize::try_from(encoding::decode_varint(rest).ok()?).ok()?;
    Some((number, rest.split_off(..length)?))
}

fn map_value(mut entry: &[u8]) -> &[u8] {
    std::iter::from_fn(|| next_field(&mut entry)).find(|(number, _)| *number == 2).map_or(&[], |(_, value)| value)
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::batch_v1::{Job, JobSpec};
    use proto::core_v1::{PodSpec, PodTemplateSpec};

    use super::*;

    fn job(features: &[&str]) -> Vec<u8> {
        let required_node_features = features.iter().map(ToString::to_string).collect();
        let spec = PodSpec { required_node_features, start_deadline_seconds: Some(7), ..Default::default() };
        let template = Some(PodTemplateSpec { spec: Some(spec), ..Default::default() });
        let spec = JobSpec { parallelism: Some(3), template, ..Default::default() };
        Job { spec: Some(spec), ..Default::default() }.encode_to_vec()
    }

    #[test]
    fn a_new_field_is_found_by_its_path_until_its_version_is_reached() {
        let schema = schema::message("k8s.io.api.batch.v1.Job").unwrap();
        let found = TooNew { path: "spec.template.spec.requiredNodeFeatures".into(), since: 2 };
        assert_eq!(too_new(schema, &job(&["x"]), 1), Some(found));
        assert_eq!([too_new(schema, &job(&["x"]), 2), too_new(schema, &job(&[]), 1)], [None, None]);
    }

    #[test]
    fn a_new_kind_is_too_new_even_when_empty() {
        let kind = MessageSchema { since: 3, ..*schema::message("k8s.io.api.batch.v1.Job").unwrap() };
        assert_eq!(too_new(&kind, &[], 2), Some(TooNew { path: String::new(), since: 3 }));
    }

    #[test]
    fn nothing_needs_a_version_that_this_release_lacks() {
        for message in schema::messages() {
            let newest = message.fields.iter().map(|field| field.since).fold(message.since, u32::max);
            assert!(newest <= proto::CLUSTER_VERSION, "{}", message.name);
        }
    }
}
