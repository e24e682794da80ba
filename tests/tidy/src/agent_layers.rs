//! The agent's layers, as docs/internals/agent.md lists them: imports point downward, and no files import each other in a cycle.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::Source;
use crate::{is_test, report, sources};

const AGENT: &str = "crates/agent/src/";

/// From the bottom. A module may import only from lower rows.
const LAYERS: [&[&str]; 13] = [
    &["types", "complaint", "directory", "folders", "memory", "netlink"],
    &["launch", "metrics", "cdi", "silence", "conntrack"],
    &["runtime", "sources"],
    &["cluster_view"],
    &["firewall", "dns", "network", "volumes"],
    &["sandbox"],
    &["containers", "events", "report", "node", "log_spool"],
    &["shared"],
    &["health"],
    &["worker"],
    &["pods", "requests", "monitor"],
    &["duties"],
    &["lib"],
];

/// A module's path from the crate root, such as `["runtime", "process"]`; empty for `lib.rs`.
type Module = Vec<String>;
type Graph = BTreeMap<Module, BTreeSet<Module>>;

fn module(file: &str) -> Module {
    let parts = file.trim_end_matches(".rs").split('/');
    parts.filter(|part| !["mod", "lib"].contains(part)).map(str::to_owned).collect()
}

fn tokens(code: &str) -> Vec<&str> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let (mut rest, mut found) = (code.trim_start(), Vec::new());
    while let Some(first) = rest.chars().next() {
        let length = match rest.find(|c| !is_word(c)).unwrap_or(rest.len()) {
            0 if rest.starts_with("::") => 2,
            0 => first.len_utf8(),
            word => word,
        };
        found.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    found
}

/// Every path in the code, with the braces of `use` declarations expanded.
fn paths(code: &str) -> Vec<Vec<&str>> {
    let tokens = tokens(code);
    let (mut found, mut prefixes, mut path) = (Vec::new(), Vec::<Vec<&str>>::new(), Vec::new());
    for (at, &token) in tokens.iter().enumerate() {
        let follows_colons = at > 0 && tokens[at - 1] == "::";
        match token {
            "::" => {}
            "{" if follows_colons => prefixes.push(std::mem::take(&mut path)),
            _ if follows_colons => path.push(token),
            _ => {
                found.extend(Some(std::mem::take(&mut path)).filter(|path| path.len() > 1));
                if token == "}" {
                    prefixes.pop();
                } else if token.starts_with(char::is_alphabetic) {
                    path = prefixes.last().cloned().unwrap_or_default();
                    path.push(token);
                }
            }
        }
    }
    found
}

/// The file of this crate that a path leads into.
fn resolve(from: &Module, path: &[&str], files: &BTreeSet<Module>) -> Option<Module> {
    let (mut target, mut is_own) = (from.clone(), false);
    for &segment in path {
        match segment {
            "crate" => target.clear(),
            "super" => drop(target.pop()),
            "self" => {}
            child => {
                target.push(child.to_owned());
                if !files.contains(&target) {
                    target.pop();
                    break;
                }
            }
        }
        is_own = true;
    }
    (is_own && target != *from).then_some(target)
}

fn graph(files: &[(String, String)]) -> Graph {
    let modules: BTreeSet<Module> = files.iter().map(|(file, _)| module(file)).collect();
    let imports = |(file, text): &(String, String)| {
        let (from, source) = (module(file), Source::new(text));
        let paths = paths(source.code_without_tests());
        let imported = paths.iter().filter_map(|path| resolve(&from, path, &modules)).collect();
        (from, imported)
    };
    files.iter().map(imports).collect()
}

fn agent() -> Graph {
    let own = sources().into_iter().filter(|(path, _)| !is_test(path));
    let files: Vec<_> = own.filter_map(|(path, text)| Some((path.strip_prefix(AGENT)?.to_owned(), text))).collect();
    let graph = graph(&files);
    assert!(graph.values().map(BTreeSet::len).sum::<usize>() > 200, "the agent's imports were not found");
    graph
}

/// The imports that are part of a cycle.
fn cyclic(graph: &Graph) -> Vec<String> {
    let reaches = |from: &Module, to: &Module| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
        while let Some(module) = next.pop() {
            next.extend(graph.get(module).into_iter().flatten().filter(|imported| seen.insert(*imported)));
        }
        seen.contains(to)
    };
    let edges = graph.iter().flat_map(|(from, imported)| imported.iter().map(move |to| (from, to)));
    edges.filter(|(from, to)| reaches(to, from)).map(|(from, to)| shown(from, to)).collect()
}

fn shown(from: &Module, to: &Module) -> String {
    format!("crate::{} -> crate::{}", from.join("::"), to.join("::"))
}

#[test]
fn the_agents_imports_point_downward() {
    let top = |module: &Module| module.first().cloned().unwrap_or_else(|| "lib".to_owned());
    let layer = |module: &Module| {
        let found = LAYERS.iter().position(|row| row.contains(&top(module).as_str()));
        found.unwrap_or_else(|| panic!("add the module {} to LAYERS and to docs/internals/agent.md", top(module)))
    };
    let mut wrong = Vec::new();
    for (from, imported) in &agent() {
        let own = layer(from);
        wrong.extend(imported.iter().filter(|to| top(to) != top(from) && layer(to) >= own).map(|to| shown(from, to)));
    }
    report("imports of the agent that do not point to a lower layer", &wrong);
}

#[test]
fn the_agents_files_do_not_import_each_other_in_a_cycle() {
    report("imports of the agent that are part of a cycle", &cyclic(&agent()));
}

#[test]
fn a_cycle_is_found_through_groups_parents_and_inline_paths() {
    let cycle = |last: &str| {
        let files = [
            ("a/mod.rs", "mod b; pub use b::B; use std::{io, fs::File};"),
            ("a/b.rs", "use crate::{d, c::{self, C}};"),
            ("c.rs", last),
            ("d.rs", "// crate::a\n#[cfg(test)]\nmod tests { use crate::a::B; }"),
        ];
        cyclic(&graph(&files.map(|(file, text)| (file.to_owned(), text.to_owned()))))
    };
    assert_eq!(
        cycle("fn f() { super::a::B::new() }"),
        ["crate::a -> crate::a::b", "crate::a::b -> crate::c", "crate::c -> crate::a"]
    );
    assert!(cycle("fn f() { super::d::g() }").is_empty());
}
