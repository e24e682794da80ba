//! Columns of kubectl's tables, and how their cells show times, containers and selectors.

use std::collections::BTreeMap;

use proto::core_v1::Container;
use proto::meta_v1::{LabelSelector, ObjectMeta};
use serde_json::{Value, json};

use crate::time::{self, Instant};

/// One column of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Column {
    /// Its title.
    pub name: &'static str,
    /// OpenAPI type of the cells: string, integer, boolean.
    pub cell: &'static str,
    /// `name` marks the column by which rows are addressed.
    pub format: &'static str,
    /// One sentence on what it shows.
    pub description: &'static str,
    /// 0: always shown; 1: only with `-o wide`.
    pub priority: u8,
}

/// The object's name.
pub const NAME: Column = Column {
    name: "Name",
    cell: "string",
    format: "name",
    description: "Name of the object, unique among objects of its kind in its namespace.",
    priority: 0,
};

/// The object's age.
pub const AGE: Column = column("Age", "string", "Time since the object was created.");

pub(crate) const fn column(name: &'static str, cell: &'static str, description: &'static str) -> Column {
    Column { name, cell, format: "", description, priority: 0 }
}

/// A column that only `-o wide` shows.
pub(crate) const fn wide(name: &'static str, description: &'static str) -> Column {
    Column { name, cell: "string", format: "", description, priority: 1 }
}

pub(crate) const NONE: &str = "<none>";

/// A cell of [`NAME`].
pub(crate) fn name(meta: &ObjectMeta) -> Value {
    json!(meta.name)
}

/// A cell of [`AGE`].
pub(crate) fn age(meta: &ObjectMeta, now: Instant) -> Value {
    json!(ago(time::opt(&meta.creation_timestamp), now))
}

/// How long ago that was; `<unknown>` without a time.
pub(crate) fn ago(at: Option<Instant>, now: Instant) -> String {
    at.map_or_else(|| "<unknown>".to_string(), |at| crate::duration::human(now - at))
}

/// Names and images of containers, each joined by commas.
pub(crate) fn containers(containers: &[Container]) -> (String, String) {
    let join = |part: fn(&Container) -> &str| containers.iter().map(part).collect::<Vec<_>>().join(",");
    (join(|c| c.name.as_str()), join(|c| c.image.as_str()))
}

pub(crate) fn labels(labels: &BTreeMap<String, String>) -> String {
    or_none(&labels.iter().map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>().join(",")).to_string()
}

/// A selector in the text form of `-l`.
pub(crate) fn selector(selector: &Option<LabelSelector>) -> String {
    let Some(selector) = selector else { return NONE.to_string() };
    let mut parts: Vec<String> = selector.match_labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    for requirement in &selector.match_expressions {
        let key = &requirement.key;
        let mut values = requirement.values.clone();
        values.sort();
        let values = values.join(",");
        parts.push(match requirement.operator.as_str() {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "DoesNotExist" => format!("!{key}"),
            _ => key.clone(),
        });
    }
    parts.sort();
    or_none(&parts.join(",")).to_string()
}

pub(crate) fn or_none(text: &str) -> &str {
    if text.is_empty() { NONE } else { text }
}
