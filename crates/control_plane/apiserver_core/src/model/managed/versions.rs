//! Managed fields are stored in the names of a kind's stored version, so that managers who use different versions of
//! kueue.x-k8s.io see each other's fields.

use std::borrow::Cow;

use api::kind::{Kind, KindInfo};
use api::kinds::kueue::v1beta1;
use proto::json::Document;
use proto::kueue_v1beta2::ClusterQueue;
use proto::meta_v1::ManagedFieldsEntry;

/// The stored `entries` in the version of `info`.
pub(super) fn shown<'a>(info: &KindInfo, entries: &'a [ManagedFieldsEntry]) -> Cow<'a, [ManagedFieldsEntry]> {
    if !is_v1beta1(info) {
        return Cow::Borrowed(entries);
    }
    let rename = v1beta1::renamed(info.kind).map(|(parent, shown, stored)| (parent, stored, shown));
    Cow::Owned(converted(entries.to_vec(), &info.api_version(), rename))
}

/// The `entries` of the version of `info` as they are stored.
pub(super) fn stored(info: &KindInfo, entries: Vec<ManagedFieldsEntry>) -> Vec<ManagedFieldsEntry> {
    if !is_v1beta1(info) {
        return entries;
    }
    converted(entries, &ClusterQueue::INFO.api_version(), v1beta1::renamed(info.kind))
}

fn is_v1beta1(info: &KindInfo) -> bool {
    (info.group, info.version) == (api::queue::GROUP, v1beta1::VERSION)
}

/// `rename` has the parent of a field, its present name and its new name.
fn converted(
    mut entries: Vec<ManagedFieldsEntry>,
    api_version: &str,
    rename: Option<(&str, &str, &str)>,
) -> Vec<ManagedFieldsEntry> {
    for entry in &mut entries {
        api_version.clone_into(&mut entry.api_version);
        if let (Some((parent, from, to)), Some(fields)) = (rename, &mut entry.fields_v1)
            && let Ok(Document(mut set)) = serde_json::from_slice(&fields.raw)
            && let Some(siblings) = set.get_mut(format!("f:{parent}")).and_then(|parent| parent.as_object_mut())
            && let Some(field) = siblings.remove(&format!("f:{from}"))
        {
            siblings.insert(format!("f:{to}"), field);
            fields.raw = set.to_string().into_bytes();
        }
    }
    entries
}
