//! `raftsman join-token`: the tokens with which agents and servers join.

use clap::Subcommand;

use super::connection::Connection;
use crate::failure::Failure;

// SKELETON
#[derive(Debug, Subcommand)]
pub enum JoinTokenCommand {
    /// List the join tokens
    #[command(after_help = "Example:\n  raftsman join-token list")]
    List(Connection),
}

pub async fn run(command: JoinTokenCommand) -> Result<(), Failure> {
    let JoinTokenCommand::List(connection) = command;
    connection.open()?.client.list_join_tokens().await?;
    Ok(())
}
