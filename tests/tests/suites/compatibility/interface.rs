//! Commands, flags, variables, config keys, RPCs, fields, REST resources, metrics and Python names of the previous release.

use std::collections::BTreeSet;
use std::process::Command;

use tests::cluster::Daemon;
use tests::process::{Ran, binary, top};
use tests::turn::LIGHT;

use super::{RELEASES, etcdctl, fixture, text};

#[test]
fn nothing_that_the_previous_release_offered_is_gone() {
    let _turn = LIGHT.take();
    let mut script = Command::new(top().join("scripts/record_release.py"));
    let today = Ran::run(script.arg("interface").arg(binary("raftsman").parent().unwrap())).ok();
    let today: BTreeSet<&str> = today.lines().collect();
    let released = std::fs::read_to_string(fixture(RELEASES.last().unwrap(), "interface.txt")).unwrap();
    for kind in ["command", "flag", "env", "config", "rpc api", "rpc store", "field", "rest", "metric", "python"] {
        assert!(released.lines().any(|line| line.starts_with(&format!("{kind} "))), "the list has no {kind}");
    }
    let gone: Vec<&str> = released.lines().filter(|line| !today.contains(line)).collect();
    assert!(gone.is_empty(), "released, and gone or changed:\n{}", gone.join("\n"));
}

/// Reflection lists these RPCs whether or not they work.
#[test]
fn etcd_calls_about_users_and_downgrades_work_as_in_the_first_release() {
    let _turn = LIGHT.take();
    let dir = tempfile::tempdir().unwrap();
    let args = ["store", "--insecure", "--listen-client=127.0.0.1:0", "--data-dir", text(dir.path())];
    let store = Daemon::start(dir.path(), "store", &args);
    let url = store.ready.field("client");
    for args in [["user", "list"], ["role", "list"], ["auth", "disable"], ["downgrade", "cancel"]] {
        etcdctl(&url, &args).ok();
    }
    assert!(etcdctl(&url, &["user", "get", "x"]).fails(1).contains("user name not found"));
    assert!(etcdctl(&url, &["role", "get", "x"]).fails(1).contains("role name not found"));
    let mut kubectl = Command::new(tests::peers::peer("kubectl"));
    kubectl.args(["--server", &url, "create", "--raw", "/v3/auth/user/list", "-f", "-"]).env("KUBECONFIG", "/dev/null");
    assert!(Ran::with_input(&mut kubectl, b"{}").ok().contains("header"));
}
