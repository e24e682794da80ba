//! Why an input cannot be read, and where.

use std::fmt;

use crate::{MAX_BYTES, MAX_COPIED_BYTES, MAX_COPIED_VALUES, MAX_DEPTH};

/// Displays as `line 3, column 7: ...`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{problem}", position.map(|position| format!("{position}: ")).unwrap_or_default())]
pub struct Error {
    /// `None` if the problem concerns the whole input.
    pub position: Option<Position>,
    pub problem: Problem,
}

impl From<text_file::Error> for Error {
    fn from(error: text_file::Error) -> Error {
        Problem::Encoding(error.problem).at(Position { line: error.line, column: error.column })
    }
}

/// A place in the input. Both numbers count from 1, and columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

impl Position {
    /// The position that follows `text`, if `text` starts here.
    pub(crate) fn after(self, text: &str) -> Position {
        match text.rsplit_once('\n') {
            Some((before, last)) => {
                Position { line: self.line + before.matches('\n').count() + 1, column: last.chars().count() + 1 }
            }
            None => Position { line: self.line, column: self.column + text.chars().count() },
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// What is wrong with an input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("the input is larger than {} MiB; split it", MAX_BYTES >> 20)]
    TooLarge,
    #[error("mappings and lists are nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("anchors and aliases copy more than {MAX_COPIED_VALUES} values or {} MiB", MAX_COPIED_BYTES >> 20)]
    ExcessiveAliasing,
    #[error(transparent)]
    Encoding(text_file::Problem),
    #[error("{0}")]
    Syntax(String),
    #[error(
        "the alias does not refer to a complete anchor defined earlier in its document; quote a string that starts with '*'"
    )]
    UnknownAlias,
    #[error("a key must be a string, a number or a boolean, not {0}")]
    Key(&'static str),
    #[error("the merge key '<<' needs a mapping or a list of mappings")]
    Merge,
    #[error("the value is not a valid !!{0}")]
    Tag(String),
    #[error("infinity and NaN cannot be stored; quote the value to make it a string")]
    NotFinite,
    #[error("expected an object with apiVersion and kind, found {0}")]
    NotAnObject(&'static str),
    #[error("the items of a List must be a list")]
    Items,
    #[error("found a second document, but only one is allowed here")]
    SecondDocument,
}

impl Problem {
    pub(crate) fn at(self, position: Position) -> Error {
        Error { position: Some(position), problem: self }
    }
}
