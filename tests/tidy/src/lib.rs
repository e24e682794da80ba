//! The shape of the code, as ARCHITECTURE.md and CONTRIBUTING.md have it, checked by reading the sources.

#![cfg(test)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::path::{Path, PathBuf};

use source::{Source, functions};

mod crates;
mod decoding;
mod imports;
mod layers;
mod reference;
mod source;

/// Lines of a file, without its tests.
const FILE_LINES_MAX: usize = 500;
const FUNCTION_LINES_MAX: usize = 100;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

/// All Rust files of ours, the path from the top and the text.
fn sources() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for folder in ["crates", "tests"] {
        collect(&root().join(folder), &mut found);
    }
    found.sort();
    assert!(found.len() > 20, "the sources were not found");
    found
}

fn collect(folder: &Path, found: &mut Vec<(String, String)>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let name = path.strip_prefix(root()).unwrap().display().to_string();
            found.push((name, fs::read_to_string(&path).unwrap()));
        }
    }
}

/// Tests and their files may be as long as their tables.
fn is_test(path: &str) -> bool {
    path.starts_with("tests/") || path.contains("/tests/") || path.ends_with("_tests.rs") || path.ends_with("/tests.rs")
}

fn report(what: &str, wrong: &[String]) {
    assert!(wrong.is_empty(), "{what}:\n  {}\n", wrong.join("\n  "));
}

#[test]
fn openraft_stays_in_its_room() {
    let wrong: Vec<String> = sources()
        .into_iter()
        .filter(|(path, _)| path.starts_with("crates/") && path.contains("/src/"))
        .filter(|(path, _)| !path.starts_with("crates/control_plane/store/src/raft/"))
        .filter(|(_, text)| Source::new(text).code().contains("openraft"))
        .map(|(path, _)| path)
        .collect();
    report("openraft's types leave store/src/raft", &wrong);
}

#[test]
fn files_are_short() {
    let mut wrong = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| !is_test(path)) {
        let lines = Source::new(text).lines_without_tests();
        if lines > FILE_LINES_MAX {
            wrong.push(format!("{path}: {lines} lines without tests"));
        }
    }
    report(&format!("files of more than {FILE_LINES_MAX} lines; does each hold one concept?"), &wrong);
}

#[test]
fn functions_are_short() {
    let mut wrong = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| !is_test(path)) {
        for function in functions(text) {
            if function.lines > FUNCTION_LINES_MAX {
                wrong.push(format!("{path}:{}: {} has {} lines", function.line, function.name, function.lines));
            }
        }
    }
    report(&format!("functions of more than {FUNCTION_LINES_MAX} lines"), &wrong);
}

#[test]
fn decisions_are_pure() {
    // Whatever decides gets time and randomness as arguments and touches nothing, so that it can be tested.
    const IMPURE: [&str; 9] = [
        "tokio::",
        "tonic::",
        "SystemTime::now",
        "Instant::now",
        "Utc::now",
        "Local::now",
        "rand::rng",
        "rand::random",
        ".await",
    ];
    let decides = |path: &str| {
        let file = path.rsplit('/').next().unwrap_or_default();
        path.contains("/machine/") || path.contains("/decide/") || file.starts_with("decide") || file == "machine.rs"
    };
    let mut wrong = Vec::new();
    let mut seen = 0;
    for (path, text) in sources().iter().filter(|(path, _)| decides(path) && !is_test(path)) {
        seen += 1;
        let source = Source::new(text);
        for word in IMPURE.iter().filter(|word| source.code_without_tests().contains(**word)) {
            wrong.push(format!("{path}: {word}"));
        }
    }
    assert!(seen > 5, "only {seen} deciding files were found");
    report("decisions that are not pure", &wrong);
}

#[test]
fn commands_about_an_object_are_built_by_advice() {
    const COMMANDS: [&str; 5] = ["raftsman job ", "raftsman cron ", "raftsman files ", "raftsman volume ", "kubectl "];
    let has_argument = |part: &&str| part.contains('{') && COMMANDS.iter().any(|command| part.starts_with(command));
    let mut wrong = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| !is_test(path) && !path.ends_with("/hints.rs")) {
        let lines = text.lines().take(Source::new(text).lines_without_tests());
        let code = lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n");
        wrong.extend(code.split(['`', '"']).filter(has_argument).map(|found| format!("{path}: {found}")));
    }
    report("commands in format strings; `api::advice::Command` adds the namespace and quotes arguments", &wrong);
}

#[test]
fn names_are_nouns_of_the_domain() {
    const BANNED: [&str; 7] = ["util", "utils", "common", "helper", "helpers", "misc", "v2"];
    let wrong: Vec<String> = sources()
        .into_iter()
        .map(|(path, _)| path)
        .filter(|path| path.split(['/', '.']).any(|part| BANNED.contains(&part)))
        .collect();
    report("files with names that say nothing", &wrong);
}

#[test]
fn nothing_is_left_unfinished() {
    // Put together here, so that this file does not find itself.
    let marks =
        [["to", "do!("].concat(), ["unimplemented", "!("].concat(), ["dbg", "!("].concat(), ["#[ig", "nore"].concat()];
    let notes = [["TO", "DO"].concat(), ["FIX", "ME"].concat()];
    let mut wrong = Vec::new();
    for (path, text) in &sources() {
        for (number, line) in text.lines().enumerate() {
            if marks.iter().chain(&notes).any(|mark| line.contains(mark.as_str())) {
                wrong.push(format!("{path}:{}: {}", number + 1, line.trim()));
            }
        }
    }
    report("unfinished places", &wrong);
}

#[test]
fn wide_permissions_to_write_unsafe_code_have_a_reason() {
    let mut wrong = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| !is_test(path)) {
        let lines: Vec<&str> = text.lines().collect();
        for (number, line) in lines.iter().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            let opens = code.contains("unsafe {") || code.contains("unsafe impl");
            let reason = lines[number.saturating_sub(6)..=number].iter().any(|line| line.contains("SAFETY"));
            if opens && !reason {
                wrong.push(format!("{path}:{}: say why it is sound in a SAFETY comment", number + 1));
            }
        }
    }
    report("unsafe without a reason", &wrong);
}

#[test]
fn only_the_table_names_all_kinds() {
    // Any other list would have to be kept as well. It is made from the table instead (`api::each_kind`).
    const TABLE: &str = "crates/api/src/kinds/mod.rs";
    let table = fs::read_to_string(root().join(TABLE)).unwrap();
    let kinds: Vec<&str> = table
        .lines()
        .filter_map(|line| line.trim().strip_suffix(',')?.split_once("::").map(|(_, kind)| kind))
        .collect();
    assert!(kinds.len() > 8, "the table was not found: {kinds:?}");
    // A file may name the kinds that it really uses, as the informers do.
    let named_max = kinds.len() * 2 / 3;
    let names = |text: &str, kind: &str| {
        let plural = format!("{}s", kind.to_lowercase());
        text.split(|c: char| !c.is_alphanumeric()).any(|word| word == kind || word == plural)
    };
    let mut wrong = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| !is_test(path) && path != TABLE) {
        // Names in texts count, those in comments and tests do not.
        let lines = text.lines().take(Source::new(text).lines_without_tests());
        let code: String = lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n");
        let named: Vec<&str> = kinds.iter().copied().filter(|kind| names(&code, kind)).collect();
        if named.len() > named_max {
            wrong.push(format!("{path}: {}", named.join(" ")));
        }
    }
    report("lists of kinds beside the table", &wrong);
}
