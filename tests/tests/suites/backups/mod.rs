//! Scheduled snapshots, and the restore of a cluster from one.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

pub(crate) mod bucket;
mod recovery;
mod schedule;
mod services;

use std::path::Path;
use std::process::Command;

use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

fn raftsman(args: &[&str]) -> Ran {
    Ran::run(Command::new(binary("raftsman")).args(args))
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The locations that `snapshot list ARGS` prints, oldest first; none if it fails.
fn listed(args: &[&str]) -> Vec<String> {
    raftsman(&[&["snapshot", "list", "-o", "name"], args].concat()).stdout.lines().map(str::to_owned).collect()
}

/// Waits until `look` returns a text that contains `words`.
#[track_caller]
fn wait_for(words: &str, look: impl Fn() -> String) {
    eventually(seconds(90), || Some(look()).filter(|text| !text.contains(words)).map_or(Ok(()), Err));
}
