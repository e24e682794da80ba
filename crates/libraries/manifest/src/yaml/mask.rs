//! Hides from libyaml three forms that it treats differently from kubectl's parser.
//!
//! | Form | kubectl | libyaml-safer |
//! |---|---|---|
//! | `"it\'s"` | `it's` | an error |
//! | `[echo, Total:, 3]` | the string `Total:` | an error |
//! | `[!tag, a]` | the comma is part of the tag | a panic |
//!
//! One character of each form is replaced by a Unicode noncharacter, which is ordinary text to the parser, and is put
//! back into the scalar that contains it. Lines and columns do not change.

use libyaml_safer::ScalarStyle;

use crate::error::{Error, Position, Problem};

const BACKSLASH: char = '\u{fdd0}';
const COLON: char = '\u{fdd1}';
const BANG: char = '\u{fdd2}';
const PIPE: char = '\u{fdd3}';
const GREATER: char = '\u{fdd4}';
const MASKS: [char; 3] = [BACKSLASH, COLON, BANG];

pub const EMPTY_TAG: &str = "'!' starts a tag, which needs a value; quote a string that starts with '!'";

/// A text with the three forms hidden.
pub struct Masked {
    text: String,
    changed: bool,
}

impl Masked {
    /// Fails if `text` needs a mask and already contains one, literally or as an escape.
    pub fn new(text: &str, start: Position) -> Result<Masked, Error> {
        let mut masked = String::with_capacity(text.len());
        let (mut previous, mut escaping) = (' ', false);
        // The end of the word that the last '!' was in. Remembering it keeps the scan linear.
        let mut word_end = 0;
        for (at, character) in text.char_indices() {
            let rest = &text[at + character.len_utf8()..];
            escaping = character == '\\' && !escaping;
            if character == '!' && word_end <= at {
                word_end = at + 1 + rest.find([',', ' ', '\t', '\r', '\n']).unwrap_or(rest.len());
            }
            masked.push(match character {
                '\\' if escaping && rest.starts_with('\'') => BACKSLASH,
                ':' if rest.starts_with([',', ']', '}']) && !" \t\r\n\"'[]{},".contains(previous) => COLON,
                '!' if text[word_end..].starts_with(',') => BANG,
                other => other,
            });
            previous = character;
        }
        let changed = masked.len() != text.len();
        if changed && let Some(at) = find_mask(text) {
            let message = "the noncharacters U+FDD0 to U+FDD2 are not allowed here".to_owned();
            return Err(Problem::Syntax(message).at(start.after(&text[..at])));
        }
        Ok(Masked { text: masked, changed })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// The scalar as kubectl reads it from the original text.
    pub fn restore(&self, value: String, style: ScalarStyle) -> Result<String, Problem> {
        if !self.changed || !value.contains(MASKS) {
            return Ok(value);
        }
        if style == ScalarStyle::Plain && value.starts_with(BANG) {
            return Err(Problem::Syntax(EMPTY_TAG.to_owned()));
        }
        let backslash = if style == ScalarStyle::DoubleQuoted { "" } else { "\\" };
        Ok(value.replace(BACKSLASH, backslash).replace(COLON, ":").replace(BANG, "!"))
    }
}

/// Hides from the YAML 1.2 parser each `|` or `>` that starts a word but no block scalar, as in `[--min, >=3]`. It is invalid
/// there, but 0.2.0 accepted it. `None`: the text must stay as it is.
pub fn hide_indicators(text: &str) -> Option<String> {
    let mut previous = '\n';
    let masked = text.char_indices().map(|(at, character)| {
        let starts_word = " \t\n[{,:".contains(std::mem::replace(&mut previous, character));
        let is_header = || {
            let rest = text[at + 1..].trim_start_matches(|c: char| c.is_ascii_digit() || "+-".contains(c));
            rest.trim_start_matches([' ', '\t']).starts_with(['\r', '\n', '#'])
        };
        match character {
            '|' if starts_word && !is_header() => PIPE,
            '>' if starts_word && !is_header() => GREATER,
            other => other,
        }
    });
    (find_mask(text).is_none() && !text.contains([PIPE, GREATER])).then(|| masked.collect())
}

/// A scalar of the text that [`hide_indicators`] returned, as it was written.
pub fn restore_indicators(value: &str) -> String {
    value.replace(PIPE, "|").replace(GREATER, ">")
}

fn find_mask(text: &str) -> Option<usize> {
    let lower = text.to_ascii_lowercase();
    text.find(MASKS).or_else(|| lower.find("\\ufdd")).or_else(|| lower.find("\\u0000fdd"))
}
