//! `raftsman user`: tokens, role bindings and kubeconfigs for people.
//!
//! There is no user object. A user is a name that has tokens in the store, and that role bindings refer to.

mod add;
mod bindings;
mod block;
mod kubeconfig;
mod list;
mod revoke;

use std::path::PathBuf;

use clap::Subcommand;
use exit_code::Failure;

use super::connection::Connection;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Give a user a token and a role, and write their kubeconfig
    #[command(after_help = add::AFTER_HELP)]
    Add(add::AddArgs),
    /// List users with their roles, tokens and blocks
    #[command(visible_alias = "ls")]
    #[command(after_help = "Examples:\n  raftsman user list\n  raftsman user list --namespace team-a -o json")]
    List(list::ListArgs),
    /// Revoke a user's tokens and the roles from `user add`
    #[command(after_help = revoke::AFTER_HELP)]
    Revoke(revoke::RevokeArgs),
    /// End all access of a user until the block is lifted
    #[command(after_help = block::AFTER_HELP)]
    Block(block::BlockArgs),
    /// Lift a block, so that the user's valid credentials work again
    #[command(after_help = "Examples:\n  raftsman user unblock alice@example.com")]
    Unblock(block::UserArgs),
}

/// The flags that select the cluster.
#[derive(Debug, clap::Args)]
struct ClusterArgs {
    /// On a server: use the admin kubeconfig in this data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

impl ClusterArgs {
    fn connection(&self) -> Connection {
        self.connection.with_data_dir(self.data_dir.as_deref())
    }
}

pub async fn run(command: UserCommand) -> Result<(), Failure> {
    match command {
        UserCommand::Add(args) => add::run(args).await,
        UserCommand::List(args) => list::run(args).await,
        UserCommand::Revoke(args) => revoke::run(args).await,
        UserCommand::Block(args) => block::block(args).await,
        UserCommand::Unblock(args) => block::unblock(args).await,
    }
}
