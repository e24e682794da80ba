//! The hand-written reference pages cover what the source defines.

use std::collections::BTreeSet;
use std::fs;

use crate::source::Source;
use crate::{is_test, report, root, sources};

const EXTENSIONS: &str = "docs/reference/extensions.md";
const COMPATIBILITY: &str = "docs/reference/compatibility.md";

struct Field {
    message: String,
    name: String,
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The fields of all Kubernetes messages.
fn kubernetes_fields() -> Vec<Field> {
    let (mut fields, mut paths) = (Vec::new(), vec![root().join("proto/k8s.io")]);
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        for block in fs::read_to_string(path).unwrap().split("\nmessage ").skip(1) {
            let message = block.split(' ').next().unwrap();
            fields.extend(block.lines().filter_map(|line| field(message, line)));
        }
    }
    fields
}

/// Parses a line such as `optional int32 parallelism = 1 [...];`.
fn field(message: &str, line: &str) -> Option<Field> {
    let (declaration, rest) = line.split("//").next()?.split_once(" = ")?;
    rest.split([' ', ';']).next()?.parse::<u32>().ok()?;
    Some(Field { message: message.to_owned(), name: declaration.rsplit(' ').next()?.to_owned() })
}

/// The second cell of each table row whose first cell names `field`.
fn second_cells<'a>(page: &'a str, field: &str) -> Vec<&'a str> {
    let quoted = format!("`{field}`");
    let cell = |line: &'a str| {
        let mut cells = line.strip_prefix('|')?.split('|').map(str::trim);
        cells.next().filter(|names| names.contains(&quoted)).and(cells.next())
    };
    page.lines().filter_map(cell).collect()
}

/// The annotations, labels, finalizers and condition types in `text`. Store keys, which start with `/`, are not part of the API.
fn keys(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_./".contains(c))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.split_once('/').is_some_and(|(domain, _)| domain.ends_with("raftsman.io")))
}

#[test]
fn every_added_key_is_documented() {
    let (page, sources) = (read(EXTENSIONS), sources());
    let documented: BTreeSet<&str> = keys(&page).collect();
    let mut defined = BTreeSet::new();
    for (_, text) in sources.iter().filter(|(path, text)| !is_test(path) && text.contains("raftsman.io/")) {
        let lines = text.lines().take(Source::new(text).lines_without_tests());
        defined.extend(lines.filter(|line| !line.trim_start().starts_with("//")).flat_map(keys));
    }
    assert!(defined.len() > 20, "only {} keys were found", defined.len());
    let missing: Vec<String> = defined.difference(&documented).map(ToString::to_string).collect();
    report(&format!("keys that {EXTENSIONS} does not name"), &missing);
}

#[test]
fn every_cause_is_documented() {
    let (page, source) = (read("docs/reference/causes.md"), read("crates/api/src/cause/types.rs"));
    let types: Vec<&str> =
        source.lines().filter_map(|line| Some(line.trim().split_once(" { counts_nodes")?.0)).collect();
    let types: Vec<&str> = types.into_iter().filter(|name| name.chars().all(char::is_alphabetic)).collect();
    assert!(types.len() > 20, "only {} types were found", types.len());
    let missing = types.iter().map(|name| format!("`{name}`")).filter(|name| !page.contains(name));
    report("types that docs/reference/causes.md does not name", &missing.collect::<Vec<_>>());
}

#[test]
fn every_pod_field_has_a_support_level() {
    const WARNED: &str = "ignored with warning";
    const LEVELS: [&str; 4] = ["supported", WARNED, "ignored", "rejected"];
    let (page, warnings, fields) = (read(COMPATIBILITY), read("crates/api/src/warnings.rs"), kubernetes_fields());
    let mut wrong = Vec::new();
    for (message, heading) in [
        ("PodSpec", "Pod spec"),
        ("Container", "Container"),
        ("PodSecurityContext", "Security context"),
        ("SecurityContext", "Security context"),
    ] {
        let section = page.split("\n### ").find(|section| section.lines().next() == Some(heading)).expect(heading);
        let names: Vec<&str> =
            fields.iter().filter(|field| field.message == message).map(|field| field.name.as_str()).collect();
        assert!(!names.is_empty(), "{message} was not found");
        for name in names {
            match second_cells(section, name).into_iter().find(|cell| LEVELS.contains(cell)) {
                None => wrong.push(format!("{message}.{name} is missing")),
                Some(WARNED) if !warnings.contains(&format!("{name}\"")) => {
                    wrong.push(format!("{message}.{name} causes no warning"));
                }
                Some(_) => {}
            }
        }
    }
    report(COMPATIBILITY, &wrong);
}
