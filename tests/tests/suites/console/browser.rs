//! Runs `crates/console/web/e2e/console.test.ts`, which starts a cluster of its own because it kills the server.

use std::process::Command;

use tests::process::{binary, top};
use tests::turn::HEAVY;

#[test]
fn the_console_works_in_chromium() {
    let _turn = HEAVY.take();
    let mut command = Command::new(top().join("scripts/console.sh"));
    command.args(["run", "console.test.ts"]).env("RAFTSMAN", binary("raftsman"));
    let output = command.output().unwrap();
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{report}");
    assert!(output.status.success() && report.contains("pass 8"), "the browser tests failed");
}
