//! `raftsman user`: tokens, role bindings and kubeconfigs for people.

use clap::Subcommand;

use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List users with their tokens and roles
    #[command(after_help = "Example:\n  raftsman user list ")]
    List,
}

pub async fn run(_command: UserCommand) -> Result<(), Failure> {
    // SKELETON
    Err(Failure::failed("not implemented"))
}
