//! Replaces a `List`, or a typed list such as a `JobList`, by its items.

use serde_json::Value;

use crate::document::{Document, Duplicate};
use crate::error::{Error, Position, Problem};
use crate::tree::Parsed;

/// No real type has a longer `apiVersion` and `kind`. The limit bounds what a list copies into each item.
const MAX_INHERITED: usize = 400;

/// Appends the objects of `parsed` to `objects`.
pub fn flatten(parsed: Parsed, objects: &mut Vec<Document>) -> Result<(), Error> {
    let Parsed { mut document, item_lines } = parsed;
    let position = Position { line: document.line, column: 1 };
    let found = match &document.value {
        Value::Object(_) => None,
        Value::Array(_) => Some("a list; separate objects with '---' or put them in the items of a List"),
        Value::String(_) => Some("a string"),
        Value::Number(_) => Some("a number"),
        Value::Bool(_) => Some("a boolean"),
        Value::Null => Some("null"),
    };
    if let Some(found) = found {
        return Err(Problem::NotAnObject(found).at(position));
    }
    let item_kind = document.value["kind"].as_str().and_then(|kind| kind.strip_suffix("List")).map(str::to_owned);
    let Some(item_kind) = item_kind.filter(|_| document.value.get("items").is_some()) else {
        objects.push(document);
        return Ok(());
    };
    // Keeping only the last `items` would drop whole objects.
    if document.duplicates.iter().any(|duplicate| duplicate.path == "items") {
        return Err(Problem::Syntax("the List repeats \"items\"; separate Lists with '---'".to_owned()).at(position));
    }
    let items = match document.value["items"].take() {
        Value::Array(items) => items,
        Value::Null => Vec::new(),
        _ => return Err(Problem::Items.at(position)),
    };
    for (index, mut value) in items.into_iter().enumerate() {
        // The API omits the type of the items of a typed list.
        if value.is_object() && !item_kind.is_empty() && value["kind"].is_null() && value["apiVersion"].is_null() {
            let api_version = document.value["apiVersion"].as_str().unwrap_or_default();
            if item_kind.len() + api_version.len() <= MAX_INHERITED {
                value["kind"] = item_kind.as_str().into();
                value["apiVersion"] = api_version.into();
            }
        }
        let prefix = format!("items[{index}].");
        let paths = document.duplicates.iter().filter_map(|duplicate| duplicate.path.strip_prefix(&prefix));
        let duplicates = paths.map(|path| Duplicate { path: path.to_owned() }).collect();
        let line = item_lines.get(index).copied().unwrap_or(document.line);
        flatten(Parsed { document: Document { value, line, duplicates }, item_lines: Vec::new() }, objects)?;
    }
    Ok(())
}
