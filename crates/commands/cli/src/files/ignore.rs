//! Patterns in the syntax of gitignore(5). As in Git, they match bytes.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// An element of a pattern: `*` among bytes, and `**` among the names of a path.
#[derive(Clone, Debug)]
enum Glob<T> {
    Any,
    One(T),
}

#[derive(Clone, Debug)]
enum Byte {
    Is(u8),
    In(Vec<u8>),
    NotIn(Vec<u8>),
}

#[derive(Clone, Debug)]
pub struct Pattern {
    pub text: String,
    /// It starts with `!`.
    pub includes: bool,
    only_directories: bool,
    /// It has a slash, so it matches the whole path instead of the last name.
    is_anchored: bool,
    names: Vec<Glob<Vec<Glob<Byte>>>>,
}

impl Pattern {
    /// `None`: it is malformed, and Git would match nothing.
    pub fn parse(line: &[u8]) -> Option<Pattern> {
        let positive = line.strip_prefix(b"!").unwrap_or(line);
        let path = positive.strip_suffix(b"/").unwrap_or(positive);
        let relative = path.strip_prefix(b"/").or(path.strip_prefix(b"./")).unwrap_or(path);
        let name = |name: &[u8]| match name {
            [] => None,
            [_, _, ..] if name.iter().all(|byte| *byte == b'*') => Some(Glob::Any),
            _ => parse_name(name).map(Glob::One),
        };
        let mut names: Vec<_> = relative.split(|byte| *byte == b'/').map(name).collect::<Option<_>>()?;
        // `a/**` matches what is in `a`, but not `a`.
        if matches!(names.last(), Some(Glob::Any)) {
            names.push(Glob::One(vec![Glob::Any]));
        }
        let (text, includes) = (String::from_utf8_lossy(line).into_owned(), positive != line);
        Some(Pattern { text, includes, only_directories: path != positive, is_anchored: path.contains(&b'/'), names })
    }

    fn matches(&self, names: &[&[u8]], is_directory: bool) -> bool {
        let names = if self.is_anchored { names } else { &names[names.len().saturating_sub(1)..] };
        let byte_matches = |pattern: &Byte, byte: &u8| match pattern {
            Byte::Is(expected) => expected == byte,
            Byte::In(set) => set.contains(byte),
            Byte::NotIn(set) => !set.contains(byte),
        };
        (is_directory || !self.only_directories)
            && glob(&self.names, names, |pattern, name| glob(pattern, name, byte_matches))
    }
}

/// The position of the pattern that decides about a relative path.
pub fn last_match(patterns: &[Pattern], path: &Path, is_directory: bool) -> Option<usize> {
    let names: Vec<&[u8]> = path.iter().map(OsStrExt::as_bytes).collect();
    patterns.iter().rposition(|pattern| pattern.matches(&names, is_directory))
}

/// Backtracks only to the latest wildcard, so no pattern takes exponential time.
fn glob<P, T>(mut pattern: &[Glob<P>], mut text: &[T], matches: impl Fn(&P, &T) -> bool) -> bool {
    let mut resume: Option<(&[Glob<P>], &[T])> = None;
    loop {
        match (pattern, text, resume) {
            ([], [], _) => return true,
            ([Glob::Any, rest @ ..], _, _) => (pattern, resume) = (rest, Some((rest, text))),
            ([Glob::One(one), rest @ ..], [first, others @ ..], _) if matches(one, first) => {
                (pattern, text) = (rest, others)
            }
            (_, _, Some((rest, [_, others @ ..]))) => (pattern, text, resume) = (rest, others, Some((rest, others))),
            _ => return false,
        }
    }
}

fn parse_name(mut text: &[u8]) -> Option<Vec<Glob<Byte>>> {
    let mut name = Vec::new();
    while let Some(byte) = text.split_off_first() {
        name.push(match byte {
            b'*' => Glob::Any,
            b'?' => Glob::One(Byte::NotIn(Vec::new())),
            b'[' => Glob::One(parse_set(&mut text)?),
            b'\\' => Glob::One(Byte::Is(*text.split_off_first()?)),
            _ => Glob::One(Byte::Is(*byte)),
        });
    }
    Some(name)
}

/// Consumes what follows a `[`.
fn parse_set(text: &mut &[u8]) -> Option<Byte> {
    let is_negated = matches!(text.first()?, b'!' | b'^');
    let (mut rest, mut set) = (&text[usize::from(is_negated)..], Vec::new());
    while *rest.first()? != b']' || set.is_empty() {
        let (members, length): (Vec<u8>, usize) = match *rest {
            [b'[', b':', ..] => {
                let name = rest[2..].split(|byte| *byte == b':').next()?;
                ((0..128).filter(class(name)?).collect(), name.len() + 4)
            }
            [b'\\', byte, ..] => (vec![byte], 2),
            [first, b'-', last, ..] if last != b']' => ((first..=last.max(first)).collect(), 3),
            _ => (vec![rest[0]], 1),
        };
        set.extend(members);
        rest = rest.get(length..)?;
    }
    *text = &rest[1..];
    Some(if is_negated { Byte::NotIn(set) } else { Byte::In(set) })
}

fn class(name: &[u8]) -> Option<fn(&u8) -> bool> {
    Some(match name {
        b"alnum" => u8::is_ascii_alphanumeric,
        b"alpha" => u8::is_ascii_alphabetic,
        b"blank" => |byte| b" \t".contains(byte),
        b"cntrl" => u8::is_ascii_control,
        b"digit" => u8::is_ascii_digit,
        b"graph" => u8::is_ascii_graphic,
        b"lower" => u8::is_ascii_lowercase,
        b"print" => |byte| !byte.is_ascii_control(),
        b"punct" => u8::is_ascii_punctuation,
        b"space" => u8::is_ascii_whitespace,
        b"upper" => u8::is_ascii_uppercase,
        b"xdigit" => u8::is_ascii_hexdigit,
        _ => return None,
    })
}

/// With `ignores_case`, the patterns match paths in lower case.
pub fn read(path: &Path, ignores_case: bool) -> io::Result<Vec<Pattern>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("an ignore file may have at most 1 MiB"));
    }
    if ignores_case {
        bytes.make_ascii_lowercase();
    }
    parse_file(&bytes)
}

fn parse_file(bytes: &[u8]) -> io::Result<Vec<Pattern>> {
    // Git would match nothing, and the files that were meant to stay private would be uploaded.
    if bytes.contains(&0) {
        return Err(io::Error::other("it is UTF-16 or binary; save it as UTF-8"));
    }
    // As in Git, patterns are bytes, and only a UTF-8 mark at the start of the file is skipped.
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    let separator = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    let lines = bytes.split(|byte| *byte == separator).map(|line| {
        let trimmed = line.trim_ascii_end();
        let escapes = trimmed.iter().rev().take_while(|byte| **byte == b'\\').count();
        line.get(..trimmed.len() + escapes % 2).unwrap_or(trimmed)
    });
    Ok(lines.filter(|line| !line.starts_with(b"#")).filter_map(Pattern::parse).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_to_git() {
        for (file, ignored, kept) in [
            ("*.py[cod]", "a.pyc|x/.pyo", "a.py|a.pycc"),
            ("data/", "data/|x/data/", "data|database/"),
            ("/out\ndoc/*.txt", "out|doc/a.txt", "x/out|x/doc/a.txt|doc/x/a.txt"),
            ("**/a/**/b\nc/**", "a/b|x/a/y/z/b|c/d|c/d/e", "a/xb|c/"),
            ("*.log\n!keep.log", "a.log", "keep.log"),
            ("#a\n\\#b\n\\!c\nd\\ \ne  ", "#b|!c|d |e", "#a|d|e "),
            ("[!a-c]?\n[[:digit:]]\n[]x]\n[open", "dz|7|]", "az|d|[open"),
            ("\u{feff}a\r\nb/\r\n\r\n", "a|b/", "c"),
            ("a\n\u{feff}b", "a|\u{feff}b", "b"),
            ("a\rb\r", "a|b", "c"),
        ] {
            let patterns = parse_file(file.as_bytes()).unwrap();
            let is_ignored = |path: &str| {
                last_match(&patterns, path.as_ref(), path.ends_with('/')).is_some_and(|at| !patterns[at].includes)
            };
            assert!(ignored.split('|').all(is_ignored) && !kept.split('|').any(is_ignored), "{file}");
        }
        assert!(parse_file(b"\xff\xfea\0\n\0").unwrap_err().to_string().contains("UTF-16"));
    }
}
