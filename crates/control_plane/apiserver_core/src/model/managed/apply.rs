//! What a write makes of the managers' entries, and with apply of the object.
//!
//! ```text
//!  update   what changed is the writer's now, and nobody else's
//!  apply    said        what the configuration says is his; where it differs from what is there, and is somebody else's,
//!                       that is a conflict
//!           unsaid      what he said the last time, and nobody else has, goes
//! ```

use std::sync::LazyLock;

use serde_json::Value;

use super::entries::{Entry, Writer};
use super::place::{Difference, Place};
use super::set::Set;

/// Who has all that was there before somebody applied for the first time.
const BEFORE: &str = "before-first-apply";

/// What tells which object it is, or is the server's to say. Nobody has it.
static IDENTITY: LazyLock<Set> = LazyLock::new(|| {
    let json =
        br#"{"f:apiVersion":{},"f:kind":{},"f:metadata":{".":{},"f:name":{},"f:namespace":{},"f:creationTimestamp":{},
        "f:selfLink":{},"f:uid":{},"f:generation":{},"f:managedFields":{},"f:resourceVersion":{}}}"#;
    Set::parse(json).expect("it is written as sets are")
});

/// Fields that somebody else has, and an apply would change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    pub with: Entry,
    pub fields: Set,
}

impl Conflict {
    /// What is left of it beside `own` fields.
    pub fn beyond(&self, own: &Set) -> Option<Conflict> {
        let fields = self.fields.without(own);
        (!fields.is_empty()).then(|| Conflict { with: self.with.clone(), fields })
    }
}

/// The entries after `writer` has made `new` of `old`.
pub fn update(place: Place, mut entries: Vec<Entry>, old: &Value, new: &Value, writer: &Writer<'_>) -> Vec<Entry> {
    let difference = place.compare(old, new);
    take(&mut entries, &difference);
    let fields = difference.changed.without(&IDENTITY);
    if fields.is_empty() {
        return entries;
    }
    let mut entry = Entry::new(writer, fields);
    if let Some(at) = entries.iter().position(|entry| entry.is_of(writer)) {
        entry.fields.extend(entries.swap_remove(at).fields);
    }
    entries.push(entry);
    entries
}

/// Takes from all what changed and what is gone.
fn take(entries: &mut [Entry], difference: &Difference) {
    for entry in entries {
        entry.fields = entry.fields.without(&difference.changed).without(&difference.removed);
    }
}

/// What `config` makes of `live`, and the entries then.
///
/// # Errors
/// Conflicts, unless `force`.
pub fn apply(
    place: Place,
    mut entries: Vec<Entry>,
    (live, config): (&Value, &Value),
    writer: &Writer<'_>,
    force: bool,
) -> Result<(Value, Vec<Entry>), Vec<Conflict>> {
    if entries.is_empty() {
        let before = Writer { manager: BEFORE, applies: false, ..*writer };
        entries = update(place, entries, &place.blank(), live, &before);
    }
    let last = entries.iter().position(|entry| entry.is_of(writer)).map(|at| entries.swap_remove(at));
    let said = place.fields(config);
    let mut merged = place.merge(live, config);
    if let Some(last) = &last {
        let mut owned = said.clone();
        entries.iter().for_each(|entry| owned.extend(entry.fields.clone()));
        let unsaid = place.with_objects(&last.fields).without(&place.with_ways(&owned));
        place.remove(&mut merged, &unsaid);
    }
    let difference = place.compare(live, &merged);
    let conflicts = entries.iter().map(|entry| (entry, entry.fields.common(&difference.changed)));
    let conflicts = conflicts.filter(|(_, fields)| !fields.is_empty());
    let conflicts: Vec<Conflict> = conflicts.map(|(with, fields)| Conflict { with: with.clone(), fields }).collect();
    if !force && !conflicts.is_empty() {
        return Err(conflicts);
    }
    take(&mut entries, &difference);
    let mut entry = Entry::new(writer, said.without(&IDENTITY));
    if merged == *live {
        entry.time = last.and_then(|last| last.time);
    }
    entries.push(entry);
    Ok((merged, entries))
}
