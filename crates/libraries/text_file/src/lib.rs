//! Turns the bytes of a user's file into text.
//!
//! A file is UTF-8, or UTF-16 with a byte order mark. [`decode`] replaces invalid bytes with U+FFFD, and the reader chooses what
//! that means for its format:
//!
//! | Format | Method | Invalid bytes |
//! |---|---|---|
//! | Has comments | [`Text::parse`] | An error in a value, harmless in a comment |
//! | Has no comments | [`Text::strict`] | An error |
//! | PEM | [`Text::pem`] | Harmless between blocks |
//! | Read only for hints, or as leniently as the C library does | [`Text::lossy`] | Replaced |
//!
//! In a file without invalid bytes, U+FFFD is an ordinary character.

pub mod samples;

use std::borrow::Cow;
use std::char::REPLACEMENT_CHARACTER;
use std::io;
use std::path::Path;

/// [`decode`] removes the mark at the start of a file. Concatenated files have further ones.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// A decoded file.
pub struct Text<'a> {
    text: Cow<'a, str>,
    /// The encoding that the file violates, if any.
    violated: Option<&'static str>,
}

/// Why a file is not text, and where. It never quotes the file, which may hold secrets. The caller adds the file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {problem}")]
pub struct Error {
    /// From 1.
    pub line: usize,
    /// From 1, in characters.
    pub column: usize,
    pub problem: Problem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("the text is not valid {0}; save the file as UTF-8")]
    Invalid(&'static str),
    #[error("found a NUL byte: this is a binary file, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8")]
    Nul,
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// The only place where the bytes of a user's file become text.
pub fn decode(bytes: &[u8]) -> Text<'_> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    Text { text, violated: has_errors.then(|| encoding.name()) }
}

/// Reads a file of certificates or keys, as [`Text::pem`] does.
pub fn read_pem(path: &Path) -> io::Result<String> {
    Ok(decode(&std::fs::read(path)?).pem()?)
}

impl Text<'_> {
    /// The text, unchecked.
    pub fn lossy(&self) -> &str {
        &self.text
    }

    /// The text, unless it has a NUL, as UTF-16 without a mark does. It may still have replaced bytes.
    pub fn reject_nul(&self) -> Result<&str, Error> {
        for (line, number) in self.lines() {
            if let Some((before, _)) = line.split_once('\0') {
                return Err(Problem::Nul.after(before, number));
            }
        }
        Ok(&self.text)
    }

    /// The text of a file in which everything is a value.
    pub fn strict(&self) -> Result<&str, Error> {
        let text = self.reject_nul()?;
        match self.replacements().next() {
            Some((_, error)) => Err(error),
            None => Ok(text),
        }
    }

    /// The text of a PEM file. Its blocks are Base64, which the PEM parser checks, and the rest is comments.
    pub fn pem(&self) -> Result<String, Error> {
        // In a concatenated bundle, a mark before `-----BEGIN` would turn a whole certificate into a comment.
        Ok(self.reject_nul()?.replace(BYTE_ORDER_MARK, ""))
    }

    /// The result of `parse`, unless it depends on invalid bytes. `parse` may be called twice.
    pub fn parse<T: PartialEq, E>(&self, parse: impl Fn(&str) -> Result<T, E>) -> Result<Result<T, E>, Error> {
        let text = self.reject_nul()?;
        let Some((place, error)) = self.replacements().min_by_key(|(place, _)| *place) else {
            return Ok(parse(text));
        };
        // Only the parser knows its comments. They hold all invalid bytes if another replacement gives the same result.
        match (parse(text), parse(&text.replace(REPLACEMENT_CHARACTER, "\u{fffc}"))) {
            (Ok(first), Ok(second)) if first == second => Ok(Ok(first)),
            (Err(unrelated), Err(_)) if place != Place::Value => Ok(Err(unrelated)),
            _ => Err(error),
        }
    }

    /// What is wrong with a part of the text, for a reader that reports each line on its own.
    pub fn problem_in(&self, part: &str) -> Option<Problem> {
        self.violated.filter(|_| part.contains(REPLACEMENT_CHARACTER)).map(Problem::Invalid)
    }

    /// The first replaced bytes of each line.
    fn replacements(&self) -> impl Iterator<Item = (Place, Error)> {
        self.violated.into_iter().flat_map(move |encoding| {
            self.lines().filter_map(move |(line, number)| {
                let (before, _) = line.split_once(REPLACEMENT_CHARACTER)?;
                Some((Place::after(before), Problem::Invalid(encoding).after(before, number)))
            })
        })
    }

    /// Each with its number. They end with CR in a file that has no LF.
    fn lines(&self) -> impl Iterator<Item = (&str, usize)> {
        let end = if self.text.contains('\n') { '\n' } else { '\r' };
        self.text.split(end).zip(1..)
    }
}

impl Problem {
    fn after(self, start_of_line: &str, line: usize) -> Error {
        Error { line, column: start_of_line.chars().count() + 1, problem: self }
    }
}

/// Where invalid bytes seem to be. It only selects the error to report, and never makes a file acceptable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Value,
    AfterHash,
    CommentLine,
}

impl Place {
    fn after(start_of_line: &str) -> Place {
        match start_of_line.trim_start().find('#') {
            None => Place::Value,
            Some(0) => Place::CommentLine,
            Some(_) => Place::AfterHash,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines of `NAME=VALUE`, and comment lines.
    fn values(bytes: &[u8]) -> Result<Vec<String>, String> {
        let parse = |text: &str| {
            let lines = text.lines().filter(|line| !line.starts_with('#'));
            lines.map(|line| line.split_once('=').map(|(_, value)| value.to_owned()).ok_or("no value")).collect()
        };
        decode(bytes).parse(parse).map_err(|error| error.to_string())?.map_err(str::to_owned)
    }

    #[test]
    fn every_saved_form_gives_the_same_text() {
        for bytes in samples::saved_forms("a=é😀\nb=2\n") {
            assert_eq!(decode(&bytes).strict().unwrap().replace("\r\n", "\n"), "a=é😀\nb=2\n");
        }
    }

    #[test]
    fn invalid_bytes_are_harmless_only_in_comments() {
        assert_eq!(values(b"# caf\xe9\na=1").unwrap(), ["1"]);
        assert_eq!(values(b"# caf\xe9\na").unwrap_err(), "no value");
        assert_eq!(decode(b"# caf\xe9\na=1").strict().unwrap_err().line, 1);
        for (bytes, expected) in [
            (&b"# \xe9\na=\xc3\xa9\xe9"[..], "line 2, column 4: the text is not valid UTF-8; save the file as UTF-8"),
            (b"# \xe9\na=#\xe9", "line 2, column 4: the text is not valid UTF-8"),
            (b"a=1\n\xe9", "line 2, column 1: the text is not valid UTF-8"),
            (b"a=1\rb=\xe9\r", "line 2, column 3: the text is not valid UTF-8"),
            (b"\xff\xfea\0=\0\0\xd8", "line 1, column 3: the text is not valid UTF-16LE"),
            (b"\xfe\xff\0a\0=\0", "line 1, column 3: the text is not valid UTF-16BE"),
        ] {
            let error = values(bytes).unwrap_err();
            assert!(error.starts_with(expected), "{}: {error}", bytes.escape_ascii());
        }
    }

    #[test]
    fn a_replacement_character_in_a_valid_file_is_a_value() {
        let bytes = "a=\u{fffd}".as_bytes();
        assert_eq!(values(bytes).unwrap(), ["\u{fffd}"]);
        assert_eq!(decode(bytes).strict(), Ok("a=\u{fffd}"));
        assert_eq!(decode(bytes).problem_in("\u{fffd}"), None);
    }

    #[test]
    fn utf16_without_a_mark_and_utf32_are_named() {
        for bytes in [&b"a\0=\0\xe9\0"[..], b"\0a\0=", b"\xff\xfe\0\0a\0\0\0", b"\0\0\xfe\xff\0\0\0a"] {
            let text = decode(bytes);
            assert_eq!(text.strict().unwrap_err().problem, Problem::Nul);
            assert_eq!(text.pem().unwrap_err().problem, Problem::Nul);
            assert!(values(bytes).unwrap_err().contains("UTF-32, or UTF-16 without a byte order mark"));
        }
    }

    #[test]
    fn concatenated_pem_files_lose_their_marks() {
        assert_eq!(decode("\u{feff}one\n\u{feff}two\n".as_bytes()).pem().unwrap(), "one\ntwo\n");
    }
}
