//! Errors, limits, positions, and the forms that go beyond kubectl.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use manifest::{MAX_BYTES, MAX_DEPTH, Problem, read, read_one, read_one_untyped};
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::json;

fn problem(text: &str) -> Problem {
    read(text.as_bytes()).unwrap_err().problem
}

#[test]
fn errors_say_where_and_what() {
    let cases: [(&[u8], &str); 21] = [
        (b"a: 1\n---\nb:\n\tc: 1\n", "line 4, column 1: found a tab in the indentation"),
        (b"a:\n  b: 1\n c: 2\n", "line 3, column 2: expected a key of the mapping at line 1, column 1"),
        (b"a: echo b: c\n", "line 1, column 10: unexpected ':'"),
        (b"# c\na: \"b\n", "line 2, column 4: the quote is not closed"),
        (b"a: \"b\\", "line 1, column 4: the quote is not closed"),
        (b"a: \"C:\\dir\"\n", "line 1, column 7: invalid escape"),
        (b"a: * * * * *\n", "line 1, column 4: invalid anchor or alias"),
        (b"a: @daily\n", "line 1, column 4: a value cannot start with '@'"),
        (b"a: &a [*a]\n", "line 1, column 8: the alias does not refer to a complete anchor"),
        (b"a: &a 1\n---\nb: *a\n", "line 3, column 4: the alias"),
        (b"a: {{ .Values.a }}\n", "line 1, column 17: a key must be a string"),
        (b"a: [test, !, -f]\n", "line 1, column 11: '!' starts a tag"),
        (b"a: .inf\n", "line 1, column 4: infinity and NaN"),
        (b"a: {<<: 1}\n", "line 1, column 9: the merge key"),
        (b"  a: 1\nb: 2\n", "line 2, column 1: unexpected text after the document"),
        (b"# \xe9\na: caf\xe9\n", "line 2, column 7: the text is not valid UTF-8"),
        (b"\xff\xfea\0:\0 \0\0\xd8", "line 1, column 4: the text is not valid UTF-16"),
        (b"a\0:\0", "line 1, column 2: found a NUL byte"),
        (b"{\"a\": 1}\n{\"b\": 1\n \"c\": 2}", "line 3, column 2: invalid JSON: expected `,` or `}`"),
        (b"{\"a\": 1}\n[]", "line 2, column 1: expected an object"),
        (b"kind: List\nitems: []\nitems: []", "line 1, column 1: the List repeats"),
    ];
    for (input, expected) in cases {
        let shown = String::from_utf8_lossy(input);
        let error = read(input).expect_err(&shown).to_string();
        assert!(error.starts_with(expected), "{shown}: {error}");
    }
}

#[test]
fn a_manifest_may_come_from_any_editor() {
    for bytes in text_file::samples::saved_forms("a: é\u{fffd}\nb: |\n  x\n") {
        assert_eq!(read_one(&bytes).unwrap().value, json!({"a": "é\u{fffd}", "b": "x\n"}));
    }
    assert_eq!(read_one(b"a: 1 # caf\xe9\n").unwrap().value, json!({"a": 1}));
    let error = read_one(b"a: |\n  # caf\xe9\n").unwrap_err().to_string();
    assert!(error.starts_with("line 2, column 8: the text is not valid UTF-8"), "{error}");
}

#[test]
fn a_no_break_space_is_pointed_out() {
    let error = read("a:\u{a0}1\nb: 2".as_bytes()).unwrap_err().to_string();
    assert!(error.ends_with("line 1 contains a no-break space (U+00A0)"), "{error}");
}

#[test]
fn yaml_1_2_forms_that_kubectl_rejects_are_accepted() {
    for (text, expected) in [
        ("v: [--listen, :8080]", json!(["--listen", ":8080"])),
        ("v: [http://host/?a=b, \"a\\/b\"]", json!(["http://host/?a=b", "a/b"])),
        ("a: &x.y 0755\nv: [*x.y, !!str 1, {k: }]", json!([493, "1", {"k": null}])),
        ("a: 1\n\t\nv:", json!(null)),
        ("a: &a |- # c\n  x > y | z\nv: [*a, >=3, |, {k: >1}]", json!(["x > y | z", ">=3", "|", {"k": ">1"}])),
        ("%YAML 1.2\n---\nv: 1\n...\n", json!(1)),
        ("--- !!map\nv: 1", json!(1)),
        ("v: [\"\\ufdd1\", \"a:,\"]", json!(["\u{fdd1}", "a:,"])),
    ] {
        assert_eq!(read_one(text.as_bytes()).expect(text).value["v"], expected, "{text}");
    }
    assert_eq!(read(b"a: 1\n...\n%YAML 1.1\n---\nb: 2\n...\nc: 3").unwrap().len(), 3);
}

#[test]
fn documents_know_their_lines_and_duplicates() {
    let text = "# c\na: &a {x: 1}\nb: {<<: *a, x: 2}\n---\nkind: List\nitems:\n- c: 1\n- d: [{e: 1, e: 2}]\n---\n\
        {\"f\": 1}\n\n{\"g\": 1, \"g\": 2}";
    let found: Vec<(usize, Vec<String>)> = read(text.as_bytes())
        .unwrap()
        .into_iter()
        .map(|document| (document.line, document.duplicates.iter().map(ToString::to_string).collect()))
        .collect();
    let duplicate = |path: &str| vec![format!("duplicate field \"{path}\"")];
    assert_eq!(found, [(2, vec![]), (7, vec![]), (8, duplicate("d[0].e")), (10, vec![]), (12, duplicate("g"))]);
}

#[test]
fn a_body_has_one_document() {
    assert_eq!(read_one(b"---\nkind: List\nitems: []\n---\n").unwrap().value, json!({"kind": "List", "items": []}));
    assert_eq!(read_one(b"# nothing").unwrap().value, json!(null));
    assert_eq!(read_one(b"a: 1\n---\nb: 2").unwrap_err().problem, Problem::SecondDocument);
    assert_eq!(read_one_untyped(b"a: [007, no, ~]").unwrap().value, json!({"a": ["007", "no", null]}));
}

#[test]
fn size_depth_and_expansion_are_bounded() {
    assert_eq!(read(&vec![b' '; MAX_BYTES + 1]).unwrap_err().problem, Problem::TooLarge);

    let nested = |levels: usize, inner: &str| format!("{}{inner}{}", "[".repeat(levels), "]".repeat(levels));
    assert!(read(format!("a: {}", nested(MAX_DEPTH - 1, "")).as_bytes()).is_ok());
    assert_eq!(problem(&format!("a: {}", nested(MAX_DEPTH, ""))), Problem::TooDeep);
    assert_eq!(problem(&format!("{{\"a\": {}}}", nested(20_000, ""))), Problem::TooDeep);
    assert_eq!(problem(&format!("a: &a {}\nb: {}", nested(60, ""), nested(60, "*a"))), Problem::TooDeep);

    let tenfold = |levels: usize, leaf: &str| {
        let level = |n: usize| format!("a{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(10));
        format!("a0: &a0 {leaf}\n{}", (1..=levels).map(level).collect::<String>())
    };
    assert!(read(tenfold(4, "x").as_bytes()).is_ok());
    assert_eq!(problem(&tenfold(9, "x")), Problem::ExcessiveAliasing);
    assert_eq!(problem(&tenfold(4, &"x".repeat(10_000))), Problem::ExcessiveAliasing);
    assert_eq!(problem(&format!("{}---\n", tenfold(4, "x")).repeat(30)), Problem::ExcessiveAliasing);
}

/// Pieces of YAML syntax, separated by `/`.
const PIECES: &str = "-/?/:/,/[/]/{/}/#/&/*/!/|/>/'/\"/%/@/\\/ /\t/\n/\r/a/1/é/\u{85}/\u{2028}/\u{feff}/: /- /\n /<</---/.../\
    !!str/%TAG /&a /*a/a: /[a/{\"a\":";

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn malformed_text_gives_a_position_and_never_panics(
        texts in vec(vec(prop::sample::select(PIECES.split('/').collect::<Vec<_>>()), 0..12), 20)
    ) {
        for text in texts.iter().map(|pieces| pieces.concat()) {
            if let Err(error) = read(text.as_bytes()) {
                prop_assert!(error.position.is_some(), "{:?}", text);
            }
        }
    }
}
