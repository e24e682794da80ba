//! Compares the reader with the real kubectl.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::io::Write;
use std::process::{Command, Stdio};

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::Value;

const HEAD: &str = "apiVersion: test/v1\nkind: Sample\nmetadata: {name: a}\n";
const JSON_HEAD: &str = r#"{"apiVersion":"test/v1","kind":"Sample","metadata":{"name":"a"},"v":"#;

/// The objects that kubectl reads. It contacts no server.
fn kubectl(input: &[u8]) -> Vec<Value> {
    let mut child = Command::new(tests::peers::peer("kubectl"))
        .args(["label", "--local", "-f", "-", "-o", "json", "read=yes"])
        .env_clear()
        .env("KUBECONFIG", "/dev/null")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    #[allow(clippy::disallowed_methods, reason = "test threads")]
    let output = std::thread::scope(|scope| {
        scope.spawn(move || stdin.write_all(input));
        child.wait_with_output().unwrap()
    });
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut objects: Vec<Value> =
        serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect();
    for object in &mut objects {
        object["metadata"].as_object_mut().unwrap().remove("labels");
    }
    objects
}

fn ours(input: &[u8]) -> Vec<Value> {
    let documents = manifest::read(input).unwrap_or_else(|e| panic!("{e}: {}", String::from_utf8_lossy(input)));
    documents.into_iter().map(|document| document.value).collect()
}

/// Compares many documents in one run of kubectl.
fn compare_fields<S: AsRef<str>>(fields: &[S]) {
    let documents: Vec<String> = fields.iter().map(|field| format!("{HEAD}{}\n", field.as_ref())).collect();
    let expected = kubectl(documents.join("---\n").as_bytes());
    assert_eq!(expected.len(), documents.len());
    for (document, expected) in documents.iter().zip(expected) {
        assert_eq!(ours(document.as_bytes()), [expected], "{document}");
    }
}

#[test]
fn scalars_resolve_as_values_and_as_keys() {
    let scalars = "0755 0o17 0O17 -0644 08 09.5 0x1F 0X1f -0x10 0x 0b101 0b2 1_000 1__0 _1 0_7 +1 -0 00 1e3 1E+3 1.0 1. \
        .5 -.5 +.5 ._5 .5_0 1_0.5 1e400 1e21 1e-7 1e6 0.0001 0.00001 3.14159265358979 9223372036854775807 \
        -9223372036854775808 1:30 190:20:30.15 2001-01-01 2001-12-14t21:59:43.10-05:00 1.2.3 100m 1Gi y Y n N yes Yes \
        YES yEs no on On off OFF true True tRUE false nULL inf -inf +infinity NaN . - -- -x +x = 1e e1 0e0 12e03 \
        '1' \"yes\" '~' ''";
    let fields = scalars.split(' ').flat_map(|scalar| [format!("v: [{scalar}]"), format!("v: {{\n? {scalar}\n: 1}}")]);
    compare_fields(&fields.filter(|field| !field.contains("? -\n")).collect::<Vec<_>>());
}

#[test]
fn generated_numbers_resolve_the_same() {
    let mut runner = TestRunner::deterministic();
    let number =
        prop::string::string_regex("[-+.]?(0[xXoO]?|0b[01])?[0-9_]{1,5}([.a]|:[0-9])?[0-9_]{0,3}([eE][-+]?[0-9])?x?")
            .unwrap();
    let fields: Vec<String> = (0..1500)
        .map(|_| number.new_tree(&mut runner).unwrap().current())
        .map(|text| format!("v: [{text}]\nw: {{{text} : 1}}"))
        .collect();
    compare_fields(&fields);
}

#[test]
fn syntax_reads_the_same() {
    let comments = format!("{}v: 1", "# a comment\n".repeat(5000));
    compare_fields(&[
        "v: [~, null, Null, NULL, <<]\nw:",
        "v: {.inf: a, -.inf: b, .nan: c}",
        "v: [! 12, !x 12, !!str 1, !!int '7', !!float 1, !!bool 'on', !!null '', !!binary aGk=, !!timestamp 2001-01-01]",
        "v: !!set {a, b}\nw: !custom [a]",
        "a: &a {x: 1, z: 1}\nv: {x: 2, <<: *a}\nw: {<<: *a, x: 2}",
        "a: &a {x: 1}\nb: &b {x: 2, z: 2}\nv: {<<: [*a, *b]}\nw: {<<: *a, <<: *b}\nq: {'<<': *a}",
        "a: &a 1\nb: &a 2\nv: [*a, &k key]\n*k : 3",
        "v: {a: 1, a: 2, b: {x: 1}, b: {z: 1}}",
        "v:\n  args: [\n  \"a\",\n\"b\",\n  ]\n  w: {\na: 1\n}",
        "v:\n  a: \"one\ntwo\"\n  b: 'one\n\n  two'",
        "v: [cat, -]\nw: [-, -]",
        "v: [echo, Total:, 3, host:]\nw: {a: b:}\nq: 'a:, b:]'",
        r#"v: ["it\'s", "a\\", "b\\'", "c\\\'", 'd\', e\'f, "\x41\u00e9\N\_\e\0"]"#,
        "v: [hi!, a !, \"!b,\", '!,']\nw: |\n  !a, \\' b:,",
        "v: [http://host:80/a#b, a:b, {\"a\":1,\"b\":[2]}, k: v]",
        "v: |+\n  a\n\nw: >-\n  a\n  b\n\n   c\nx: |2\n    a\n  # b",
        "v: a\n  b # c\nw:\t\"d\"#e",
        "v: |\n  ---\n  ...",
        "? v\n: - a\n  - - b",
        &comments,
    ]);
}

#[test]
fn files_split_and_decode_the_same() {
    let json = |value: &str| format!("{JSON_HEAD}{value}}}");
    let text = format!("{HEAD}v: |\n  é😀\n---\n{HEAD}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect();
    let texts = [
        format!("---\n# only a comment\n---\n---\n{HEAD}--- # next\nnull\n---#x\n{HEAD}---\n"),
        format!("\u{feff}{text}---\n\u{feff}{HEAD}...\n"),
        text.replace('\n', "\r\n"),
        HEAD.replace('\n', "\r"),
        format!("{HEAD}v: |\n  no final newline"),
        format!("\u{feff}{}{}\n{}\nnull\n", json("1.0"), json(r#""\ud83d\ude00\/""#), json("1e3")),
        format!("{}\n# a comment\n---\n{}\n---\n{HEAD}", json("1"), json("[1,]")),
        format!("apiVersion: v1\nkind: List\nitems:\n- {}\n- {}\n---\nkind: List\nitems: []", json("1"), json("2")),
        "apiVersion: test/v1\nkind: SampleList\nitems:\n- metadata: {name: a}\n".to_owned(),
    ];
    let mut inputs: Vec<Vec<u8>> = texts.into_iter().map(String::into_bytes).collect();
    inputs.extend([utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), [b"# caf\xe9\n", HEAD.as_bytes()].concat()]);
    for input in inputs {
        assert_eq!(ours(&input), kubectl(&input), "{}", String::from_utf8_lossy(&input));
    }
}
