//! The managed part of an object's metadata: what the server sets, and what a writer cannot change.

use api::status;
use api::time::{Instant, to_time};
use apiserver_core::model::object::{AnyObject, Object};
use apiserver_core::model::resource::Target;
use proto::meta_v1::ObjectMeta;

use super::StatusError;

/// What the writer of a new object has set among the fields that the server replaces.
pub(super) struct Proposed {
    pub uid: String,
    pub has_name: bool,
    pub has_creation_time: bool,
    /// `status.createdBy` of a Pod.
    pub creator: String,
}

impl Proposed {
    pub fn of(sent: &AnyObject) -> Proposed {
        let meta = sent.metadata();
        Proposed {
            uid: meta.uid.clone(),
            has_name: !meta.name.is_empty(),
            has_creation_time: api::time::opt(&meta.creation_timestamp).is_some(),
            creator: super::history::pod_creator(sent).to_owned(),
        }
    }
}

/// Gives a new object its identity. Answers whether its name was generated.
///
/// # Errors
/// 400 for a namespace other than the request's, or a resourceVersion.
pub(super) fn for_create(object: &mut dyn Object, target: Target<'_>, now: Instant) -> Result<bool, StatusError> {
    let namespaced = target.resource.info.namespaced;
    let meta = object.metadata_mut();
    // One that is no number is none, as for Kubernetes.
    if meta.resource_version.parse::<u64>().is_ok_and(|version| version != 0) {
        return Err(status::bad_request("resourceVersion should not be set on objects to be created"));
    }
    meta.resource_version.clear();
    place(meta, target, namespaced)?;
    let generated = meta.name.is_empty() && !meta.generate_name.is_empty();
    if generated {
        meta.name = api::meta::generate_name(&meta.generate_name, rand::random());
    }
    // `Uuid::new_v4` makes a system call.
    meta.uid = uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string();
    meta.creation_timestamp = Some(to_time(now));
    meta.deletion_timestamp = None;
    meta.deletion_grace_period_seconds = None;
    meta.self_link.clear();
    Ok(generated)
}

fn place(meta: &mut ObjectMeta, target: Target<'_>, namespaced: bool) -> Result<(), StatusError> {
    if !namespaced {
        meta.namespace.clear();
    } else if meta.namespace.is_empty() {
        meta.namespace = target.namespace.to_string();
    } else if meta.namespace != target.namespace {
        return Err(status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}

/// Carries over what a writer cannot change; the resourceVersion has been taken out before.
///
/// # Errors
/// 400 for another name or namespace than the request's, 409 for another uid.
pub(super) fn for_update(new: &mut dyn Object, old: &dyn Object, target: Target<'_>) -> Result<(), StatusError> {
    let info = target.resource.info;
    let was = old.metadata();
    let meta = new.metadata_mut();
    if meta.name.is_empty() {
        meta.name = was.name.clone();
    }
    if meta.name != target.name {
        return Err(status::bad_request(format!(
            "the name of the object ({}) does not match the name on the URL ({})",
            meta.name, target.name
        )));
    }
    place(meta, target, info.namespaced)?;
    if !meta.uid.is_empty() && meta.uid != was.uid {
        return Err(status::precondition_failed(info, target.name, "UID", &meta.uid, &was.uid));
    }
    meta.uid = was.uid.clone();
    meta.creation_timestamp = was.creation_timestamp;
    // Nobody takes a deletion back. Who begins one by an update is refused by validation.
    meta.deletion_timestamp = was.deletion_timestamp.or(meta.deletion_timestamp);
    meta.deletion_grace_period_seconds = meta.deletion_grace_period_seconds.or(was.deletion_grace_period_seconds);
    meta.generation = was.generation;
    meta.self_link.clear();
    Ok(())
}

/// Keeps all metadata as it was, but for who has set what.
pub(super) fn keep(new: &mut dyn Object, old: &dyn Object) {
    let meta = new.metadata_mut();
    let managed_fields = std::mem::take(&mut meta.managed_fields);
    *meta = ObjectMeta { managed_fields, resource_version: String::new(), ..old.metadata().clone() };
}

/// Whether two versions differ only in when somebody has set what: such a write changes nothing.
pub(super) fn only_times(new: &dyn Object, old: &dyn Object) -> bool {
    let (entries, before) = (&new.metadata().managed_fields, &old.metadata().managed_fields);
    if entries == before || entries.len() != before.len() {
        return false;
    }
    let mut new = new.clone_box();
    let meta = new.metadata_mut();
    meta.resource_version.clone_from(&old.metadata().resource_version);
    for (entry, before) in meta.managed_fields.iter_mut().zip(before) {
        entry.time = before.time;
    }
    new.same(old)
}
