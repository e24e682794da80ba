//! `raftsman cron import`.

use crate::failure::Failure;

#[derive(Debug, clap::Args)]
pub struct ImportArgs {}

pub async fn run(_args: ImportArgs) -> Result<(), Failure> {
    Err(Failure::failed("not implemented"))
}
