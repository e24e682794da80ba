//! Decodes UTF-8, and UTF-16 with a byte order mark.

use crate::error::{Error, Position, Problem};

/// Decodes `bytes` and calls `parse` on the text.
///
/// Invalid UTF-8 is an error unless it is in a comment, where it cannot change a value.
pub fn decode<T: PartialEq>(bytes: &[u8], parse: impl Fn(&str) -> Result<T, Error>) -> Result<T, Error> {
    let parse = |text: &str| match text.split_once('\0') {
        Some((before, _)) => Err(Problem::Nul.at(Position::START.after(before))),
        None => parse(text),
    };
    let bytes = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err(Problem::Encoding("UTF-8 or UTF-16").at(Position::START));
        }
        [0xff, 0xfe, rest @ ..] => return parse(&utf16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => return parse(&utf16(rest, u16::from_be_bytes)?),
        [0xef, 0xbb, 0xbf, rest @ ..] => rest,
        _ => bytes,
    };
    if let Ok(text) = std::str::from_utf8(bytes) {
        return parse(text);
    }
    // The invalid bytes are all in comments if the result does not depend on what replaces them.
    match (parse(&replaced(bytes, '\u{fffd}')), parse(&replaced(bytes, '\u{fffc}'))) {
        (Ok(first), Ok(second)) if first == second => Ok(first),
        _ => Err(Problem::Encoding("UTF-8").at(first_invalid(bytes))),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let (pairs, odd) = bytes.as_chunks::<2>();
    let invalid = |before: &str| Problem::Encoding("UTF-16").at(Position::START.after(before));
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(character.map_err(|_| invalid(&text))?);
    }
    if odd.is_empty() { Ok(text) } else { Err(invalid(&text)) }
}

fn replaced(bytes: &[u8], replacement: char) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        if !chunk.invalid().is_empty() {
            text.push(replacement);
        }
    }
    text
}

/// The first invalid byte, preferring one that does not look like part of a comment.
fn first_invalid(bytes: &[u8]) -> Position {
    let invalid = bytes.split(|byte| *byte == b'\n').zip(1..).filter_map(|(text, line)| {
        let chunk = text.utf8_chunks().next().filter(|chunk| !chunk.invalid().is_empty())?;
        Some((chunk.valid().contains('#'), Position { line, column: chunk.valid().chars().count() + 1 }))
    });
    invalid.min().map_or(Position::START, |(_, position)| position)
}
