//! Makes untrusted text safe to show in a terminal, a table cell or a one-line message.

use std::borrow::Cow;

use crate::meta::cut;

const ELLIPSIS: &str = "...";

/// Control characters, line separators, and the characters that reorder the text around them.
fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces each unprintable character by a visible escape, such as `\n` or `\x1b`.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        match character {
            '\n' | '\r' | '\t' => escaped.extend(character.escape_default()),
            _ if character.is_control() => escaped.push_str(&format!("\\x{:02x}", u32::from(character))),
            _ if is_unprintable(character) => escaped.extend(character.escape_unicode()),
            _ => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

/// One printable line of at most `max_bytes`. Runs of whitespace become one space, and a cut is marked with `...`.
pub fn line(text: &str, max_bytes: usize) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    shorten(&printable(&words.join(" ")), max_bytes)
}

/// A log line as a terminal would leave it, without colors: printable, and at most `max_bytes` long.
pub fn log_line(text: &str, max_bytes: usize) -> String {
    // A progress bar overwrites its line after each carriage return.
    let mut rest = text.trim_end().rsplit('\r').next().unwrap_or_default();
    let mut plain = String::new();
    while let Some((before, after)) = rest.split_once("\x1b[") {
        plain.push_str(before);
        rest =
            after.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').strip_prefix('m').unwrap_or_else(|| {
                plain.push_str("\x1b[");
                after
            });
    }
    plain.push_str(rest);
    shorten(&printable(plain.replace('\t', "    ").trim_end()), max_bytes)
}

/// A CSV cell, in which an apostrophe keeps a spreadsheet from evaluating text as a formula. If the spreadsheet expects
/// another delimiter, a cell also starts after a semicolon, a tab or a line break.
pub fn csv_cell(text: &str) -> String {
    const BREAKS: [char; 4] = [';', '\t', '\r', '\n'];
    let defuse = |part: &str| {
        let is_skipped = |c: char| c.is_whitespace() || c.is_control() || c == '"';
        let is_formula = part.trim_start_matches(is_skipped).starts_with(['=', '+', '-', '@']);
        format!("{}{part}", if is_formula { "'" } else { "" })
    };
    let text: String = text.split_inclusive(BREAKS).map(defuse).collect();
    if text.contains([',', '"']) || text.contains(BREAKS) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

fn shorten(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    cut(text, max_bytes.saturating_sub(ELLIPSIS.len())).to_owned() + ELLIPSIS
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn escapes_are_visible_and_other_text_is_unchanged() {
        assert_eq!(printable("a\x1b[2J\n\u{9b}\u{202e}b"), r"a\x1b[2J\n\x9b\u{202e}b");
        assert_eq!(printable("naïve <b> 日本 \\"), "naïve <b> 日本 \\");
        assert_eq!(line("  two\n\tlines ", 100), "two lines");
        assert_eq!(line("ééééé", 8), "éé...");
    }

    #[test]
    fn a_log_line_loses_colors_and_overwritten_text() {
        assert_eq!(log_line("\x1b[1;31merror\x1b[0m:\tfull\r\n", 100), "error:    full");
        assert_eq!(log_line("10%\r20%\r  done", 100), "  done");
        assert_eq!(log_line("\x1b[2Jgone\x1b]0;title\x07", 100), r"\x1b[2Jgone\x1b]0;title\x07");
    }

    proptest! {
        #[test]
        fn lines_are_printable_and_bounded(text in "(?s)(.|\x1b\\[|\r){0,80}", max in 3..60usize) {
            for shown in [line(&text, max), log_line(&text, max)] {
                prop_assert!(shown.len() <= max && !shown.contains(is_unprintable), "{shown:?}");
            }
        }
    }
}
