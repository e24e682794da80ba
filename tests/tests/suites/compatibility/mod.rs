//! What each release stored still opens, and what the previous release offered still exists. `scripts/record_release.py`
//! records the fixtures with the binaries of a release.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod baseline;
mod bench;
mod data;
mod interface;
mod migration;
mod projects;
mod runs;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tests::peers::peer;
use tests::process::{Ran, binary, top};

/// The release with store format 1.
const FIRST: &str = "e33d259";
const RELEASES: [&str; 6] = [FIRST, "d2052af", "5b3836f", "5b7a147", "589df17d", "45838e60"];

fn fixture(release: &str, name: &str) -> PathBuf {
    top().join("tests/fixtures/releases").join(release).join(name)
}

fn expected(release: &str, name: &str) -> Value {
    serde_json::from_slice(&fs::read(fixture(release, name)).unwrap()).unwrap()
}

fn unpack(release: &str, name: &str, into: &Path) {
    fs::create_dir_all(into).unwrap();
    let mut tar = Command::new("tar");
    Ran::run(tar.args(["--no-same-owner", "-xzf"]).arg(fixture(release, name)).arg("-C").arg(into)).ok();
}

fn raftsman(args: &[&str]) -> Command {
    let mut command = Command::new(binary("raftsman"));
    command.args(args);
    command
}

fn etcdctl(url: &str, args: &[&str]) -> Ran {
    Ran::run(Command::new(peer("etcdctl")).args(["--endpoints", url]).args(args))
}

/// The store's hash of its history up to `revision`.
fn hash(url: &str, revision: &Value) -> Value {
    let text = etcdctl(url, &["endpoint", "hashkv", "-w=json", &format!("--rev={revision}")]).ok();
    serde_json::from_str::<Value>(&text).unwrap()[0]["HashKV"]["hash"].take()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn every_recorded_release_is_checked() {
    let mut recorded: Vec<_> = fs::read_dir(fixture("", "")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    let mut checked = RELEASES;
    recorded.sort();
    checked.sort_unstable();
    assert_eq!(recorded, checked);
}
