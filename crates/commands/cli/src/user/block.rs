//! `raftsman user block` and `raftsman user unblock`.

use api::text::printable;
use clap::builder::NonEmptyStringValueParser;
use client::Client;
use exit_code::Failure;
use proto::raftsman_v1::BlockUserRequest;

use super::ClusterArgs;
use crate::connection::{print_warning, warn_of_absent_servers};

pub const AFTER_HELP: &str = "\
Every server rejects the user's tokens, certificates, single sign-on and console sessions, including
later ones, and the ServiceAccount and join tokens that the user obtained. Open streams end.
Jobs keep running: the command lists what the user has left behind, and is safe to repeat.

Examples:
  raftsman user block alice@example.com --reason 'left the company'
  raftsman user block bob@example.com --unlisted";

#[derive(Debug, clap::Args)]
pub struct BlockArgs {
    /// A note for `user list` and the audit log, up to 1,024 bytes. The user does not see it
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Accept a name of which the cluster knows no credential
    #[arg(long)]
    unlisted: bool,
    #[command(flatten)]
    user: UserArgs,
}

#[derive(Debug, clap::Args)]
pub struct UserArgs {
    /// The user's exact name, as `credential list` shows it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl UserArgs {
    fn client(&self) -> Result<Client, Failure> {
        if self.cluster.connection.namespace_flag().is_some() {
            return Err(Failure::Usage("a block applies to the whole cluster; remove --namespace".to_owned()));
        }
        Ok(self.cluster.connection().open()?.client)
    }
}

pub async fn block(BlockArgs { reason, unlisted, user }: BlockArgs) -> Result<(), Failure> {
    let client = user.client()?;
    let request = BlockUserRequest { user: user.name.clone(), reason: reason.unwrap_or_default(), unlisted };
    let warnings = client.block_user(request).await?;
    println!("Blocked {}. Open streams end within 10 seconds.", printable(&user.name));
    warnings.iter().for_each(|warning| print_warning(warning));
    if client.server().url.starts_with("http://") {
        print_warning("the server runs with --insecure, so every caller without a token is still an administrator");
    }
    warn_of_absent_servers(&client).await;
    Ok(())
}

pub async fn unblock(user: UserArgs) -> Result<(), Failure> {
    let revived = user.client()?.unblock_user(&user.name).await?;
    println!("Unblocked {}. Credentials that are neither expired nor revoked work again.", printable(&user.name));
    if !revived.is_empty() {
        print_warning(&format!(
            "these work again: {}; end any with `raftsman credential revoke ID`",
            revived.join(", ")
        ));
    }
    Ok(())
}
