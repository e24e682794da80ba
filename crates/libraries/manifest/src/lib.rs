//! Reads YAML and JSON manifests with the values that kubectl gives them, and writes YAML.
//!
//! ```text
//! bytes --text_file--> text --stream--> sections --json | yaml--> tree --list--> documents
//! ```
//!
//! The crate knows no kinds. docs/guides/manifests.md lists the accepted forms and the limits.

mod document;
mod error;
mod json;
mod list;
mod scalar;
mod stream;
mod tree;
mod writer;
mod yaml;

pub use document::{Document, Duplicate};
pub use error::{Error, Position, Problem};
pub use writer::{Strings, write};

use scalar::Scalars;
use serde_json::Value;

/// The largest input.
pub const MAX_BYTES: usize = 64 << 20;

/// The deepest nesting of mappings and lists, with aliases expanded.
pub const MAX_DEPTH: usize = 100;

/// How many values the anchors and aliases of one input may copy.
pub const MAX_COPIED_VALUES: usize = 400_000;

/// How much text the anchors and aliases of one input may copy. A tiny request body can make the server allocate this much.
pub const MAX_COPIED_BYTES: usize = 8 << 20;

/// The objects of a manifest, in order. Empty documents are skipped, and a `List` is replaced by its items.
///
/// Every returned value is a JSON object. The caller checks its `apiVersion` and `kind`.
pub fn read(bytes: &[u8]) -> Result<Vec<Document>, Error> {
    let mut objects = Vec::new();
    for parsed in parse(bytes, Scalars::Typed)? {
        list::flatten(parsed, &mut objects)?;
    }
    Ok(objects)
}

/// The only document of a request body. A `List` stays whole, and an empty body is `null`.
pub fn read_one(bytes: &[u8]) -> Result<Document, Error> {
    only(parse(bytes, Scalars::Typed)?)
}

/// Like [`read_one`], but unquoted YAML scalars other than null stay strings: `name: 007` is `"007"`.
pub fn read_one_untyped(bytes: &[u8]) -> Result<Document, Error> {
    only(parse(bytes, Scalars::Untyped)?)
}

fn only(parsed: Vec<tree::Parsed>) -> Result<Document, Error> {
    let mut documents = parsed.into_iter().map(|parsed| parsed.document);
    let first = documents.next().unwrap_or(Document { value: Value::Null, line: 1, duplicates: Vec::new() });
    match documents.next() {
        Some(second) => Err(Problem::SecondDocument.at(Position { line: second.line, column: 1 })),
        None => Ok(first),
    }
}

fn parse(bytes: &[u8], scalars: Scalars) -> Result<Vec<tree::Parsed>, Error> {
    if bytes.len() > MAX_BYTES {
        return Err(Error { position: None, problem: Problem::TooLarge });
    }
    text_file::decode(bytes).parse(|text| stream::parse(text, scalars))?
}
