//! A reader tries many pages on one cluster and in one directory, so no two may create the same object or subdirectory.
//!
//! Deleting an object does not free its name for another page, because a reader may stop before that step.

use std::collections::{BTreeMap, BTreeSet};

use super::assert_none;
use super::commands::{shell_lines, simple_commands};
use super::examples::FAILOVER_TUTORIAL;
use super::page::Page;
use super::reading_order::{PAGES, help_examples};

fn value_of<'a>(flag: &str, words: &[&'a str]) -> Option<&'a str> {
    words.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1])
}

/// Returns `KIND/NAME`. Pages that use another namespace create it, so its name stands for its objects.
fn created_by_command(words: &[&str]) -> Option<String> {
    if words.contains(&"-n") {
        return None;
    }
    let (kind, name) = match *words {
        ["mkdir", .., name] | ["raftsman", "job", "download", name] => ("directory", name),
        ["raftsman", "dev", ..] => ("directory", value_of("--data-dir", words)?),
        ["raftsman", "job" | "cron", "run", ..] => ("job", value_of("--name", words)?),
        // A shell function of the guide to dependencies.
        ["step", name, ..] => ("job", name),
        ["raftsman", "cron", "create", name, ..] => ("cronjob", name),
        ["raftsman", "volume", "create", name, ..] => ("persistentvolumeclaim", name),
        ["kubectl", "run", name, ..] => ("pod", name),
        ["kubectl", "create", "-f" | "token", ..] => return None,
        ["kubectl", "create", kind @ ("secret" | "service"), _, name, ..] => (kind, name),
        ["raftsman", kind, "create" | "add", name, ..] | ["kubectl", "create", kind, name, ..] => (kind, name),
        _ => return None,
    };
    Some(format!("{}/{name}", kind.replace('-', "")))
}

fn created_by_manifests(script: &str) -> Vec<String> {
    let mut created = Vec::new();
    let mut kind = None;
    for line in script.lines() {
        if let Some(found) = line.strip_prefix("kind: ") {
            kind = Some(found.to_lowercase());
        } else if let Some(rest) = line.strip_prefix("metadata: {name: ").or(line.strip_prefix("  name: ")) {
            let name = rest.split([',', '}']).next().unwrap();
            created.extend(kind.take().map(|kind| format!("{kind}/{name}")));
        }
    }
    created
}

fn created_by(page: &Page) -> BTreeSet<String> {
    let mut created = BTreeSet::new();
    for block in page.scripts() {
        created.extend(created_by_manifests(&block.text));
        for command in shell_lines(block).iter().flat_map(|line| simple_commands(line)) {
            let words: Vec<&str> = command.iter().map(String::as_str).take_while(|word| *word != "--").collect();
            created.extend(created_by_command(&words));
        }
    }
    let has_own_cluster = page.runs("raftsman dev") && !PAGES.contains(&page.path.as_str());
    if has_own_cluster {
        created.retain(|name| name.starts_with("directory/"));
    }
    created
}

fn collisions(pages: &[Page]) -> Vec<String> {
    let mut creators: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for page in pages {
        for name in created_by(page) {
            creators.entry(name).or_default().push(page.path.as_str());
        }
    }
    creators.retain(|_, paths| paths.len() > 1);
    creators.iter().map(|(name, paths)| format!("{name} is created by {}", paths.join(" and "))).collect()
}

#[test]
fn no_two_pages_create_the_same_name() {
    let prefixes = ["README.md", "docs/quickstart.md", "docs/concepts.md", "docs/guides/", "docs/tutorials/"];
    let mut pages = Page::all();
    pages.retain(|page| page.path != FAILOVER_TUTORIAL && prefixes.iter().any(|prefix| page.path.starts_with(*prefix)));
    pages.push(help_examples());
    assert_none(&collisions(&pages));
}

#[test]
fn collisions_are_found_however_a_name_is_created() {
    let page = |path: &str, script: &str| Page::parse(path, &format!("```sh\n{script}\n```\n"));
    for [first, second, name] in [
        ["x=$(raftsman job run \\\n --name a -- true)", "kind: Job\nmetadata: {name: a}", "job/a"],
        ["raftsman cron create a", "kind: CronJob\nmetadata:\n  name: a", "cronjob/a"],
        ["kubectl create secret generic a", "kind: Secret\nmetadata: {name: a, labels: {}}", "secret/a"],
        ["mkdir a && cd a", "raftsman dev --data-dir a &", "directory/a"],
    ] {
        let found = collisions(&[page("a.md", first), page("b.md", second)]);
        assert_eq!(found, [format!("{name} is created by a.md and b.md")]);
    }
}
