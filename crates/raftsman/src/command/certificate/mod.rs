//! `raftsman certificate`

use crate::failure::Failure;

#[derive(Debug, clap::Subcommand)]
pub enum CertificateCommand {} // SKELETON

pub async fn run(command: CertificateCommand) -> Result<(), Failure> {
    match command {}
}

pub fn warn_if_expiring(_config: &client::Config) {} // SKELETON
