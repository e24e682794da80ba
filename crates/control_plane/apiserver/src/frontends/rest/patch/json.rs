//! JSON patch (RFC 6902) on a value.
//!
//! ```text
//! [{"op":"test","path":"/spec/parallelism","value":2},
//!  {"op":"replace","path":"/spec/parallelism","value":4}]
//! ```
//!
//! All operations hold or none: the caller applies them to a copy.

use proto::json::Document;
use serde::Deserialize;
use serde_json::Value;

use super::{MAX_DEPTH, PatchError};

/// More operations than this in one patch are refused with 413.
pub const MAX_OPERATIONS: usize = 10_000;
/// Bytes that the copies of one patch may add together. Forty of them could else double a document forty times.
const MAX_COPIED: usize = 3 << 20;
/// List elements that one patch may push aside, and bytes that it may move.
const MAX_SHIFTED: usize = 100_000_000;

#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "lowercase")]
enum Operation {
    Add { path: String, value: Option<Document> },
    Remove { path: String },
    Replace { path: String, value: Option<Document> },
    Move { from: String, path: String },
    Copy { from: String, path: String },
    Test { path: String, value: Option<Document> },
}

/// Applies `patch` (a list of operations) to `target`.
pub fn apply(target: Value, patch: &Value) -> Result<Value, PatchError> {
    let operations = patch.as_array().filter(|items| items.iter().all(Value::is_object));
    let operations =
        operations.ok_or_else(|| PatchError::BadRequest("a JSON patch must be a list of operations".into()))?;
    if operations.len() > MAX_OPERATIONS {
        return Err(PatchError::TooLarge(format!(
            "The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {}",
            operations.len()
        )));
    }
    let mut work = Work { document: target, copied: 0, shifted: 0 };
    for (at, operation) in operations.iter().enumerate() {
        let done = Operation::deserialize(operation).map_err(|error| error.to_string());
        done.and_then(|operation| work.step(operation))
            .map_err(|problem| PatchError::Unprocessable(format!("operation {at}: {problem}")))?;
    }
    Ok(work.document)
}

struct Work {
    document: Value,
    copied: usize,
    shifted: usize,
}

impl Work {
    fn step(&mut self, operation: Operation) -> Result<(), String> {
        match operation {
            Operation::Add { path, value } => self.insert(&path, content(value)),
            Operation::Remove { path } => self.remove(&path).map(drop),
            Operation::Replace { path, value } => {
                let value = shallow(&path, content(value))?;
                *self.document.pointer_mut(&path).ok_or_else(|| absent(&path))? = value;
                Ok(())
            }
            Operation::Move { from, path } if path.starts_with(&format!("{from}/")) => {
                Err(format!("cannot move {from} into itself"))
            }
            Operation::Move { from, path } => {
                let value = self.remove(&from)?;
                shift(&mut self.shifted, size(&value))?;
                self.insert(&path, value)
            }
            Operation::Copy { from, path } => {
                let value = self.document.pointer(&from).ok_or_else(|| absent(&from))?;
                self.copied += size(value);
                if self.copied > MAX_COPIED {
                    return Err(format!("the copy operations of a patch may add at most {MAX_COPIED} bytes"));
                }
                let value = value.clone();
                self.insert(&path, value)
            }
            Operation::Test { path, value } => match (self.document.pointer(&path), content(value)) {
                (Some(found), value) if same(found, &value) => Ok(()),
                (None, Value::Null) => Ok(()),
                _ => Err(format!("testing value {path} failed")),
            },
        }
    }

    fn insert(&mut self, path: &str, value: Value) -> Result<(), String> {
        let value = shallow(path, value)?;
        let Some((parent, key)) = split(path) else {
            self.document = value;
            return Ok(());
        };
        match self.document.pointer_mut(parent) {
            Some(Value::Object(fields)) => {
                fields.insert(key, value);
            }
            Some(Value::Array(items)) => {
                let at = if key == "-" { items.len() } else { index(&key, items.len() + 1)? };
                shift(&mut self.shifted, items.len() - at)?;
                items.insert(at, value);
            }
            _ => return Err(absent(parent)),
        }
        Ok(())
    }

    fn remove(&mut self, path: &str) -> Result<Value, String> {
        let (parent, key) = split(path).ok_or("cannot remove the root of the object")?;
        match self.document.pointer_mut(parent) {
            Some(Value::Object(fields)) => fields.remove(&key).ok_or_else(|| absent(path)),
            Some(Value::Array(items)) => {
                let at = index(&key, items.len())?;
                shift(&mut self.shifted, items.len() - at)?;
                Ok(items.remove(at))
            }
            _ => Err(absent(parent)),
        }
    }
}

/// No value is null.
fn content(value: Option<Document>) -> Value {
    value.map_or(Value::Null, |Document(value)| value)
}

fn absent(path: &str) -> String {
    format!("path {path} does not exist")
}

fn shift(shifted: &mut usize, items: usize) -> Result<(), String> {
    *shifted += items;
    if *shifted > MAX_SHIFTED {
        Err("the patch shifts too many list elements; split it or replace the whole list".to_string())
    } else {
        Ok(())
    }
}

/// `/a/b` is (`/a`, `b`); the whole document has no parent.
fn split(path: &str) -> Option<(&str, String)> {
    let (parent, key) = path.rsplit_once('/')?;
    Some((parent, key.replace("~1", "/").replace("~0", "~")))
}

fn index(key: &str, end: usize) -> Result<usize, String> {
    key.parse().ok().filter(|at| *at < end).ok_or_else(|| format!("invalid list index {key}"))
}

/// The value, if the document does not become too deep by it.
fn shallow(path: &str, value: Value) -> Result<Value, String> {
    fn depth(value: &Value) -> usize {
        match value {
            Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
            Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
            _ => 0,
        }
    }
    match path.matches('/').count() + depth(&value) > MAX_DEPTH {
        true => Err(format!("an object may be nested at most {MAX_DEPTH} levels deep")),
        false => Ok(value),
    }
}

/// Bytes of the value as JSON, about.
fn size(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() + 2,
        Value::Array(items) => 2 + items.iter().map(|item| size(item) + 1).sum::<usize>(),
        Value::Object(fields) => 2 + fields.iter().map(|(name, value)| name.len() + size(value) + 4).sum::<usize>(),
        _ => 4,
    }
}

/// Equality of JSON values: numbers by value, not by how they are written.
fn same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => a == b || a.as_f64() == b.as_f64(),
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(k, v)| b.get(k).is_some_and(|w| same(v, w)))
        }
        _ => a == b,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn run(target: Value, patch: Value) -> Result<Value, PatchError> {
        apply(target, &patch)
    }

    #[test]
    fn every_operation_of_the_rfc() {
        let target = json!({"a": {"b": [1, 2]}, "c/d": 1, "e~f": 2});
        let patch = json!([
            {"op": "add", "path": "/a/b/1", "value": 9},
            {"op": "add", "path": "/a/b/-", "value": 8},
            {"op": "remove", "path": "/c~1d"},
            {"op": "replace", "path": "/e~0f", "value": {"x": null}},
            {"op": "copy", "from": "/a/b/0", "path": "/g"},
            {"op": "move", "from": "/g", "path": "/h"},
            {"op": "test", "path": "/h", "value": 1.0},
        ]);
        let want = json!({"a": {"b": [1, 9, 2, 8]}, "e~f": {"x": null}, "h": 1});
        assert_eq!(run(target, patch), Ok(want));
    }

    #[test]
    fn a_value_is_taken_as_it_is() {
        // serde_json would take the text for JSON.
        let value = json!({"$serde_json::private::RawValue": "[1]"});
        let patch = json!([{"op": "add", "path": "/a", "value": value}, {"op": "add", "path": "/b", "value": null}]);
        let patched = run(json!({}), patch).expect("it fits");
        assert_eq!(patched["a"]["$serde_json::private::RawValue"], "[1]");
        assert_eq!(patched["b"], Value::Null);
    }

    #[test]
    fn what_does_not_fit_is_refused() {
        for patch in [
            json!({"op": "test", "path": "/a", "value": 2}),
            json!({"op": "remove", "path": "/b"}),
            json!({"op": "remove", "path": ""}),
            json!({"op": "replace", "path": "/b/c", "value": 1}),
            json!({"op": "add", "path": "/a/7", "value": 1}),
            json!({"op": "move", "from": "/a", "path": "/a/0"}),
            json!({"op": "add", "value": 1}),
            json!({"op": "fly", "path": "/a"}),
        ] {
            let refused = run(json!({"a": [1]}), json!([patch]));
            assert!(matches!(refused, Err(PatchError::Unprocessable(_))), "{patch}: {refused:?}");
        }
    }

    #[test]
    fn copies_can_neither_fill_the_memory_nor_the_stack() {
        let start = json!({"a": "x".repeat(100)});
        let doubling: Vec<Value> =
            (0..40).map(|at| json!({"op": "copy", "from": "", "path": format!("/{at}")})).collect();
        let refused = run(start.clone(), Value::Array(doubling)).expect_err("too much");
        assert!(format!("{refused:?}").contains("may add at most 3145728 bytes"), "{refused:?}");
        let nesting = vec![json!({"op": "copy", "from": "", "path": "/a"}); MAX_OPERATIONS];
        let refused = run(json!({}), Value::Array(nesting)).expect_err("too deep");
        assert!(format!("{refused:?}").contains("500 levels deep"), "{refused:?}");
    }

    #[test]
    fn an_object_is_no_patch_and_too_many_operations_are_refused() {
        assert!(matches!(run(json!({}), json!({})), Err(PatchError::BadRequest(_))));
        let many = Value::Array(vec![json!({"op": "test", "path": "", "value": {}}); MAX_OPERATIONS + 1]);
        assert!(matches!(run(json!({}), many), Err(PatchError::TooLarge(_))));
    }
}
