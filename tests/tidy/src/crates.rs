//! The crates and their dependencies, against the table in ARCHITECTURE.md.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::source::Source;
use crate::{collect, report, root};

/// The API server's own tests start a real store; its code knows only etcd's protocol. The store's take ports as all tests do.
/// The manifest reader's tests run the pinned kubectl.
const TESTS_ONLY: [(&str, &str); 3] = [("apiserver", "store"), ("store", "tests"), ("manifest", "tests")];

/// A row of the table.
pub struct Crate {
    /// Relative to `crates/`.
    pub path: String,
    /// Any crate may depend on it.
    is_utility: bool,
    may_depend_on: Vec<String>,
}

impl Crate {
    pub fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap()
    }

    fn directory(&self) -> PathBuf {
        root().join("crates").join(&self.path).canonicalize().unwrap_or_else(|error| panic!("{}: {error}", self.path))
    }
}

pub fn table() -> Vec<Crate> {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with("Crates\n")).unwrap();
    let row = |line: &str| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let listed = cells[3].split(", ").filter(|name| !["none", "utility"].contains(name));
        Crate {
            path: cells[1].trim_matches('`').to_owned(),
            is_utility: cells[3] == "utility",
            may_depend_on: listed.map(str::to_owned).collect(),
        }
    };
    section.lines().filter(|line| line.starts_with("| `")).map(row).collect()
}

fn find<'a>(table: &'a [Crate], name: &str) -> Option<&'a Crate> {
    table.iter().find(|row| row.name() == name)
}

fn packages(directory: &Path) -> Vec<PathBuf> {
    if directory.join("Cargo.toml").exists() {
        return vec![directory.canonicalize().unwrap()];
    }
    let children = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    children.filter(|path| path.is_dir()).flat_map(|path| packages(&path)).collect()
}

#[test]
fn the_table_lists_every_crate_in_its_directory() {
    let listed: BTreeSet<PathBuf> = table().iter().map(Crate::directory).collect();
    let found: BTreeSet<PathBuf> = ["crates", "tests"].iter().flat_map(|top| packages(&root().join(top))).collect();
    assert_eq!(listed, found);
}

#[test]
fn crates_depend_only_downwards() {
    let (table, mut wrong) = (table(), Vec::new());
    for row in &table {
        let name = row.name();
        let manifest: toml::Table = fs::read_to_string(row.directory().join("Cargo.toml")).unwrap().parse().unwrap();
        assert_eq!(manifest["package"]["name"].as_str(), Some(name));
        let unknown = row.may_depend_on.iter().filter(|other| find(&table, other).is_none());
        wrong.extend(unknown.map(|other| format!("{name} -> {other}: the table has no such crate")));
        for section in ["dependencies", "build-dependencies", "dev-dependencies"] {
            let Some(dependencies) = manifest.get(section).and_then(toml::Value::as_table) else { continue };
            for dependency in dependencies.keys() {
                let is_allowed = row.may_depend_on.contains(dependency)
                    || (section == "dev-dependencies" && TESTS_ONLY.contains(&(name, dependency)));
                if !is_allowed && find(&table, dependency).is_some_and(|other| !other.is_utility) {
                    wrong.push(format!("{name} -> {dependency}"));
                }
                if ["openraft", "rocksdb"].contains(&dependency.as_str()) && name != "store" {
                    wrong.push(format!("{name} -> {dependency}: that lives in store only"));
                }
            }
        }
    }
    report("crates that may not depend on each other do", &wrong);
}

/// `crates_depend_only_downwards` checks the manifests against the table, so this follows the table.
#[test]
fn the_cli_links_no_server_crate() {
    let (table, mut paths, mut wrong) = (table(), vec![vec!["cli"]], Vec::new());
    while let Some(path) = paths.pop() {
        let row = find(&table, path[path.len() - 1]).unwrap();
        if ["control_plane/", "node/", "commands/server"].iter().any(|prefix| row.path.starts_with(prefix)) {
            wrong.push(path.join(" -> "));
        } else {
            let next = row.may_depend_on.iter().map(String::as_str).filter(|next| !path.contains(next));
            paths.extend(next.map(|next| [&path[..], &[next]].concat()));
        }
    }
    report("paths from cli to a server crate; a command that needs one belongs in admin", &wrong);
}

#[test]
fn every_dependency_is_named() {
    /// What only the code names that the build makes.
    const GENERATED: [&str; 4] = ["bytes", "prost-types", "tonic", "tonic-prost"];
    let mut wrong = Vec::new();
    for folder in table().iter().map(Crate::directory) {
        let mut files = Vec::new();
        collect(&folder, &mut files);
        let code: Vec<Source> = files.iter().map(|(_, text)| Source::new(text)).collect();
        let manifest: toml::Table = fs::read_to_string(folder.join("Cargo.toml")).unwrap().parse().unwrap();
        for section in ["dependencies", "build-dependencies", "dev-dependencies"] {
            let Some(table) = manifest.get(section).and_then(toml::Value::as_table) else { continue };
            let unnamed = |name: &&String| !code.iter().any(|source| source.code().contains(&name.replace('-', "_")));
            let generated = |name: &&String| folder.ends_with("proto") && GENERATED.contains(&name.as_str());
            let idle = table.keys().filter(unnamed).filter(|name| !generated(name));
            wrong.extend(idle.map(|name| format!("{}: {name}", folder.display())));
        }
    }
    report("dependencies that no source file names", &wrong);
}

/// `make build` and `cargo install` select only the package `raftsman`, so they do not get the features of `tests`.
#[test]
fn only_tests_enable_failpoints() {
    let table = table();
    let crates = table.iter().filter(|row| row.name() != "tests").map(Crate::directory);
    let enables = |directory: &PathBuf| {
        let manifest: toml::Table = fs::read_to_string(directory.join("Cargo.toml")).unwrap().parse().unwrap();
        let manifest = manifest.get("workspace").and_then(toml::Value::as_table).unwrap_or(&manifest);
        manifest.get("dependencies").and_then(|all| all.get("fail")?.get("features")).is_some()
    };
    let wrong: Vec<_> = crates.chain([root()]).filter(enables).map(|path| path.display().to_string()).collect();
    report("manifests that put failpoints into release builds", &wrong);
}

#[test]
fn no_debug_assertion_is_disabled() {
    let manifest: toml::Table = fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap();
    let overrides = &manifest["profile"]["dev"]["package"];
    let mut files = Vec::new();
    for row in table() {
        if overrides.get(row.name()).and_then(|profile| profile.get("debug-assertions")?.as_bool()) == Some(false) {
            collect(&row.directory(), &mut files);
        }
    }
    assert!(!files.is_empty(), "the overrides were not found");
    files.retain(|(_, text)| Source::new(text).code().contains("debug_assert"));
    let wrong: Vec<String> = files.into_iter().map(|(path, _)| path).collect();
    report("debug assertions that never run; remove their crate from [profile.dev.package]", &wrong);
}

#[test]
fn no_test_is_in_a_library_whose_tests_do_not_run() {
    let mut sources = Vec::new();
    for directory in table().iter().map(Crate::directory) {
        let manifest: toml::Table = fs::read_to_string(directory.join("Cargo.toml")).unwrap().parse().unwrap();
        if manifest.get("lib").and_then(|lib| lib.get("test")?.as_bool()) == Some(false) {
            collect(&directory.join("src"), &mut sources);
        }
    }
    assert!(!sources.is_empty(), "no such library was found");
    let wrong: Vec<String> =
        sources.into_iter().filter(|(_, text)| text.contains("#[test]")).map(|(path, _)| path).collect();
    report("tests that never run; move them to the crate's tests/", &wrong);
}
