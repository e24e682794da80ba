//! `raftsman job run`.

use crate::failure::Failure;

#[derive(Debug, clap::Args)]
pub struct RunArgs {}

pub async fn run(_args: RunArgs) -> Result<(), Failure> {
    Err(Failure::failed("not implemented"))
}
