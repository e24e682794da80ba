//! The manual: its examples run, its links resolve, and the commands that it names exist.
//!
//! | Code block | In the quickstart, the concepts, the tutorials and the guides |
//! |---|---|
//! | `sh` | Runs. All blocks of a page form one `bash -euo pipefail` script: see [`examples`] |
//! | `text` | Output of the `sh` block above it: see [`output`] |
//! | `console` | Cannot run in a test. Its `$ raftsman ...` lines are compared with `--help`: see [`commands`] |
//!
//! `RAFTSMAN_PAGE=logs cargo test --workspace --test suites manual::examples` runs the examples of one page.
//! The pages that a newcomer reads first run together, in [`reading_order`].
//! The README's `console` blocks are tested too: see [`readme`].

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod commands;
mod drivers;
mod examples;
pub mod failover_demo;
mod grpc_client;
mod links;
mod names;
mod output;
mod page;
mod reading_order;
mod readme;

pub use examples::run_failover_tutorial;

#[track_caller]
fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}
