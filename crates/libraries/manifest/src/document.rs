//! One document of a manifest.

use std::fmt;

use serde_json::Value;

/// A YAML document, a value of a JSON stream, or an item of a `List`.
#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    pub value: Value,
    /// The line on which it starts, from 1. The items of a JSON `List` have the line of the list.
    pub line: usize,
    /// The first 100 keys that a mapping repeats. `value` holds the last occurrence of each, as in Kubernetes.
    pub duplicates: Vec<Duplicate>,
}

/// A repeated key. It displays as Kubernetes reports it: `duplicate field "spec.suspend"`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// For example `spec.containers[0].name`.
    pub path: String,
}

impl fmt::Display for Duplicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "duplicate field {:?}", self.path)
    }
}
