//! Reads a stream of JSON values.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::{Error, Position, Problem};
use crate::scalar::{self, Scalar};
use crate::stream::is_blank;
use crate::tree::{Copied, Tree};

/// Reads values until the end of `text`. Comments may stand between them.
pub fn parse(text: &str, start: Position, copied: Copied) -> Result<Tree, Error> {
    let mut tree = Tree::new(copied);
    let (mut rest, mut position) = (text, start);
    loop {
        let value = skip_comments(rest);
        position = position.after(&rest[..rest.len() - value.len()]);
        let Some(raw) = serde_json::Deserializer::from_str(value).into_iter::<&RawValue>().next() else {
            return Ok(tree);
        };
        let raw = raw.map_err(|error| explain(&error, value, position))?.get();
        let reader = Reader { tree: &mut tree, line: position.line };
        reader.deserialize(&mut serde_json::Deserializer::from_str(raw)).map_err(|e| explain(&e, raw, position))?;
        (rest, position) = (&value[raw.len()..], position.after(raw));
    }
}

fn skip_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches([' ', '\t', '\r', '\n']);
        if !text.starts_with('#') {
            return text;
        }
        match text.split_once('\n').unwrap_or((text, "")) {
            (line, rest) if is_blank(line) => text = rest,
            _ => return text,
        }
    }
}

/// Converts an error in `text`, which starts at `start`.
fn explain(error: &serde_json::Error, text: &str, start: Position) -> Error {
    let lines: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let offset = text.floor_char_boundary(lines + error.column().saturating_sub(1));
    let message = error.to_string();
    let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
    let problem = match error.classify() {
        // Nesting is the only limit of the tree that JSON can exceed.
        serde_json::error::Category::Data => Problem::TooDeep,
        serde_json::error::Category::Eof => Problem::Syntax("invalid JSON: the input ends inside a value".to_owned()),
        _ => Problem::Syntax(format!("invalid JSON: {}", message.replace("expected ident", "expected a value"))),
    };
    problem.at(start.after(&text[..offset]))
}

/// Adds one JSON value to the tree.
struct Reader<'a> {
    tree: &'a mut Tree,
    line: usize,
}

impl Reader<'_> {
    fn child(&mut self) -> Reader<'_> {
        Reader { tree: self.tree, line: self.line }
    }

    fn add<E: de::Error>(self, value: impl Into<Value>) -> Result<(), E> {
        self.tree.scalar(Scalar::Value(value.into()), None, self.line).map_err(E::custom)
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.add(Value::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.add(value)
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<(), E> {
        self.add(value)
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<(), E> {
        self.add(value)
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<(), E> {
        self.add(scalar::number(value))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<(), E> {
        self.add(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        self.tree.open_list(None, self.line).map_err(de::Error::custom)?;
        while items.next_element_seed(self.child())?.is_some() {}
        self.tree.close().map_err(de::Error::custom)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        self.tree.open_mapping(None, self.line).map_err(de::Error::custom)?;
        while members.next_key_seed(self.child())?.is_some() {
            members.next_value_seed(self.child())?;
        }
        self.tree.close().map_err(de::Error::custom)
    }
}
