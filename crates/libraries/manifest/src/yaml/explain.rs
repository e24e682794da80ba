//! Turns libyaml's errors into messages that say what to change.

use super::position;
use crate::error::{Error, Position, Problem};

const TAB: &str = "found a tab in the indentation; indent with spaces";

/// Explains an error in `text`, whose first line is that of `start`.
pub fn explain(error: &libyaml_safer::Error, text: &str, start: Position) -> Error {
    let Some(mark) = error.problem_mark() else { return control_character(text, start) };
    let found = text.lines().nth(mark.line as usize).and_then(|line| line.chars().nth(mark.column as usize));
    let here = position(start, mark);
    let opened = error.context_mark().map_or(here, |mark| position(start, mark));
    let (at, message) = match (error.problem(), found) {
        (problem, _) if problem.starts_with("found a tab") => (here, TAB.to_owned()),
        ("found character that cannot start any token", Some('\t')) => (here, TAB.to_owned()),
        ("found character that cannot start any token", Some(found)) => {
            (here, format!("a value cannot start with {found:?} here; quote it"))
        }
        ("could not find expected ':'", _) => {
            (opened, "expected 'key: value'; check the indentation and the space after ':'".to_owned())
        }
        ("mapping values are not allowed in this context", _) => {
            (here, "unexpected ':'; check the indentation, or quote a value that contains ': '".to_owned())
        }
        ("block sequence entries are not allowed in this context", _) => {
            (here, "unexpected '-'; start a list on its own line, or quote the value".to_owned())
        }
        ("did not find expected key", _) => {
            (here, format!("expected a key of the mapping at {opened}; check the indentation and the quotes"))
        }
        ("did not find expected '-' indicator", _) => {
            (here, format!("expected an item of the list at {opened}; check the indentation and the quotes"))
        }
        ("did not find expected ',' or ']'", _) => (here, format!("expected ',' or ']' in the list at {opened}")),
        ("did not find expected ',' or '}'", _) => (here, format!("expected ',' or '}}' in the mapping at {opened}")),
        ("did not find expected node content", _) => (here, "expected a value".to_owned()),
        ("did not find expected <document start>", _) => {
            (here, "unexpected text after the document; check the indentation, or add a '---' line".to_owned())
        }
        ("found unexpected end of stream" | "found unexpected document indicator", _) => {
            (opened, "the quote is not closed".to_owned())
        }
        ("found unknown escape character" | "did not find expected hexdecimal number", _) => {
            (here, "invalid escape in double quotes; write a backslash as '\\\\', or use single quotes".to_owned())
        }
        ("did not find expected alphabetic or numeric character", _) => {
            (opened, "invalid anchor or alias; quote a string that starts with '*' or '&'".to_owned())
        }
        ("did not find expected comment or line break", _) => {
            (here, "unexpected text; quote a string that starts with '|', '>' or '%'".to_owned())
        }
        (problem, _) => (here, format!("invalid YAML: {problem}")),
    };
    // A no-break space looks like a space, and the parser often notices it only on the next line.
    let mut nearby = text.lines().zip(start.line..).filter(|(_, line)| (at.line - 1..=at.line).contains(line));
    let hint = nearby.find(|(content, _)| content.contains('\u{a0}'));
    let hint = hint.map(|(_, line)| format!("; line {line} contains a no-break space (U+00A0)")).unwrap_or_default();
    Problem::Syntax(message + &hint).at(at)
}

/// libyaml gives no position for a character that YAML forbids.
fn control_character(text: &str, start: Position) -> Error {
    let forbidden = |c: char| c.is_control() && !"\t\n\r\u{85}".contains(c) || matches!(c, '\u{fffe}' | '\u{ffff}');
    let (at, found) = text.char_indices().find(|(_, character)| forbidden(*character)).unwrap_or_default();
    let message = format!("control character U+{:04X} is not allowed; escape it in double quotes", u32::from(found));
    Problem::Syntax(message).at(start.after(&text[..at]))
}
