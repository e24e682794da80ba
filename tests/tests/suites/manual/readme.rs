//! Each command in a `console` block of the README has a test. Its `sh` blocks run in [`super::reading_order`].
//!
//! | Command | Test |
//! |---|---|
//! | `make demo` | Its script runs here |
//! | `make demo-cluster` | Its script runs in [`super::failover_demo`] and in the `docker` suite, and must print what the README shows |
//! | `raftsman dev` | It starts the cluster of [`super::reading_order`] |

use std::fs;
use std::process::Command;

use tests::process::{Ran, assert_has, binary, top};
use tests::turn::LIGHT;

use super::commands::{shell_lines, simple_commands};
use super::output::missing_line;
use super::page::Page;

pub const README: &str = "README.md";
pub const DEV: &str = "~/.cache/raftsman/target/debug/raftsman dev";
const DEMO_SCRIPT: &str = "scripts/demo.sh";
pub const DEMO_CLUSTER_SCRIPT: &str = "scripts/demo_cluster.sh";

/// The commands of a target in the Makefile. `None` if there is no such target.
fn recipe(target: &str) -> Option<String> {
    let makefile = fs::read_to_string(top().join("Makefile")).unwrap();
    let is_rule =
        |line: &str| line.split_once(':').is_some_and(|(names, _)| names.split(' ').any(|name| name == target));
    let mut lines = makefile.lines().filter(|line| !line.starts_with('#'));
    lines.find(|line| !line.starts_with('\t') && is_rule(line))?;
    Some(lines.take_while(|line| line.starts_with('\t')).collect())
}

#[track_caller]
pub fn assert_shows_the_output_of_demo_cluster(printed: &str) {
    let page = Page::read(README);
    let shown = page.blocks.iter().find_map(|block| block.text.strip_prefix("$ make demo-cluster\n")).unwrap();
    assert_eq!(missing_line(shown, printed), None, "{README} shows a line that is not in:\n{printed}");
}

#[test]
fn every_example_has_a_test() {
    let mut commands = Vec::new();
    for block in Page::read(README).blocks {
        match block.language.as_str() {
            "sh" | "text" => {}
            "console" => {
                let lines = shell_lines(&block);
                commands.extend(lines.iter().flat_map(|line| simple_commands(line)).map(|words| words.join(" ")));
            }
            other => panic!("{README}:{}: no test runs a block of {other:?}", block.line),
        }
    }
    assert_eq!(commands, ["make demo", DEV, "make demo-cluster"]);
    for (target, script) in [("demo", DEMO_SCRIPT), ("demo-cluster", DEMO_CLUSTER_SCRIPT)] {
        assert_has(&recipe(target).unwrap(), &[&format!("{script} \"$(TARGET)/debug/raftsman\"")]);
    }
}

#[test]
fn the_targets_in_its_text_exist() {
    let page = Page::read(README);
    let targets: Vec<&str> = page.spans.iter().filter_map(|(_, code)| code.strip_prefix("make ")).collect();
    assert!(targets.contains(&"test"), "{targets:?}");
    for target in targets {
        assert!(recipe(target).is_some(), "the Makefile has no target {target}");
    }
    assert_eq!(recipe("no-such-target"), None);
}

#[test]
fn the_demo_runs_a_job_and_leaves_nothing() {
    let _turn = LIGHT.take();
    let home = tempfile::tempdir().unwrap();
    let temporary = tempfile::tempdir().unwrap();
    let mut demo = Command::new(top().join(DEMO_SCRIPT));
    demo.arg(binary("raftsman")).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    demo.env("HOME", home.path()).env("TMPDIR", temporary.path());
    assert_has(&Ran::run(&mut demo).ok(), &["\n3.14159265358979", "Complete"]);
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
}
