//! Commands, flags, variables, config keys, RPCs, fields, REST resources and metrics of the releases.

use std::collections::BTreeSet;
use std::process::Command;

use tests::process::{Ran, binary, top};
use tests::turn::LIGHT;

use super::{RELEASES, fixture};

#[test]
fn nothing_that_a_release_offered_is_gone() {
    let _turn = LIGHT.take();
    let mut script = Command::new(top().join("scripts/record_release.py"));
    let today = Ran::run(script.arg("interface").arg(binary("raftsman").parent().unwrap())).ok();
    let today: BTreeSet<&str> = today.lines().collect();
    let mut gone = Vec::new();
    for release in RELEASES {
        let released = std::fs::read_to_string(fixture(release, "interface.txt")).unwrap();
        for kind in ["command ", "flag ", "env ", "config ", "rpc api ", "rpc store ", "field ", "rest ", "metric "] {
            assert!(released.lines().any(|line| line.starts_with(kind)), "{release} has no {kind}");
        }
        gone.extend(released.lines().filter(|line| !today.contains(line)).map(|line| format!("{release}: {line}")));
    }
    assert!(gone.is_empty(), "released, and gone or changed:\n{}", gone.join("\n"));
}
