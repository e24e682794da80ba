//! `raftsman cron create`.

use crate::failure::Failure;

#[derive(Debug, clap::Args)]
pub struct CreateArgs {}

pub async fn run(_args: CreateArgs) -> Result<(), Failure> {
    Err(Failure::failed("not implemented"))
}
