//! `--env-file FILE`, in the syntax that Compose, dotenv and the shell have in common.
//!
//! ```text
//! # a comment
//! export A=plain text   # a comment
//! B='literal, also over several lines'
//! C="with \n, \t, \" and \\"
//! COPIED_FROM_THE_ENVIRONMENT
//! ```
//!
//! Messages never quote a line, because it may hold a password.

use std::io::Read;

use super::delivery::report;

/// Also the kernel's limit for one variable.
const BYTES_MAX: usize = 128 << 10;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct EnvFile {
    pub variables: Vec<(String, String)>,
    /// The first line with a `$NAME` that a shell would expand.
    unexpanded: Option<usize>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the file: {0}")]
    Read(#[from] std::io::Error),
    #[error("the file is larger than {} KiB; pass large data with --upload", BYTES_MAX >> 10)]
    TooLarge,
    #[error(transparent)]
    Encoding(#[from] text_file::Error),
    #[error("line {0}: {1}")]
    Line(usize, Problem),
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Problem {
    #[error("expected NAME=VALUE, with a name of letters, digits, '_', '.' and '-'")]
    Name,
    #[error("expected NAME=VALUE, or the NAME of a variable that is set in this environment")]
    Unset,
    #[error("the quote is never closed")]
    Unclosed,
    #[error("unexpected text after the closing quote; quote the whole value")]
    AfterQuote,
}

pub fn read(path: &str) -> Result<EnvFile, Error> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    let file = parse(&bytes, |name| std::env::var(name).ok())?;
    if file.variables.is_empty() {
        report("Warning", &format!("{path} sets no variables"));
    }
    if let Some(line) = file.unexpanded {
        report(
            "Warning",
            &format!("{path}: line {line}: $NAME is not expanded; use single quotes if that is intended"),
        );
    }
    Ok(file)
}

fn parse(bytes: &[u8], lookup: impl Fn(&str) -> Option<String>) -> Result<EnvFile, Error> {
    if bytes.len() > BYTES_MAX {
        return Err(Error::TooLarge);
    }
    text_file::decode(bytes).parse(|text| variables(text, &lookup))?
}

fn variables(text: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<EnvFile, Error> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (mut file, mut lines) = (EnvFile::default(), text.lines().zip(1..));
    while let Some((line, number)) = lines.next() {
        let line = line.trim_start();
        if is_blank(line) {
            continue;
        }
        let (name, written) = line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value)));
        let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        let name = match name.split_whitespace().collect::<Vec<_>>()[..] {
            [name] | ["export", name] if is_name(name) => name,
            _ => return Err(Error::Line(number, Problem::Name)),
        };
        let value = match written {
            Some(written) => value(written, lines.by_ref().map(|(line, _)| line)),
            None => lookup(name).ok_or(Problem::Unset),
        };
        let value = value.map_err(|problem| Error::Line(number, problem))?;
        let is_reference = |after: &str| after.starts_with(|c: char| c == '{' || c.is_ascii_alphabetic());
        let is_literal = written.is_none_or(|written| written.trim_start().starts_with('\''));
        if !is_literal && value.split('$').skip(1).any(is_reference) {
            file.unexpanded.get_or_insert(number);
        }
        file.variables.push((name.to_owned(), value));
    }
    Ok(file)
}

fn is_blank(text: &str) -> bool {
    matches!(text.trim_start().chars().next(), None | Some('#'))
}

/// `written` follows the `=`. A quoted value takes as many `more` lines as it needs.
fn value<'a>(written: &'a str, mut more: impl Iterator<Item = &'a str>) -> Result<String, Problem> {
    let mut rest = written.trim_start().chars();
    let Some(quote @ ('"' | '\'')) = rest.next() else {
        let comment = written.match_indices('#').find(|(at, _)| written[..*at].ends_with([' ', '\t']));
        return Ok(comment.map_or(written, |(at, _)| &written[..at]).trim().to_owned());
    };
    let mut value = String::new();
    loop {
        match rest.next() {
            Some(c) if c == quote => return is_blank(rest.as_str()).then_some(value).ok_or(Problem::AfterQuote),
            Some('\\') if quote == '"' => match rest.next() {
                Some('n') => value.push('\n'),
                Some('r') => value.push('\r'),
                Some('t') => value.push('\t'),
                Some(c @ ('"' | '\\' | '$')) => value.push(c),
                other => value.extend(std::iter::once('\\').chain(other)),
            },
            Some(c) => value.push(c),
            None => {
                value.push('\n');
                rest = more.next().ok_or(Problem::Unclosed)?.chars();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<EnvFile, Error> {
        parse(text.as_bytes(), |name| (name == "MINE").then(|| "copied".to_owned()))
    }

    #[test]
    fn values_are_read_as_compose_reads_them() {
        let text = "\u{feff}# c\n\n export A = a=b#c d # e\nB='$X \\n\n#2' # c\nC=\"\\\"\\n\\d\"\nD=\nMINE\nE=${A}";
        for end in ["\n", "\r\n", "\r"] {
            let file = parsed(&text.replace('\n', end)).unwrap();
            let pairs: Vec<_> = file.variables.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(pairs, ["A=a=b#c d", "B=$X \\n\n#2", "C=\"\n\\d", "D=", "MINE=copied", "E=${A}"]);
            assert_eq!(file.unexpanded, Some(9));
        }
    }

    #[test]
    fn an_error_names_its_line_and_the_size_is_bounded() {
        for (line, expected) in [
            ("A: b", Problem::Name),
            ("=b", Problem::Name),
            ("UNSET", Problem::Unset),
            ("A='b\nC=d", Problem::Unclosed),
            ("A='b'c", Problem::AfterQuote),
        ] {
            let error = parsed(&format!("X=1\n{line}")).unwrap_err();
            assert!(matches!(&error, Error::Line(2, problem) if *problem == expected), "{line}: {error}");
        }
        assert!(parsed("NAME=a\0b").is_err());
        assert!(parsed(&"#".repeat(BYTES_MAX)).is_ok());
        assert!(matches!(read("/dev/zero"), Err(Error::TooLarge)));
    }

    #[test]
    fn a_file_may_come_from_any_editor() {
        let mut forms = text_file::samples::saved_forms("A=é\n");
        forms.push(b"# caf\xe9\nA=\xc3\xa9 # caf\xe9\n".to_vec());
        for bytes in forms {
            assert_eq!(parse(&bytes, |_| None).unwrap().variables, [("A".to_owned(), "é".to_owned())]);
        }
        let error = parse(b"# \xe9\nA=caf\xe9\n", |_| None).unwrap_err().to_string();
        assert!(error.starts_with("line 2, column 6: the text is not valid UTF-8"), "{error}");
    }
}
