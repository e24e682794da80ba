//! Builds JSON values from parser events: keys, merges, aliases, duplicates, and the limits on all of them.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;

use serde_json::{Map, Value};

use crate::document::{Document, Duplicate};
use crate::error::Problem;
use crate::scalar::{self, Scalar};
use crate::{MAX_COPIED_BYTES, MAX_COPIED_VALUES, MAX_DEPTH};

/// Kubernetes also stops listing problems at this number.
const MAX_DUPLICATES: usize = 100;

/// Keys are cut to this many characters in the path of a duplicate.
const MAX_SHOWN_KEY: usize = 320;

/// A document before its `List` is flattened.
#[derive(Debug, PartialEq)]
pub struct Parsed {
    pub document: Document,
    /// The line of each entry of its top-level `items`.
    pub item_lines: Vec<usize>,
}

/// What anchors and aliases have copied so far in the whole input.
#[derive(Clone, Copy, Debug, Default)]
pub struct Copied {
    values: usize,
    bytes: usize,
}

impl Copied {
    /// Accounts for a copy of `value`, and returns how many levels of mappings and lists it has.
    fn add(&mut self, value: &Value) -> Result<usize, Problem> {
        self.values += 1;
        let mut levels = 0;
        match value {
            Value::String(text) => self.bytes += text.len(),
            Value::Array(items) => {
                levels = 1;
                for item in items {
                    levels = levels.max(1 + self.add(item)?);
                }
            }
            Value::Object(members) => {
                levels = 1;
                for (key, member) in members {
                    self.values += 1;
                    self.bytes += key.len();
                    levels = levels.max(1 + self.add(member)?);
                }
            }
            _ => {}
        }
        if self.values > MAX_COPIED_VALUES || self.bytes > MAX_COPIED_BYTES {
            return Err(Problem::ExcessiveAliasing);
        }
        Ok(levels)
    }
}

/// The documents of one section, and the state of the one that is being read.
#[derive(Debug, Default)]
pub struct Tree {
    pub documents: Vec<Parsed>,
    pub copied: Copied,
    open: Vec<Open>,
    anchors: HashMap<String, Value>,
    duplicates: Vec<Duplicate>,
    item_lines: Vec<usize>,
}

/// A collection whose end has not been read.
#[derive(Debug)]
struct Open {
    collection: Collection,
    anchor: Option<String>,
    line: usize,
}

#[derive(Debug)]
enum Collection {
    List(Vec<Value>),
    Mapping(Mapping),
}

#[derive(Debug, Default)]
struct Mapping {
    members: Map<String, Value>,
    /// Keys that only a merge has set. Overriding them is not a duplicate.
    merged: HashSet<String>,
    /// The key whose value comes next.
    key: Option<Key>,
}

#[derive(Debug)]
enum Key {
    Name(String),
    Merge,
}

impl Tree {
    pub fn new(copied: Copied) -> Tree {
        Tree { copied, ..Tree::default() }
    }

    pub fn scalar(&mut self, scalar: Scalar, anchor: Option<String>, line: usize) -> Result<(), Problem> {
        let value = match (scalar, self.awaiting_key()) {
            (Scalar::Merge, Some(mapping)) => {
                mapping.key = Some(Key::Merge);
                return Ok(());
            }
            (Scalar::Merge, None) => "<<".into(),
            (Scalar::Float(float), Some(_)) => scalar::float_key(float).into(),
            (Scalar::Float(float), None) if float.is_finite() => scalar::number(float),
            (Scalar::Float(_), None) => return Err(Problem::NotFinite),
            (Scalar::Value(value), _) => value,
        };
        self.add(value, anchor, line)
    }

    pub fn alias(&mut self, anchor: &str, line: usize) -> Result<(), Problem> {
        let value = self.anchors.get(anchor).ok_or(Problem::UnknownAlias)?;
        if self.open.len() + self.copied.add(value)? > MAX_DEPTH {
            return Err(Problem::TooDeep);
        }
        self.add(value.clone(), None, line)
    }

    pub fn open_list(&mut self, anchor: Option<String>, line: usize) -> Result<(), Problem> {
        self.push(Open { collection: Collection::List(Vec::new()), anchor, line })
    }

    pub fn open_mapping(&mut self, anchor: Option<String>, line: usize) -> Result<(), Problem> {
        self.push(Open { collection: Collection::Mapping(Mapping::default()), anchor, line })
    }

    /// Ends the innermost collection.
    pub fn close(&mut self) -> Result<(), Problem> {
        let Some(Open { collection, anchor, line }) = self.open.pop() else { return Ok(()) };
        let value = match collection {
            Collection::List(items) => Value::Array(items),
            Collection::Mapping(mapping) => Value::Object(mapping.members),
        };
        self.add(value, anchor, line)
    }

    fn push(&mut self, open: Open) -> Result<(), Problem> {
        if self.open.len() == MAX_DEPTH {
            return Err(Problem::TooDeep);
        }
        if let Some(anchor) = &open.anchor {
            self.anchors.remove(anchor);
        }
        self.open.push(open);
        Ok(())
    }

    fn awaiting_key(&mut self) -> Option<&mut Mapping> {
        match &mut self.open.last_mut()?.collection {
            Collection::Mapping(mapping) if mapping.key.is_none() => Some(mapping),
            _ => None,
        }
    }

    /// Puts a complete value into the innermost collection, or ends the document with it.
    fn add(&mut self, value: Value, anchor: Option<String>, line: usize) -> Result<(), Problem> {
        if let Some(anchor) = anchor {
            self.copied.add(&value)?;
            self.anchors.insert(anchor, value.clone());
        }
        if let [Open { collection: Collection::Mapping(root), .. }, Open { collection: Collection::List(items), .. }] =
            &self.open[..]
            && matches!(&root.key, Some(Key::Name(key)) if key == "items")
        {
            self.item_lines.truncate(items.len());
            self.item_lines.push(line);
        }
        match self.open.last_mut().map(|open| &mut open.collection) {
            None => self.end_document(value, line),
            Some(Collection::List(items)) => items.push(value),
            Some(Collection::Mapping(mapping)) => match mapping.key.take() {
                None => {
                    let key = key(value)?;
                    let repeated = mapping.members.contains_key(&key) && !mapping.merged.remove(&key);
                    mapping.key = Some(Key::Name(key));
                    if repeated && self.duplicates.len() < MAX_DUPLICATES {
                        self.duplicates.push(Duplicate { path: self.path() });
                    }
                }
                Some(Key::Name(key)) => drop(mapping.members.insert(key, value)),
                Some(Key::Merge) => mapping.merge(value)?,
            },
        }
        Ok(())
    }

    fn end_document(&mut self, value: Value, line: usize) {
        self.anchors = HashMap::new();
        let document = Document { value, line, duplicates: std::mem::take(&mut self.duplicates) };
        let item_lines = std::mem::take(&mut self.item_lines);
        if !document.value.is_null() {
            self.documents.push(Parsed { document, item_lines });
        }
    }

    /// The field path of the value that comes next.
    fn path(&self) -> String {
        let mut path = String::new();
        for open in &self.open {
            let dot = if path.is_empty() { "" } else { "." };
            let written = match &open.collection {
                Collection::List(items) => write!(path, "[{}]", items.len()),
                Collection::Mapping(Mapping { key: Some(Key::Name(key)), .. }) => {
                    write!(path, "{dot}{key:.MAX_SHOWN_KEY$}")
                }
                Collection::Mapping(_) => Ok(()),
            };
            written.expect("writing to a String cannot fail");
        }
        path
    }
}

impl Mapping {
    /// Applies `<<`. As in kubectl, it overrides the keys above it, and the first mapping of a list wins.
    fn merge(&mut self, value: Value) -> Result<(), Problem> {
        let sources = match value {
            Value::Null => Vec::new(),
            Value::Array(sources) => sources,
            source => vec![source],
        };
        for source in sources.into_iter().rev() {
            let Value::Object(members) = source else { return Err(Problem::Merge) };
            for (key, member) in members {
                if self.members.insert(key.clone(), member).is_none() {
                    self.merged.insert(key);
                }
            }
        }
        Ok(())
    }
}

fn key(value: Value) -> Result<String, Problem> {
    match value {
        Value::String(text) => Ok(text),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        Value::Null => Err(Problem::Key("null; quote it")),
        Value::Array(_) => Err(Problem::Key("a list")),
        Value::Object(_) => Err(Problem::Key("a mapping; render or quote a {{ template }}")),
    }
}
