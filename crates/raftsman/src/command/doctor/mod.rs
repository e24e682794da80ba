//! `raftsman doctor`.

use crate::failure::Failure;

#[derive(Debug, clap::Args)]
pub struct DoctorArgs {}

pub async fn run(_args: DoctorArgs) -> Result<(), Failure> {
    Err(Failure::failed("not implemented"))
}
