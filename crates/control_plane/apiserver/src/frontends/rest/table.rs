//! Tables: what `kubectl get` prints is computed here, not in kubectl.
//!
//! ```text
//! Accept: application/json;as=Table;v=v1;g=meta.k8s.io
//!   {"kind":"Table","columnDefinitions":[{name,type,format,description,priority}],
//!    "rows":[{"cells":["pi","Complete","1/1",...],"object":{PartialObjectMetadata}}]}
//! ```
//!
//! Columns and cells are each kind's own; priority 1 marks the columns that only `-o wide` shows, whose cells are always sent.

use api::columns::Column;
use api::kind::KindInfo;
use api::time::Instant;
use apiserver_core::model::object::AnyObject;
use proto::json::Document;
use serde_json::{Value, json};

/// What stands in the `object` of each row (`includeObject`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Include {
    None,
    Metadata,
    Object,
}

impl Include {
    /// From the query parameter; `None` for a value that does not exist.
    pub fn parse(text: &str) -> Option<Include> {
        Some(match text {
            "" | "Metadata" => Include::Metadata,
            "None" => Include::None,
            "Object" => Include::Object,
            _ => return None,
        })
    }
}

/// Metadata of a table: that of the list it stands for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableMeta {
    pub resource_version: String,
    pub continue_token: String,
    pub remaining: Option<i64>,
}

/// The table of `objects`, all of one kind. `version` is that of meta.k8s.io (`v1`).
/// `with_columns` is false after a watch's first event.
pub fn table<'a>(
    info: &KindInfo,
    objects: impl IntoIterator<Item = &'a AnyObject>,
    meta: &TableMeta,
    (include, version): (Include, &str),
    with_columns: bool,
    now: Instant,
) -> Value {
    let rows: Vec<Value> = objects.into_iter().map(|object| row(object, include, version, now)).collect();
    let definitions = match with_columns {
        true => Value::Array(info.columns.iter().map(definition).collect()),
        false => Value::Null,
    };
    let mut metadata = json!({"resourceVersion": meta.resource_version});
    if !meta.continue_token.is_empty() {
        metadata["continue"] = json!(meta.continue_token);
    }
    if let Some(remaining) = meta.remaining {
        metadata["remainingItemCount"] = json!(remaining);
    }
    json!({
        "kind": "Table",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": metadata,
        "columnDefinitions": definitions,
        "rows": rows,
    })
}

fn definition(column: &Column) -> Value {
    json!({
        "name": column.name,
        "type": column.cell,
        "format": column.format,
        "description": column.description,
        "priority": column.priority,
    })
}

fn row(object: &AnyObject, include: Include, version: &str, now: Instant) -> Value {
    let shown = match include {
        Include::None => Value::Null,
        Include::Metadata => partial_metadata(object, version),
        Include::Object => value_of(&object.json()),
    };
    json!({"cells": object.cells(now), "object": shown})
}

/// `PartialObjectMetadata` of an object.
pub fn partial_metadata(object: &AnyObject, version: &str) -> Value {
    let metadata = proto::json::to_vec(object.metadata());
    json!({
        "kind": "PartialObjectMetadata",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": value_of(&metadata),
    })
}

fn value_of(json: &[u8]) -> Value {
    serde_json::from_slice(json).map_or(Value::Null, |Document(value)| value)
}

#[cfg(test)]
mod tests {
    use api::kind::Kind;
    use proto::core_v1::ConfigMap;

    use super::*;

    #[test]
    fn a_table_has_columns_rows_and_the_lists_metadata() {
        let metadata = proto::meta_v1::ObjectMeta { name: "c".into(), ..Default::default() };
        let object: AnyObject = Box::new(ConfigMap { metadata: Some(metadata), ..Default::default() });
        let list = TableMeta { resource_version: "7".into(), continue_token: "t".into(), remaining: Some(3) };
        let shown = (Include::Metadata, "v1");
        let table = table(ConfigMap::INFO, [&object], &list, shown, true, Instant::default());
        assert_eq!(table["metadata"], json!({"resourceVersion": "7", "continue": "t", "remainingItemCount": 3}));
        assert_eq!(table["columnDefinitions"][0]["format"], "name");
        assert_eq!(table["rows"][0]["cells"], json!(["c", "0", "<unknown>"]));
        assert_eq!(table["rows"][0]["object"]["kind"], "PartialObjectMetadata");
        assert_eq!(table["rows"][0]["object"]["metadata"]["name"], "c");
    }
}
