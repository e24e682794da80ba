//! Runs the sign-in tests in `crates/control_plane/console/web/e2e/`.

use std::process::Command;

use tests::peers::peer;
use tests::process::{Ran, binary, top};
use tests::turn::HEAVY;

fn run(file: &str, tests: usize) {
    let _turn = HEAVY.take();
    let mut command = Command::new(top().join("scripts/console.sh"));
    command.args(["run", file]).env("RAFTSMAN", binary("raftsman")).env("KUBECTL", peer("kubectl"));
    let report = Ran::run(&mut command).ok();
    assert!(report.contains(&format!("pass {tests}")), "{report}");
}

#[test]
fn in_chromium_a_session_is_safe_from_foreign_pages_and_neighboring_ports() {
    run("sign-in.test.ts", 3);
}

#[test]
fn single_sign_on_and_workload_identity_work_with_a_real_provider_and_library() {
    run("oidc.test.ts", 11);
}
