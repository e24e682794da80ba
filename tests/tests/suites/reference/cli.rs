//! `docs/reference/cli.md` and the man pages.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::process::Command;

use tests::generated::assert_current;
use tests::process::{Ran, binary};

/// A value of the environment, which must appear neither in the pages nor in the help.
const PRIVATE: &str = "/private-to-the-builder";

fn raftsman(args: &[&str]) -> String {
    let variables = ["HOME", "KUBECONFIG", "RAFTSMAN_KUBECONFIG", "RAFTSMAN_DATA_DIR", "RAFTSMAN_REGISTRY_MIRROR"];
    let text = Ran::run(Command::new(binary("raftsman")).args(args).envs(variables.map(|name| (name, PRIVATE)))).ok();
    assert!(!text.contains(PRIVATE), "{text}");
    text
}

/// The words and the help of this command and of all below it.
fn helps(words: &[&str]) -> Vec<(String, String)> {
    let help = raftsman(&[words, &["--help"]].concat());
    let list = help.split_once("\nCommands:\n").map_or("", |(_, rest)| rest.split("\n\n").next().unwrap());
    let names = list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let below = names.filter(|name| !["", "help"].contains(name)).flat_map(|name| helps(&[words, &[name]].concat()));
    let mut all = vec![([&["raftsman"], words].concat().join(" "), help.clone())];
    all.extend(below);
    all
}

/// The long flags that a help text defines.
fn flags(help: &str) -> impl Iterator<Item = &str> {
    let definitions = help.lines().filter(|line| line.starts_with("      --") || line.get(4..8) == Some(", --"));
    definitions
        .filter_map(|line| line[6..].split([' ', '[']).next())
        .filter(|flag| !["--help", "--version"].contains(flag))
}

#[test]
fn the_cli_reference_is_current() {
    assert_current("docs/reference/cli.md", &raftsman(&["generate", "markdown"]));
}

#[test]
fn every_command_and_flag_is_in_the_reference_and_in_a_man_page() {
    let _turn = tests::turn::LIGHT.take();
    let directory = tempfile::tempdir().unwrap();
    let pages = directory.path().join("man1");
    raftsman(&["generate", "man", pages.to_str().unwrap()]);
    let (reference, helps) = (raftsman(&["generate", "markdown"]), helps(&[]));
    assert_eq!(pages.read_dir().unwrap().count(), helps.len());
    for (command, help) in &helps {
        let page = std::fs::read_to_string(pages.join(format!("{}.1", command.replace(' ', "-")))).unwrap();
        assert!(!page.contains(PRIVATE), "{page}");
        let section = match reference.split_once(&format!("# {command}\n")) {
            Some((_, rest)) => rest.split("\n##").next().unwrap(),
            None if command == "raftsman" => &reference,
            None => panic!("the reference has no section for {command}"),
        };
        for flag in flags(help) {
            assert!(section.contains(&format!("`{flag}")), "the reference lacks {command} {flag}");
            assert!(page.contains(&flag.replace('-', "\\-")), "{command} {flag}:\n{page}");
        }
    }
    let watch = &helps.iter().find(|(command, _)| command == "raftsman job watch").unwrap().1;
    assert!(flags(watch).any(|flag| flag == "--timeout") && watch.contains("RAFTSMAN_KUBECONFIG"), "{watch}");
    let page = std::fs::read_to_string(pages.join("raftsman-job-watch.1")).unwrap();
    assert!(page.contains(".nf\nraftsman job watch report\nraftsman job watch extract"), "{page}");
}
