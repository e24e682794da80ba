//! `raftsman status`.
// SKELETON

use crate::failure::Failure;

pub const HELP: &str = "Example:\n  raftsman status";

#[derive(Debug, clap::Args)]
pub struct StatusArgs {}

pub async fn run(_: StatusArgs) -> Result<(), Failure> {
    Err(Failure::failed("not implemented"))
}
