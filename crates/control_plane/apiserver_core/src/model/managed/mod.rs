//! Who has set which fields of an object, and what follows for those who `apply`.
//!
//! ```text
//!  kubectl edit, replace, scale ...   registry --recorded--> metadata.managedFields      update in apply.rs
//!  kubectl apply --server-side        rest/apply --applied--> the object, and the same   apply in apply.rs
//!
//!  set.rs      sets of fields              place.rs  what of a value can be owned by itself, by the schema
//!  entries.rs  managers and their sets     merge.rs  a configuration laid over an object
//! ```
//!
//! All of it is functions on JSON. What controllers, the scheduler and agents write is not recorded: nobody else writes those
//! fields, and Pods by the thousand would carry the lists along.

mod apply;
mod check;
mod entries;
mod last_applied;
mod merge;
mod place;
mod set;
#[cfg(test)]
mod tests;
mod versions;

use api::kind::KindInfo;
use api::status::{self, StatusError};
use proto::json::Document;
use proto::meta_v1::{ManagedFieldsEntry, StatusCause, StatusDetails};
use proto::schema::MessageSchema;
use serde_json::Value;

use crate::model::object::AnyObject;
use crate::model::resource::{Part, Resource};
use apply::Conflict;
pub use entries::Writer;
use entries::{Entry, read, write};
use place::Place;

/// A configuration that somebody applies.
pub struct Configuration<'a> {
    pub content: &'a Value,
    /// Takes fields from other managers.
    pub force: bool,
}

/// The message whose JSON is the kind's.
pub fn message(info: &KindInfo) -> Option<&'static MessageSchema> {
    let root = format!("{}/{}", info.api_version(), info.kind);
    proto::schema::messages().iter().find(|message| message.root == root)
}

/// An object's JSON without what a writer of this part cannot change.
pub fn writable(info: &KindInfo, part: Part, json: &[u8]) -> Value {
    let mut value = serde_json::from_slice(json).map_or(Value::Null, |Document(value)| value);
    leave_writable(info, part, &mut value);
    value
}

pub fn leave_writable(info: &KindInfo, part: Part, value: &mut Value) {
    let other = if part == Part::Status { "spec" } else { "status" };
    if let Some(fields) = value.as_object_mut().filter(|_| info.status) {
        fields.remove(other);
    }
}

/// `new` with its managed fields, after `writer` has made it of `old`. A writer without a name is not recorded.
pub fn recorded(
    resource: &Resource,
    part: Part,
    old: Option<&AnyObject>,
    mut new: AnyObject,
    writer: &Writer<'_>,
) -> AnyObject {
    let known = old.map_or(&[][..], |old| &old.metadata().managed_fields);
    let given = std::mem::take(&mut new.metadata_mut().managed_fields);
    if writer.manager.is_empty() {
        new.metadata_mut().managed_fields = known.to_vec();
        return new;
    }
    let info = resource.info;
    let version = info.api_version();
    let mut entries = read(&given, &version);
    // A list of one empty entry asks to forget; an empty list comes from clients that know nothing of it.
    if entries.is_empty() && given != [ManagedFieldsEntry::default()] {
        entries = read(known, &version);
    }
    let Some(message) = message(info).filter(|_| old.is_none() || !entries.is_empty()) else { return new };
    let place = Place::of(message);
    let before = old.map_or_else(|| place.blank(), |old| writable(info, part, &old.json()));
    let mut complete = new.clone_box();
    resource.strategy.set_defaults(&mut *complete);
    let after = writable(info, part, &complete.json());
    let entries = apply::update(place, entries, &before, &after, writer);
    new.metadata_mut().managed_fields = write(entries, &version);
    new
}

/// What a configuration makes of an object of this kind, whose JSON is `live` and whose managers are `known`.
///
/// # Errors
/// 409 with a cause for each field that another manager has.
pub fn applied(
    info: &KindInfo,
    (live, known): (&Value, &[ManagedFieldsEntry]),
    configuration: &Configuration<'_>,
    writer: &Writer<'_>,
) -> Result<(Value, Vec<ManagedFieldsEntry>), StatusError> {
    let message = message(info).ok_or_else(|| status::internal_error("this kind has no schema"))?;
    let (place, version) = (Place::of(message), info.api_version());
    let entries = read(&versions::shown(info, known), &version);
    let (config, force) = (configuration.content, configuration.force);
    let mut answer = apply::apply(place, entries.clone(), (live, config), writer, force);
    if let Err(conflicts) = &answer
        && writer.manager == last_applied::MANAGER
    {
        let own = last_applied::fields(place, live, &version);
        let others: Vec<Conflict> = conflicts.iter().filter_map(|conflict| conflict.beyond(&own)).collect();
        answer =
            if others.is_empty() { apply::apply(place, entries, (live, config), writer, true) } else { Err(others) };
    }
    let (mut merged, entries) = answer.map_err(|conflicts| refused(conflicts, &version))?;
    if writer.manager == last_applied::MANAGER {
        last_applied::keep(&mut merged, config);
    }
    Ok((merged, versions::stored(info, write(entries, &version))))
}

/// The entries of the managers who own `spec.FIELD`.
pub fn owners<'a>(
    entries: &'a [ManagedFieldsEntry],
    field: &str,
) -> impl Iterator<Item = &'a ManagedFieldsEntry> + use<'a> {
    let step = format!("f:{field}");
    entries.iter().filter(move |entry| {
        let fields = entry.fields_v1.as_ref().and_then(|fields| set::Set::parse(&fields.raw));
        fields.is_some_and(|fields| fields.get("f:spec").is_some_and(|spec| spec.below.get(&step).is_some()))
    })
}

/// Takes `spec.FIELD` from its managers, because the server has overridden their value.
pub fn disown(entries: &mut [ManagedFieldsEntry], field: &str) {
    for fields in entries.iter_mut().filter_map(|entry| entry.fields_v1.as_mut()) {
        let (mut below, mut taken) = (set::Set::default(), set::Set::default());
        below.add(format!("f:{field}"), true, set::Set::default());
        taken.add("f:spec".to_owned(), false, below);
        if let Some(owned) = set::Set::parse(&fields.raw) {
            fields.raw = owned.without(&taken).json().to_string().into_bytes();
        }
    }
}

/// Whether a configuration fits the kind.
///
/// # Errors
/// What doesn't, in Kubernetes' words.
pub fn check(info: &KindInfo, configuration: &Value) -> Result<(), String> {
    message(info).map_or(Ok(()), |message| Place::of(message).check(configuration))
}

/// Removes the fields of a configuration that the kind does not have.
pub fn prune(info: &KindInfo, configuration: &mut Value) {
    if let Some(message) = message(info) {
        Place::of(message).prune(configuration);
    }
}

fn refused(mut conflicts: Vec<Conflict>, api_version: &str) -> StatusError {
    conflicts.sort_by(|a, b| a.with.name().cmp(&b.with.name()));
    let told: Vec<(String, Vec<String>)> =
        conflicts.iter().map(|conflict| (named(&conflict.with, api_version), conflict.fields.paths())).collect();
    let count: usize = told.iter().map(|(_, paths)| paths.len()).sum();
    let text = match &told[..] {
        [(who, paths)] if paths.len() == 1 => format!("1 conflict: conflict with {who}: {}", paths[0]),
        all => {
            let lines = all.iter().map(|(who, paths)| format!("conflicts with {who}:\n- {}", paths.join("\n- ")));
            format!("{count} conflicts: {}", lines.collect::<Vec<_>>().join("\n"))
        }
    };
    let cause = |who: &String, path: &String| StatusCause {
        reason: "FieldManagerConflict".to_string(),
        message: format!("conflict with {who}"),
        field: path.clone(),
    };
    let causes = told.iter().flat_map(|(who, paths)| paths.iter().map(move |path| cause(who, path))).collect();
    let mut status = status::failure(409, "Conflict", format!("Apply failed with {text}")).into_status();
    status.details = Some(StatusDetails { causes, ..StatusDetails::default() });
    status.into()
}

/// `"kubectl-edit" using batch/v1`.
fn named(entry: &Entry, api_version: &str) -> String {
    let mut text = api::field::quote(&entry.manager);
    if !entry.subresource.is_empty() {
        text += &format!(" with subresource {}", api::field::quote(&entry.subresource));
    }
    if !entry.applies {
        text += &format!(" using {api_version}");
    }
    text
}
