//! Only `text_file` turns the bytes of users' files into text.

use crate::source::Source;
use crate::{is_test, report, sources};

/// What decoders and checks for a byte order mark contain, in lower case and without spaces. rustls's `pem_file` functions read a
/// file without decoding it.
const SIGNS: [&str; 12] = [
    "encoding_rs",
    "utf16",
    "utf_16",
    "feff",
    "byte_order_mark",
    "0xef,0xbb",
    "0xff,0xfe",
    "0xfe,0xff",
    r"\xef\xbb",
    r"\xff\xfe",
    r"\xfe\xff",
    "pem_file",
];

/// A file, and the one sign that it may have.
const EXCEPTIONS: [(&str, &str); 3] = [
    // Ignore files stay bytes, as in Git.
    ("crates/commands/cli/src/files/ignore.rs", "feff"),
    // These read concatenated files, which have marks in the middle.
    ("crates/commands/cli/src/workload/sweep/input.rs", "byte_order_mark"),
    ("crates/libraries/manifest/src/stream.rs", "byte_order_mark"),
];

/// The signs in code and literals. Comment lines and tests do not count.
fn signs(text: &str) -> Vec<&'static str> {
    let lines = text.lines().take(Source::new(text).lines_without_tests());
    let code = lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n");
    let code = code.to_ascii_lowercase().replace(' ', "");
    SIGNS.into_iter().filter(|sign| code.contains(sign)).collect()
}

#[test]
fn only_text_file_decodes() {
    let is_checked = |path: &str| path.starts_with("crates/") && !path.starts_with("crates/libraries/text_file/");
    let mut wrong = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| is_checked(path) && !is_test(path)) {
        let found = signs(text).into_iter().filter(|sign| !EXCEPTIONS.contains(&(path.as_str(), *sign)));
        wrong.extend(found.map(|sign| format!("{path}: {sign}")));
    }
    report("decoders and checks for a byte order mark; use `text_file::decode`", &wrong);
}

#[test]
fn decoders_are_found_outside_comments_and_tests() {
    for (text, expected) in [
        (r"text.trim_start_matches('\u{FEFF}')", &["feff"][..]),
        ("[0xff, 0xfe, rest @ ..] => String::from_utf16(rest)", &["utf16", "0xff,0xfe"]),
        (r#"bytes.strip_prefix(b"\xef\xbb\xbf")"#, &[r"\xef\xbb"]),
        ("PrivateKeyDer::from_pem_file(path)", &["pem_file"]),
        ("// U+FEFF\nfail(\"it is UTF-16\");\n#[cfg(test)]\nmod tests { text.encode_utf16() }", &[]),
    ] {
        assert_eq!(signs(text), expected, "{text}");
    }
}
