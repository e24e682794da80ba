//! Runs the browser tests in `crates/control_plane/console/web/e2e/`. Each file starts a cluster of its own.

use std::process::Command;

use tests::process::{binary, top};
use tests::turn::HEAVY;

fn run(file: &str, tests: usize) {
    let _turn = HEAVY.take();
    let mut command = Command::new(top().join("scripts/console.sh"));
    command.args(["run", file]).env("RAFTSMAN", binary("raftsman"));
    let output = command.output().unwrap();
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{report}");
    assert!(output.status.success() && report.contains(&format!("pass {tests}")), "the browser tests failed");
}

#[test]
fn the_console_works_in_chromium() {
    run("console.test.ts", 10);
}

#[test]
fn a_failed_night_is_found_and_repaired_in_chromium() {
    run("pipeline.test.ts", 10);
}

#[test]
fn the_tasks_of_a_sweep_are_sorted_plotted_and_previewed_in_chromium() {
    run("tasks.test.ts", 4);
}
