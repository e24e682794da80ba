//! Runs `crates/console/web/e2e/sign-in.test.ts`.

use std::process::Command;

use tests::process::{Ran, binary, top};
use tests::turn::HEAVY;

#[test]
fn in_chromium_a_session_is_safe_from_foreign_pages_and_neighboring_ports() {
    let _turn = HEAVY.take();
    let mut command = Command::new(top().join("scripts/console.sh"));
    let report = Ran::run(command.args(["run", "sign-in.test.ts"]).env("RAFTSMAN", binary("raftsman"))).ok();
    assert!(report.contains("pass 3"), "{report}");
}
