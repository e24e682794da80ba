//! `metadata.managedFields`: who has set which fields, read and written.

use api::time::{self, Instant};
use proto::meta_v1::{FieldsV1, ManagedFieldsEntry, Time};

use super::set::Set;

/// Of those who changed an object by other ways than apply, so many are told apart.
const UPDATERS_MAX: usize = 10;
/// What the eldest of them are called together.
const ELDEST: &str = "ancient-changes";

/// Who writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writer<'a> {
    /// The name that he goes by: `kubectl-edit`.
    pub manager: &'a str,
    /// Whether he says what he wants by `apply`.
    pub applies: bool,
    /// `status`, or empty.
    pub subresource: &'a str,
    pub now: Instant,
}

/// One manager and his fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub manager: String,
    pub applies: bool,
    pub subresource: String,
    pub time: Option<Time>,
    pub fields: Set,
}

impl Entry {
    pub fn new(writer: &Writer<'_>, fields: Set) -> Entry {
        Entry {
            manager: writer.manager.to_string(),
            applies: writer.applies,
            subresource: writer.subresource.to_string(),
            time: Some(time::to_time(writer.now)),
            fields,
        }
    }

    /// What tells it from others, in Kubernetes' order: who applies comes first.
    pub fn name(&self) -> (&str, bool, &str) {
        (&self.manager, !self.applies, &self.subresource)
    }

    pub fn is_of(&self, writer: &Writer<'_>) -> bool {
        self.name() == (writer.manager, !writer.applies, writer.subresource)
    }
}

/// The entries of an object whose apiVersion this is; none where one of them can't be understood.
pub fn read(stored: &[ManagedFieldsEntry], api_version: &str) -> Vec<Entry> {
    let entry = |entry: &ManagedFieldsEntry| {
        let applies = match entry.operation.as_str() {
            "Apply" => true,
            "Update" => false,
            _ => return None,
        };
        let raw = entry.fields_v1.as_ref().map_or(&b"{}"[..], |fields| &fields.raw);
        Some(Entry {
            manager: entry.manager.clone(),
            applies,
            subresource: entry.subresource.clone(),
            time: entry.time,
            fields: Set::parse(raw).filter(|_| entry.fields_type == "FieldsV1")?,
        })
    };
    let known = stored.iter().filter(|entry| entry.api_version == api_version);
    known.map(entry).collect::<Option<Vec<Entry>>>().unwrap_or_default()
}

/// The same as they are stored, in Kubernetes' order.
pub fn write(entries: Vec<Entry>, api_version: &str) -> Vec<ManagedFieldsEntry> {
    let mut entries = with_few_updaters(entries);
    entries.retain(|entry| !entry.fields.is_empty());
    entries.sort_by(|a, b| order(a).cmp(&order(b)));
    let stored = |entry: Entry| ManagedFieldsEntry {
        manager: entry.manager,
        operation: if entry.applies { "Apply" } else { "Update" }.to_string(),
        api_version: api_version.to_string(),
        time: entry.time,
        fields_type: "FieldsV1".to_string(),
        fields_v1: Some(FieldsV1 { raw: entry.fields.json().to_string().into_bytes() }),
        subresource: entry.subresource,
    };
    entries.into_iter().map(stored).collect()
}

fn order(entry: &Entry) -> (bool, i64, &str, &str) {
    (!entry.applies, age(entry), &entry.manager, &entry.subresource)
}

fn age(entry: &Entry) -> i64 {
    entry.time.and_then(|time| time.seconds).unwrap_or(0)
}

/// Makes one of the eldest updaters where there are too many.
fn with_few_updaters(entries: Vec<Entry>) -> Vec<Entry> {
    let (mut updaters, mut others): (Vec<Entry>, Vec<Entry>) = entries.into_iter().partition(|entry| !entry.applies);
    if updaters.len() > UPDATERS_MAX {
        updaters.sort_by(|a, b| order(a).cmp(&order(b)));
        let eldest: Vec<Entry> = updaters.drain(..=updaters.len() - UPDATERS_MAX).collect();
        let mut fields = Set::default();
        let time = eldest.last().and_then(|entry| entry.time);
        eldest.into_iter().for_each(|entry| fields.extend(entry.fields));
        let manager = ELDEST.to_string();
        others.push(Entry { manager, applies: false, subresource: String::new(), time, fields });
    }
    others.extend(updaters);
    others
}
